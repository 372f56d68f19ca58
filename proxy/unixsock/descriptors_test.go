package unixsock

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/cleave-cri/cleave/doctor"
	"github.com/cleave-cri/cleave/internal/lib/process"
	"github.com/cleave-cri/cleave/lab/wait"
)

func TestLackOfDescriptorsIsFound(t *testing.T) {
	program := filepath.Join(t.TempDir(), "cleave")
	if err := os.Symlink("/bin/sleep", program); err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), program, "100")
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { t.Log(errors.Join(cmd.Process.Kill(), cmd.Wait())) }()
	// The kernel sets the name of a process before its arguments.
	wait.Eventually(t.Context(), t, "the process has started", func() error {
		if len(process.ProgramOf(cmd.Process.Pid).Args) == 0 {
			return errors.New("it has no arguments")
		}
		return nil
	})
	for limit, want := range map[uint64]doctor.Level{100: doctor.Pass, 10: doctor.Fail} {
		if err := unix.Prlimit(cmd.Process.Pid, unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: limit, Max: 100}, nil); err != nil {
			t.Fatal(err)
		}
		if got := descriptorsOf(cmd.Process.Pid); got.Level != want {
			t.Errorf("with a limit of %d: %+v, want %s", limit, got, want)
		}
	}
}
