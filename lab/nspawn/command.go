package nspawn

import (
	"bytes"
	"context"
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"syscall"

	"github.com/cleave-cri/cleave/lab/sweep"
)

// The environment of a login.
const loginHome, loginPath = "HOME=/root", "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin"

// Enter returns the arguments that run a program as root in the machine whose systemd is the
// process pid, with the environment of a login. Arguments of env(1), such as NAME=value, may come
// before the program.
func Enter(pid int, args ...string) []string {
	return nsenter(pid, append([]string{"env", "-i", loginHome, loginPath}, args...)...)
}

func nsenter(pid int, args ...string) []string {
	return append([]string{"nsenter", "--target", strconv.Itoa(pid), "--all", "--root", "--wd"}, args...)
}

// Command returns a command that runs a program in the machine, as Enter describes. It is in no
// unit, and not in the machine's cgroups; systemd-run starts what has to be.
func (m *Machine) Command(ctx context.Context, args ...string) *exec.Cmd {
	return m.command(ctx, Enter, args)
}

// BoundCommand is Command for a static program of Options.Binds, by its path in the machine. It runs no
// program of the root disk, which may be dead.
func (m *Machine) BoundCommand(ctx context.Context, args ...string) *exec.Cmd {
	cmd := m.command(ctx, nsenter, args)
	cmd.Env = []string{loginHome, loginPath, sweep.MarkEnv + "=" + m.dir}
	return cmd
}

func (m *Machine) command(ctx context.Context, enter func(int, ...string) []string, args []string) *exec.Cmd {
	pid, err := m.PID()
	args = enter(pid, args...)
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	if err != nil {
		cmd.Err = err
	}
	cmd.Env = m.env()
	// A login has a session, and with autogroups (sched(7)) its own share of the CPU. In the caller's session a program
	// that lowers its priority would starve.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	// The program is a child of nsenter, and has to end with it.
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	return cmd
}

// Run runs a program in the machine and returns its standard output, also when it fails. The error
// then wraps an [exec.ExitError] and has all that the program said.
func (m *Machine) Run(ctx context.Context, args ...string) (string, error) {
	var out, said bytes.Buffer
	cmd := m.Command(ctx, args...)
	cmd.Stdout, cmd.Stderr = &out, &said
	if err := cmd.Run(); err != nil {
		return out.String(), fmt.Errorf("run %s on %s: %w\n%s%s", strings.Join(args, " "), m.Name, err, &out, &said)
	}
	return out.String(), nil
}

// Shell is Run for a script of bash, which ends at its first error.
func (m *Machine) Shell(ctx context.Context, script string) (string, error) {
	return m.Run(ctx, "bash", "-e", "-o", "pipefail", "-c", script)
}

// Journal returns the journal of this boot: that of the units, which may be patterns, or all of it.
func (m *Machine) Journal(ctx context.Context, units ...string) (string, error) {
	args := []string{"journalctl", "--no-pager", "--output=short-iso-precise"}
	for _, unit := range units {
		args = append(args, "--unit="+unit)
	}
	return m.Run(ctx, args...)
}
