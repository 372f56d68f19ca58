package controlplane

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"github.com/cleave-cri/cleave/lab/runtime"
	"github.com/cleave-cri/cleave/lab/wait"
)

const (
	// startLimit limits the wait for a program to answer, on a busy machine. A kubelet starts
	// slower beside the containers of another lab in mode crio: its cAdvisor sees their cgroups,
	// asks its own CRI-O about each of them, which does not know them, and retries for up to 15 s.
	startLimit = 4 * time.Minute
	// stopLimit is the time for a program to end after SIGTERM.
	stopLimit = 20 * time.Second
)

// process is one program that can be restarted. Its methods are for one caller at a time.
type process struct {
	binary string
	args   []string
	env    []string
	log    string

	cmd *exec.Cmd
	end chan struct{} // closed when cmd has ended
}

// pid is the process started last, 0 while none was.
func (p *process) pid() int {
	if p.cmd == nil {
		return 0
	}
	return p.cmd.Process.Pid
}

func (p *process) name() string { return filepath.Base(p.binary) }

// start starts the program and waits until answers returns no error.
func (p *process) start(ctx context.Context, answers func(context.Context) error) error {
	log, err := os.OpenFile(p.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("start %s: %w", p.name(), err)
	}
	cmd := exec.Command(p.binary, p.args...) // a program that the caller names; it outlives ctx
	cmd.Env, cmd.Stdout, cmd.Stderr = p.env, log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := errors.Join(cmd.Start(), log.Close()); err != nil {
		return fmt.Errorf("start %s: %w", p.name(), err)
	}
	end := make(chan struct{})
	p.cmd, p.end = cmd, end
	// Ends with the process, which stop or the run's cleanup ends.
	go func() {
		_ = cmd.Wait() //nolint:errcheck // how it ended is in its log
		close(end)
	}()
	ctx, cancel := context.WithTimeout(ctx, wait.Limit(startLimit))
	defer cancel()
	var last error
	if err := wait.Poll(ctx, 50*time.Millisecond, end, func() bool { last = answers(ctx); return last == nil }); err != nil {
		if errors.Is(err, wait.ErrExited) {
			return fmt.Errorf("%s ended at its start with %s:\n%s", p.name(), cmd.ProcessState, p.tail())
		}
		return fmt.Errorf("%s does not answer: %w (%w)\n%s", p.name(), err, last, p.tail())
	}
	return nil
}

// signal sends a signal and waits for the end of the process.
func (p *process) signal(ctx context.Context, s syscall.Signal) error {
	if p.cmd == nil {
		return nil
	}
	if err := p.cmd.Process.Signal(s); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("stop %s: %w", p.name(), err)
	}
	ctx, cancel := context.WithTimeout(ctx, wait.Limit(stopLimit))
	defer cancel()
	select {
	case <-p.end:
		return nil
	case <-ctx.Done():
		err := p.cmd.Process.Kill()
		<-p.end
		return errors.Join(fmt.Errorf("stop %s: it did not end: %w; killed", p.name(), ctx.Err()), err)
	}
}

func (p *process) stop(ctx context.Context) error { return p.signal(ctx, syscall.SIGTERM) }

func (p *process) tail() string { return runtime.Tail(p.log, 30) }
