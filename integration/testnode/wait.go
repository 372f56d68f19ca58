package testnode

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/lab/wait"
)

// Must ends the test if there is an error.
func Must(t testing.TB, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// Context ends after limit, or with the test.
func Context(t testing.TB, limit time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), wait.Limit(limit))
	t.Cleanup(cancel)
	return ctx
}

// Await ends the test unless try succeeds within limit. what completes "wait until ...".
func Await(t testing.TB, what string, limit time.Duration, try func() error) {
	t.Helper()
	wait.Eventually(Context(t, limit), t, what, try)
}

// AwaitTrue is [Await] for a condition that has no error to report.
func AwaitTrue(t testing.TB, what string, limit time.Duration, done func() bool) {
	t.Helper()
	Await(t, what, limit, func() error {
		if !done() {
			return fmt.Errorf("not within %s", limit)
		}
		return nil
	})
}
