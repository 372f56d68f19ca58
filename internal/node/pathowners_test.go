package node

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// Children inherit an open file, and may end before they are identified.
func TestOpenerWithShortLivedChildren(t *testing.T) {
	t.Parallel()
	file, err := os.Create(filepath.Join(t.TempDir(), "inherited"))
	if err != nil {
		t.Fatal(err)
	}
	shell := exec.CommandContext(t.Context(), "sh", "-c", "while :; do sleep 0 | sleep 0 | sleep 0; done")
	shell.ExtraFiles = []*os.File{file}
	if err := errors.Join(shell.Start(), file.Close()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = shell.Wait() }) //nolint:errcheck // it is killed
	for range 100 {
		if got := new(State).OwnersOf(t.Context(), []string{file.Name()})[file.Name()]; got == "" || strings.Contains(got, HolderUnknown) {
			t.Fatalf("got %q, want the shell or one of its children", got)
		}
	}
}
