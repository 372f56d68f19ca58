package sweep_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/sweep"
)

// Other processes must survive, even if they use the folder or have its name in an argument.
func TestProcessesEndsOnlyItsOwn(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	neighbour := dir + "x"
	start := func(mark string, args ...string) (pid int, ended chan struct{}) {
		cmd := exec.Command(args[0], args[1:]...)
		cmd.Dir = dir
		cmd.Env = append(os.Environ(), sweep.MarkEnv+"="+mark)
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		ended = make(chan struct{})
		go func() {
			_ = cmd.Wait() //nolint:errcheck // killed: its status says nothing
			close(ended)
		}()
		t.Cleanup(func() {
			_ = cmd.Process.Kill() //nolint:errcheck // most are dead already
			<-ended
		})
		return cmd.Process.Pid, ended
	}
	_, mine := start(dir, "sleep", "9999")
	_, below := start(filepath.Join(dir, "a", "b"), "sleep", "9999")
	_, stubborn := start(dir, "sh", "-c", "trap '' TERM INT HUP; while :; do sleep 9999; done")
	other, _ := start("", "sleep", "9999")
	reader, _ := start("", "tail", "-f", "/dev/null", dir)
	near, _ := start(neighbour, "sleep", "9999")

	if err := sweep.Processes(t.Context(), sweep.Scope{Dir: dir}); err != nil {
		t.Fatal(err)
	}
	for name, ended := range map[string]chan struct{}{"marked with the folder": mine, "marked with a folder below": below, "one that ignores signals": stubborn} {
		select {
		case <-ended:
		case <-time.After(10 * time.Second):
			t.Errorf("a process %s still runs", name)
		}
	}
	for name, pid := range map[string]int{"without a mark": other, "that reads the folder": reader, "of a folder whose name begins alike": near} {
		if err := syscall.Kill(pid, 0); err != nil {
			t.Errorf("a process %s was ended: %v", name, err)
		}
	}
}

func TestProcessesEndsAFrozenOne(t *testing.T) {
	t.Parallel()
	need.Root(t)
	scope := sweep.Scope{Dir: t.TempDir(), Cgroup: fmt.Sprint("cleave-lab-frozen-", os.Getpid())}
	group := filepath.Join("/sys/fs/cgroup/freezer", scope.Cgroup)
	if err := os.Mkdir(group, 0o700); err != nil {
		t.Skip("needs the freezer of cgroup v1:", err)
	}
	set := func(file string, value any) error {
		return os.WriteFile(filepath.Join(group, file), fmt.Append(nil, value), 0o600)
	}
	cmd := exec.CommandContext(t.Context(), "sleep", "9999")
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		thawed := set("freezer.state", "THAWED")
		_ = cmd.Wait() //nolint:errcheck // killed
		if err := errors.Join(thawed, os.Remove(group)); err != nil {
			t.Error(err)
		}
	})
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	if err := errors.Join(set("cgroup.procs", cmd.Process.Pid), set("freezer.state", "FROZEN"), sweep.Processes(ctx, scope)); err != nil {
		t.Error(err)
	}
}

func TestFilesRefusesWhileMounted(t *testing.T) {
	t.Parallel()
	if os.Geteuid() != 0 {
		t.Skip("needs root to mount") // need imports cleanup, which imports sweep: a test of sweep can't use it
	}
	precious := t.TempDir()
	if err := os.WriteFile(filepath.Join(precious, "file"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	dir := filepath.Join(t.TempDir(), "run")
	target := filepath.Join(dir, "mnt")
	if err := os.MkdirAll(target, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Mount(precious, target, "", syscall.MS_BIND, ""); err != nil {
		t.Fatal(err)
	}
	s := sweep.Scope{Dir: dir}
	if err := sweep.Files(s); err == nil || !strings.Contains(err.Error(), "still mounted") {
		t.Errorf("got %v, want a refusal", err)
	}
	if err := sweep.All(t.Context(), s); err != nil {
		t.Fatal(err)
	}
	if err := sweep.Files(s); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(filepath.Join(precious, "file")); err != nil {
		t.Errorf("what was mounted is gone: %v", err)
	}
	if _, err := os.Lstat(dir); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the folder is still there: %v", err)
	}
	if err := sweep.Files(s); err != nil {
		t.Errorf("a second time: %v", err)
	}
}

// The last file stays until everything else is removed.
func TestFilesRemovesTheLockLast(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "run")
	stuck := filepath.Join(dir, "stuck")
	if err := os.MkdirAll(filepath.Join(stuck, "in"), 0o700); err != nil {
		t.Fatal(err)
	}
	lock := filepath.Join(dir, "lock")
	if err := os.WriteFile(lock, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := immutable(stuck, true); err != nil {
		t.Skipf("needs a folder that can't be removed: %v", err)
	}
	s := sweep.Scope{Dir: dir, Last: "lock"}
	failed := sweep.Files(s)
	if err := immutable(stuck, false); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Lstat(lock); failed == nil || err != nil {
		t.Errorf("got %v, and the lock: %v", failed, err)
	}
	if err := sweep.Files(s); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Lstat(dir); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the folder is still there: %v", err)
	}
}

// immutable makes a folder immutable even for root (FS_IMMUTABLE_FL), or undoes that.
func immutable(dir string, on bool) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer func() { _ = f.Close() }() //nolint:errcheck // nothing was written to it
	flags, err := unix.IoctlGetInt(int(f.Fd()), unix.FS_IOC_GETFLAGS)
	if err != nil {
		return err
	}
	const immutable = 0x10 // FS_IMMUTABLE_FL of linux/fs.h
	if flags &^= immutable; on {
		flags |= immutable
	}
	return unix.IoctlSetPointerInt(int(f.Fd()), unix.FS_IOC_SETFLAGS, flags)
}

func TestScopesThatReachTooFar(t *testing.T) {
	t.Parallel()
	for _, s := range []sweep.Scope{
		{}, {Dir: "/"}, {Dir: "/tmp"}, {Dir: "tmp/x"}, {Dir: "/tmp/x/"}, {Dir: "/tmp/../x"}, {Dir: "/tmp/x", Cgroup: "/"},
		{Dir: "/tmp/x", Cgroup: "."}, {Dir: "/tmp/x", Cgroup: ".."}, {Dir: "/tmp/x", Cgroup: "a/../.."}, {Dir: "/tmp/x", Cgroup: "a/"},
	} {
		if err := sweep.All(context.Background(), s); err == nil {
			t.Errorf("%+v was taken", s)
		}
		if err := sweep.Files(s); err == nil {
			t.Errorf("%+v was taken for its files", s)
		}
	}
}
