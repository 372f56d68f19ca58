// Package need checks what a test needs from the machine. If that is missing the test is skipped
// with the reason, or fails when CLEAVE_REQUIRE_ROOT_TESTS=1 is set, as `make test` and CI do: a
// kind of test that never runs is no test.
package need

import (
	"context"
	"os"
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/lab/wait"
)

// RequireEnv is the environment variable that turns skipping into failing.
const RequireEnv = "CLEAVE_REQUIRE_ROOT_TESTS"

// Skip ends the test because the machine lacks something: it skips it, or fails it if RequireEnv is
// set to 1.
func Skip(t testing.TB, format string, args ...any) {
	t.Helper()
	if os.Getenv(RequireEnv) == "1" {
		t.Fatalf(format+" ("+RequireEnv+"=1 makes this a failure)", args...)
	}
	t.Skipf(format, args...)
}

// Long skips the test in `make test`; `make test-long` runs it. That is not go test's -short, with
// which property tests try a fifth of their cases.
func Long(t testing.TB) {
	t.Helper()
	if os.Getenv("CLEAVE_QUICK") == "1" {
		t.Skip("too long for `make test`: `make test-long` runs it")
	}
}

// Root skips the test unless it runs as root.
func Root(t testing.TB) {
	t.Helper()
	if os.Geteuid() != 0 {
		Skip(t, "needs root: run it as root, or with sudo")
	}
}

// Tools skips the test unless these programs are in PATH.
func Tools(t testing.TB, names ...string) {
	t.Helper()
	for _, name := range names {
		if _, err := exec.LookPath(name); err != nil {
			Skip(t, "needs %s: run `make deps`, which installs it", name)
		}
	}
}

// Program writes a file that the test will run. No other test forks meanwhile: its child would
// inherit the descriptor, and the kernel runs no file that is open for writing (ETXTBSY).
func Program(t testing.TB, path string, content []byte) {
	t.Helper()
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	if err := os.WriteFile(path, content, 0o755); err != nil {
		t.Fatal(err)
	}
}

// Loop skips the test unless loop devices are available.
func Loop(t testing.TB) {
	t.Helper()
	Root(t)
	if _, err := os.Stat("/dev/loop-control"); err != nil {
		Skip(t, "needs loop devices: %v", err)
	}
	Tools(t, "losetup", "mount")
}

// FUSE skips the test unless the process itself can serve filesystems.
func FUSE(t testing.TB) {
	t.Helper()
	Root(t)
	if _, err := os.Stat("/dev/fuse"); err != nil {
		Skip(t, "needs FUSE: %v", err)
	}
}

// Lab starts a lab run that is closed, with everything in it, when the test ends. The test's
// TestMain must call cleanup.Main first.
func Lab(t testing.TB) *cleanup.Run {
	t.Helper()
	Root(t)
	run, err := cleanup.StartRun(t.Context(), cleanup.Options{Log: t.Output()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), wait.Limit(time.Minute))
		defer cancel()
		if err := run.Close(ctx); err != nil {
			t.Errorf("clean up the lab run: %v", err)
		}
	})
	return run
}
