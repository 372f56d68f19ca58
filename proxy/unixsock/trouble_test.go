package unixsock

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/doctor"
)

// TestHelperListens is the process that TestFrozen stops.
func TestHelperListens(t *testing.T) {
	path := os.Getenv("CLEAVE_TEST_LISTEN")
	if path == "" {
		t.Skip("runs in a process of its own")
	}
	if _, err := net.Listen("unix", path); err != nil {
		t.Fatal(err)
	}
	_, _ = os.Stdin.Read(make([]byte, 1)) //nolint:errcheck // until the test ends
}

func TestFrozen(t *testing.T) {
	path := filepath.Join(t.TempDir(), "socket")
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run", "^TestHelperListens$")
	cmd.Env = append(os.Environ(), "CLEAVE_TEST_LISTEN="+path)
	hold, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		_ = cmd.Process.Signal(syscall.SIGCONT) //nolint:errcheck // then it ends
		_ = hold.Close()                        //nolint:errcheck // as above
		_ = cmd.Wait()                          //nolint:errcheck // as above
	}()
	until := func(what string, ok func() bool) {
		t.Helper()
		for tick := time.NewTicker(5 * time.Millisecond); !ok(); {
			select {
			case <-tick.C:
			case <-t.Context().Done():
				t.Fatal(what)
			}
		}
	}
	var conn net.Conn
	until("it does not listen", func() bool { conn, err = net.Dial("unix", path); return err == nil })
	defer conn.Close() //nolint:errcheck // nothing was sent
	if got := Frozen(conn); got != "" {
		t.Errorf("while it runs: %q", got)
	}
	if err := cmd.Process.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	want := fmt.Sprintf("(process %d) is frozen, stopped by a signal", cmd.Process.Pid)
	until("it is not said to be frozen", func() bool { return strings.Contains(Frozen(conn), want) })
	check := CheckAnswers("runtime socket", "the container runtime", path, "start it", doctor.Fail)
	if got := check.Run(t.Context()); got.Level != doctor.Fail || !strings.Contains(got.Reason, want) {
		t.Errorf("doctor says %+v, want %q", got, want)
	}
	if err := cmd.Process.Signal(syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	until("it is still said to be frozen", func() bool { return Frozen(conn) == "" })
}

func TestShortageSaysWhose(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		err  error
		want string
	}{
		{&net.OpError{Op: "dial", Net: "unix", Err: os.NewSyscallError("socket", syscall.EMFILE)}, "cleave itself has no file descriptor left"},
		{&net.OpError{Op: "accept", Net: "unix", Err: os.NewSyscallError("accept4", syscall.ENFILE)}, "this node has no file descriptor left"},
	} {
		if got := Shortage(tc.err); !strings.Contains(got.Error(), tc.want) || !errors.Is(got, tc.err) {
			t.Errorf("%v becomes %v, want %q", tc.err, got, tc.want)
		}
	}
	if got := Shortage(syscall.ENOENT); !errors.Is(got, syscall.ENOENT) || strings.Contains(got.Error(), "descriptor") {
		t.Errorf("another error becomes %v", got)
	}
	if Shortage(nil) != nil {
		t.Error("no error becomes one")
	}
}

// full is a listener that has no file descriptor left.
type full struct{ net.Listener }

func (full) Accept() (net.Conn, error) {
	return nil, &net.OpError{Op: "accept", Net: "unix", Err: os.NewSyscallError("accept4", syscall.EMFILE)}
}

// TestAccepting: servers try again after the explained error, as after the kernel's own.
func TestAccepting(t *testing.T) {
	t.Parallel()
	var told error
	_, err := Accepting(full{}, func(err error) { told = err }).Accept()
	again, ok := err.(net.Error)                   //nolint:errorlint // as net/http looks at it
	if !ok || !again.Temporary() || told == nil || //nolint:staticcheck // as above
		!strings.Contains(err.Error(), "cleave itself has no file descriptor left") {
		t.Errorf("got %v, told %v", err, told)
	}
}
