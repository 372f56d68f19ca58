// Package upgrade tests that a node can be upgraded from each release to this checkout's cleave,
// and downgraded again: with real programs of both on a private containerd. It needs root, and the
// repository's history, from which the releases are built.
package upgrade

import (
	"errors"
	"os"
	"runtime"
	"testing"

	"github.com/cleave-cri/cleave/integration/program"
	"github.com/cleave-cri/cleave/integration/toolchain/bin"
	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/lab/fakekubelet"
)

// See package integration.
func init() { runtime.LockOSThread() }

func TestMain(m *testing.M) {
	cleanup.Main()
	fakekubelet.Main()
	os.Exit(program.Run(m, cleave))
}

// cleave is this checkout's program, static like the releases.
var cleave = program.Cleave(false)

// historyEnv makes a missing history a failure. CI sets it; with a shallow clone or a tarball these
// tests are skipped.
const historyEnv = "CLEAVE_REQUIRE_HISTORY"

// release is the program of a release.
func release(t *testing.T, commit string) string {
	t.Helper()
	program, err := bin.Release(t.Context(), os.Stderr, commit)
	if errors.Is(err, bin.ErrNoHistory) && os.Getenv(historyEnv) != "1" {
		t.Skipf("%v", err)
	}
	if err != nil {
		t.Fatal(err)
	}
	return program
}
