package unixsock

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/lab/wait"
)

// TestCallers: another connected process is found by the socket's file, whatever
// path it used and the file has now; this process is not listed, nor are processes
// connected elsewhere.
func TestCallers(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "one")
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: path, Net: "unix"})
	if err != nil {
		t.Fatal(err)
	}
	l.SetUnlinkOnClose(false)
	defer l.Close() //nolint:errcheck // the folder goes anyhow
	connect := func() *net.UnixConn {
		c, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: path, Net: "unix"})
		if err != nil {
			t.Fatal(err)
		}
		accepted, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			_ = c.Close()        //nolint:errcheck // nothing was sent
			_ = accepted.Close() //nolint:errcheck // as above
		})
		return c
	}
	check := func(path string, want []Caller) {
		t.Helper()
		got, err := Callers(path)
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("connected to %s (-want +got):\n%s", filepath.Base(path), diff)
		}
	}
	connect()
	check(path, nil)

	c := connect()
	f, err := c.File()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "cat")
	hold, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	cmd.ExtraFiles = []*os.File{f}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		_ = hold.Close() //nolint:errcheck // then it ends
		_ = cmd.Wait()   //nolint:errcheck // as above
	}()
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	if err := c.Close(); err != nil {
		t.Fatal(err)
	}
	moved := filepath.Join(dir, "moved")
	if err := os.Rename(path, moved); err != nil {
		t.Fatal(err)
	}
	awaitName(t, cmd.Process.Pid, "cat")
	check(moved, []Caller{{PID: cmd.Process.Pid, Name: "cat"}})
}

// awaitName waits until a process has its program's name, which the kernel may set after
// [exec.Cmd.Start] has returned.
func awaitName(t *testing.T, pid int, name string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	wait.Eventually(ctx, t, "the process is called "+name, func() error {
		got, err := os.ReadFile(fmt.Sprintf("/proc/%d/comm", pid))
		if err == nil && string(got) != name+"\n" {
			err = fmt.Errorf("it is called %q", got)
		}
		return err
	})
}
