package disks

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestDependentsStartAfterAFailure: a start that is interrupted is made up for, and none happens without a failure.
func TestDependentsStartAfterAFailure(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	var starts int
	var startError error
	n := Node{StateDir: t.TempDir(), Out: &out, Problem: filepath.Join(t.TempDir(), "problem")}
	n.StartDependents = func(context.Context) error {
		starts++
		return startError
	}
	writeState := func(text string) {
		t.Helper()
		if err := os.WriteFile(n.statePath(), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	attach := func(when string, wantStarts int) {
		t.Helper()
		if err := n.Attach(t.Context()); err != nil {
			t.Fatalf("%s: %v", when, err)
		}
		if starts != wantStarts {
			t.Errorf("%s: %d starts so far, want %d", when, starts, wantStarts)
		}
		if failure := n.Failure(); failure != "" {
			t.Errorf("%s: the failure is still %q", when, failure)
		}
	}

	attach("without a failure", 0)

	writeState("damaged")
	if err := n.Attach(t.Context()); err == nil || n.Failure() == "" || starts != 0 {
		t.Fatalf("with a damaged state: error %v, failure %q, %d starts", err, n.Failure(), starts)
	}

	writeState(`{"version": 1}`)
	startError = context.Canceled
	attach("with an interrupted start", 1)
	if !strings.Contains(out.String(), "tried again") {
		t.Errorf("of the interrupted start it says %q", &out)
	}

	startError = nil
	attach("after the interrupted start", 2)
	attach("after the start", 2)
}
