// Package wait waits for conditions, in tests, benchmarks and the lab. It imports nothing else of
// this module.
package wait

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// After an attempt [Until] rests restFactor times as long as that took, within these bounds. Many attempts start a
// program, and would otherwise take the processor from what they wait for.
const (
	restFactor          = 4
	leastRest, mostRest = 100 * time.Millisecond, 2 * time.Second
)

// Until calls try until it succeeds. If ctx ends first, the error includes the last one of try.
// what completes "wait until ...".
func Until(ctx context.Context, what string, try func() error) error {
	for {
		began := time.Now()
		err := try()
		if err == nil {
			return nil
		}
		select {
		case <-time.After(min(max(restFactor*time.Since(began), leastRest), mostRest)):
		case <-ctx.Done():
			return fmt.Errorf("wait until %s: %w", what, err)
		}
	}
}

// ErrExited says that the process has ended for which [Poll] was waiting.
var ErrExited = errors.New("the process has ended")

// Poll calls done at intervals until it returns true, ctx ends, or exited is closed: that is the end
// of the process that is waited for, and may be nil.
func Poll(ctx context.Context, interval time.Duration, exited <-chan struct{}, done func() bool) error {
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for !done() {
		select {
		case <-tick.C:
		case <-exited:
			return ErrExited
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// Test is the part of testing.TB that Eventually needs.
type Test interface {
	Helper()
	Fatal(args ...any)
}

// Eventually does the same in a test, which fails if ctx ends first.
func Eventually(ctx context.Context, t Test, what string, try func() error) {
	t.Helper()
	if err := Until(ctx, what, try); err != nil {
		t.Fatal(err)
	}
}
