package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/api/ask"
	"github.com/cleave-cri/cleave/internal/evict/memory"
	nodestate "github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/lab/runtime"
	"github.com/cleave-cri/cleave/lab/wait"
	"github.com/cleave-cri/cleave/proxy/unixsock"
)

// Cleave is a private `cleave serve`: the real program in a process. Its methods are for one caller
// at a time.
type Cleave struct {
	binary string
	args   []string
	env    []string
	cfg    config.Config
	log    string

	cmd *exec.Cmd     // the process started last, nil while none was
	end chan struct{} // closed when cmd has ended

	held *net.UnixListener // nil if cleave makes its socket itself
}

// Watched writes a history into a state folder, as if cleave had been watching the node since a
// time, from which the age of images counts.
func Watched(stateDir string, since time.Time) error {
	if err := os.MkdirAll(stateDir, 0o700); err != nil {
		return fmt.Errorf("prepare cleave: %w", err)
	}
	store, err := memory.Open(stateDir, since)
	if err != nil {
		return err
	}
	return store.Close(time.Now())
}

// BuildCleave builds the program into a folder and returns its path. race adds the race detector,
// tags are build tags.
func BuildCleave(ctx context.Context, dir string, race bool, tags ...string) (string, error) {
	binary := filepath.Join(dir, strings.Join(append([]string{"cleave"}, tags...), "-"))
	// Without tables for debuggers it links in half the time.
	args, cgo := []string{"build", "-o", binary, "-ldflags", "-w", "-tags", strings.Join(tags, ",")}, "0"
	if race {
		args, cgo = append(args, "-race"), "1"
	}
	cmd := exec.CommandContext(ctx, "go", append(args, "github.com/cleave-cri/cleave/cmd/cleave")...)
	cmd.Env = append(os.Environ(), "CGO_ENABLED="+cgo)
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build cleave: %w\n%s", err, out)
	}
	return binary, nil
}

// newCleave prepares a cleave with all its paths below dir, except for a socket that cfg has in an
// unusual place. It is not started.
func newCleave(binary, dir string, env []string, cfg config.Config) (*Cleave, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("prepare cleave: %w", err)
	}
	if cfg.Listen.Endpoint == config.Default().Listen.Endpoint {
		cfg.Listen.Endpoint = config.Endpoint(filepath.Join(dir, "cleave.sock"))
	}
	if cfg.Mode == config.ModeCRIO {
		// The only place where a kubelet looks for CRI-O; the calling program has to be in its own
		// namespaces (lab/namespaces).
		cfg.Listen.Endpoint = "/run/crio/crio.sock"
		if err := os.MkdirAll("/run/crio", 0o755); err != nil {
			return nil, fmt.Errorf("prepare cleave: %w", err)
		}
	}
	cfg.Control.Endpoint = config.Endpoint(filepath.Join(dir, "control.sock"))
	cfg.StateDir = filepath.Join(dir, "state")
	text, err := cfg.YAML()
	if err != nil {
		return nil, fmt.Errorf("prepare cleave: %w", err)
	}
	file := filepath.Join(dir, "config.yaml")
	if err := os.WriteFile(file, text, 0o600); err != nil {
		return nil, fmt.Errorf("prepare cleave: %w", err)
	}
	return &Cleave{
		binary: binary, env: env, cfg: cfg, log: filepath.Join(dir, "log"),
		args: []string{"serve", "--config", file},
	}, nil
}

// newPassthrough prepares a cleave that is started with --passthrough.
func newPassthrough(binary, dir string, env []string, runtime config.Endpoint) (*Cleave, error) {
	c, err := newCleave(binary, dir, env, config.Default())
	if err != nil {
		return nil, err
	}
	c.args = []string{"serve", "--passthrough", "--listen", c.cfg.Listen.Endpoint.String(), "--runtime-endpoint", runtime.String()}
	return c, nil
}

// startLimit limits the wait for a cleave to answer.
const startLimit = 20 * time.Second

// Start starts the process and waits until its socket answers.
func (c *Cleave) Start(ctx context.Context) error {
	log, err := os.OpenFile(c.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return fmt.Errorf("start cleave: %w", err)
	}
	cmd := exec.Command(c.binary, c.args...) // cleave itself; it outlives ctx
	cmd.Env, cmd.Stdout, cmd.Stderr = c.env, log, log
	if c.held != nil {
		socket, err := c.held.File()
		if err != nil {
			return errors.Join(fmt.Errorf("start cleave: %w", err), log.Close())
		}
		defer socket.Close() //nolint:errcheck // the process has its own
		// The shell has the process ID that the program then keeps (sd_listen_fds(3)).
		cmd = exec.Command("/bin/sh", append([]string{"-c", `LISTEN_PID=$$ exec "$0" "$@"`, c.binary}, c.args...)...)
		cmd.Env, cmd.Stdout, cmd.Stderr = append(slices.Clip(c.env), "LISTEN_FDS=1", "LISTEN_FDNAMES=cleave.socket"), log, log
		cmd.ExtraFiles = []*os.File{socket}
	}
	// A session of its own: Ctrl-C in a terminal is for the program that runs the lab, and a kept node
	// outlives the terminal. With autogroups (sched(7)) it also gets its own share of the CPU, as a service does.
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	err = errors.Join(cmd.Start(), log.Close())
	if err != nil {
		return fmt.Errorf("start cleave: %w", err)
	}
	end := make(chan struct{})
	c.cmd, c.end = cmd, end
	// Ends with the process, which Stop or the run's cleanup ends. The log says how it ended.
	go func() {
		_ = cmd.Wait() //nolint:errcheck // see above
		close(end)
	}()
	return c.waitFor(ctx, cmd.Process.Pid, end)
}

// InPlaceOf makes each process started from now on take the place of the runtime's socket; see
// Hold, which it needs.
func (c *Cleave) InPlaceOf(socket string) { c.args = append(c.args, "--in-place-of", socket) }

// Hold listens on cleave's socket from now on and passes it to each process that is started, as
// systemd does with cleave.socket: while none runs, connections wait. Call it while cleave is not
// running; Release ends it.
func (c *Cleave) Hold() error {
	l, err := unixsock.Listen(c.Socket(), unixsock.RootOnly)
	if err != nil {
		return fmt.Errorf("hold cleave's socket: %w", err)
	}
	c.held = l
	return nil
}

// Release stops listening and removes the socket's file.
func (c *Cleave) Release() error {
	if c.held == nil {
		return nil
	}
	err := errors.Join(c.held.Close(), os.Remove(c.Socket()))
	c.held = nil
	if err != nil {
		return fmt.Errorf("release cleave's socket: %w", err)
	}
	return nil
}

// waitFor waits until the socket answers, and if there is a control socket, until the given process
// answers there.
func (c *Cleave) waitFor(ctx context.Context, pid int, end <-chan struct{}) error {
	ctx, cancel := context.WithTimeout(ctx, wait.Limit(startLimit))
	defer cancel()
	if err := wait.Poll(ctx, 10*time.Millisecond, end, func() bool { return c.answers(ctx, pid) }); err != nil {
		return fmt.Errorf("cleave does not answer: %w\n%s", err, c.LogTail(20))
	}
	return nil
}

func (c *Cleave) answers(ctx context.Context, pid int) bool {
	if c.args[1] == "--passthrough" {
		// The socket's file is there a moment before it accepts connections.
		conn, err := (&net.Dialer{}).DialContext(ctx, "unix", c.cfg.Listen.Endpoint.Path())
		return err == nil && conn.Close() == nil
	}
	s, err := ask.FetchStatus(ctx, api.Socket(c.cfg.Control.Endpoint.Path()))
	return err == nil && s.PID == pid
}

// Status asks the control socket for the status.
func (c *Cleave) Status(ctx context.Context) (view.Status, error) {
	return ask.FetchStatus(ctx, api.Socket(c.cfg.Control.Endpoint.Path()))
}

// Metrics are its metrics for Prometheus.
func (c *Cleave) Metrics(ctx context.Context) (string, error) {
	return api.FetchMetrics(ctx, c.cfg.Control.Endpoint.Path())
}

// Usage asks the control socket for the usage by owner.
func (c *Cleave) Usage(ctx context.Context) (nodestate.Usage, error) {
	return nodestate.FetchUsage(ctx, c.cfg.Control.Endpoint.Path())
}

// WaitMeasured waits until its figures include everything that containers have written so far.
func (c *Cleave) WaitMeasured(ctx context.Context) (view.Status, error) {
	return c.WaitMeasuredAfter(ctx, time.Now())
}

// WaitMeasuredAfter waits until its figures include everything that containers wrote before a
// moment.
func (c *Cleave) WaitMeasuredAfter(ctx context.Context, moment time.Time) (s view.Status, last error) {
	if err := wait.Poll(ctx, 50*time.Millisecond, nil, func() bool {
		s, last = c.Status(ctx)
		return last == nil && s.FiguresSince != nil && s.FiguresSince.After(moment)
	}); err != nil {
		return s, fmt.Errorf("wait for cleave's next measurement: %w", errors.Join(err, last))
	}
	return s, nil
}

// HandOver sends SIGHUP and waits until another process answers the control socket. The old process
// continues until its calls are answered; the returned function waits for that.
func (c *Cleave) HandOver(ctx context.Context) (waitOld func(context.Context) error, _ error) {
	pid := c.serving(ctx)
	if err := syscall.Kill(pid, syscall.SIGHUP); err != nil {
		return nil, fmt.Errorf("hand cleave over: %w", err)
	}
	if err := wait.Poll(ctx, 5*time.Millisecond, nil, func() bool {
		s, err := c.Status(ctx)
		return err == nil && s.PID != pid
	}); err != nil {
		return nil, fmt.Errorf("the new cleave process does not answer: %w\n%s", err, c.LogTail(20))
	}
	return func(ctx context.Context) error { return waitGone(ctx, pid) }, nil
}

// waitGone waits for the end of a process, whether it is a child or not.
func waitGone(ctx context.Context, pid int) error {
	if err := wait.Poll(ctx, 10*time.Millisecond, nil, func() bool { return errors.Is(syscall.Kill(pid, 0), syscall.ESRCH) }); err != nil {
		return fmt.Errorf("process %d has not ended: %w", pid, err)
	}
	return nil
}

// serving returns the process that serves now, which may be a successor of the one started here.
func (c *Cleave) serving(ctx context.Context) (pid int) {
	if s, err := c.Status(ctx); err == nil {
		return s.PID
	}
	return c.cmd.Process.Pid
}

// Signal sends a signal to the process that serves now.
func (c *Cleave) Signal(ctx context.Context, sig syscall.Signal) error {
	pid := c.serving(ctx)
	if err := syscall.Kill(pid, sig); err != nil && !errors.Is(err, syscall.ESRCH) {
		return fmt.Errorf("signal cleave: %w", err)
	}
	return nil
}

// WaitGone waits for the end of the process that was started last.
func (c *Cleave) WaitGone(ctx context.Context) error { return waitGone(ctx, c.cmd.Process.Pid) }

// Stop ends the process with SIGTERM and waits for it.
func (c *Cleave) Stop(ctx context.Context) error {
	if c.cmd == nil {
		return nil
	}
	pid := c.serving(ctx)
	if err := syscall.Kill(pid, syscall.SIGTERM); err != nil && !errors.Is(err, syscall.ESRCH) {
		return fmt.Errorf("stop cleave: %w", err)
	}
	return waitGone(ctx, pid)
}

// Kill ends the process that serves now with SIGKILL and waits for it.
func (c *Cleave) Kill(ctx context.Context) error {
	pid := c.serving(ctx)
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		return fmt.Errorf("kill cleave: %w", err)
	}
	return waitGone(ctx, pid)
}

// Endpoint is the endpoint for a kubelet.
func (c *Cleave) Endpoint() string { return c.cfg.Listen.Endpoint.String() }

// Socket is the path of that socket.
func (c *Cleave) Socket() string { return c.cfg.Listen.Endpoint.Path() }

// Config is the configuration that it runs with.
func (c *Cleave) Config() config.Config { return c.cfg }

// ConfigFile is the path of the configuration file that it is started with.
func (c *Cleave) ConfigFile() string { return filepath.Join(filepath.Dir(c.log), "config.yaml") }

// Binary is the path of the program.
func (c *Cleave) Binary() string { return c.binary }

// LogFile is the path of its log.
func (c *Cleave) LogFile() string { return c.log }

// LogTail returns the last lines of the log, or why it can't be read.
func (c *Cleave) LogTail(lines int) string { return runtime.Tail(c.log, lines) }
