package nspawn

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/cleave-cri/cleave/lab/cgroup"
	"github.com/cleave-cri/cleave/lab/sweep"
	"github.com/cleave-cri/cleave/lab/wait"
)

// rebootCode is how systemd-nspawn --keep-unit ends when its machine reboots (systemd-nspawn(1)).
const rebootCode = 133

//go:embed start.sh
var startScript string

// ErrOff says that a machine has stopped, and does not boot again.
var ErrOff = errors.New("the machine is off")

// supervise boots the machine again and again until it stops otherwise than for a reboot or a reset.
func (m *Machine) supervise(ctx context.Context) error {
	for {
		err := m.runOnce(ctx)
		if m.setResetting(false) {
			if err := m.remountDisks(ctx); err != nil {
				return fmt.Errorf("%w: %w", ErrOff, err)
			}
			continue
		}
		if exit := new(exec.ExitError); errors.As(err, &exit) && exit.ExitCode() == rebootCode {
			continue
		}
		console, readErr := os.ReadFile(m.console())
		return fmt.Errorf("%w: %w", ErrOff, errors.Join(err, readErr, fmt.Errorf("its console said: %s", console)))
	}
}

func (m *Machine) console() string { return filepath.Join(m.dir, "console.log") }

// runOnce runs systemd-nspawn from one boot to its end.
func (m *Machine) runOnce(ctx context.Context) (err error) {
	cgroups, err := m.newCgroups(ctx)
	if err != nil {
		return err
	}
	console, err := os.Create(m.console())
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, console.Close()) }()
	args := []string{
		"-c", startScript, "sh", "systemd-nspawn", "--quiet", "--directory=" + m.root, "--machine=" + m.Name,
		"--register=no", "--keep-unit", "--console=pipe", "--capability=all", "--network-namespace-path=" + m.Net.NetFile(),
		"--resolv-conf=off", "--timezone=off", "--link-journal=no", "--settings=no",
	}
	needed := []string{m.dir}
	for _, b := range m.binds {
		flag := "--bind-ro="
		if b.Writable {
			flag = "--bind="
		}
		args, needed = append(args, flag+b.Host+":"+b.Machine), append(needed, b.Host)
	}
	cmd := exec.CommandContext(ctx, "sh", append(args, initPath)...)
	cmd.Env = append(m.env(),
		"CGROUPS="+strings.Join(cgroups, "\n"), "NEEDED="+strings.Join(needed, "\n"), "RUNS="+filepath.Dir(m.run.Dir()),
		"SYSTEMD_SECCOMP=0", // its filter forbids the keyring, which runc uses
		"SYSTEMD_NSPAWN_LOCK=0")
	cmd.Stdout, cmd.Stderr = console, console
	cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS, Setsid: true}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("start systemd-nspawn: %w", err)
	}
	if closing := m.setProcess(cmd.Process.Pid); closing {
		err = sweep.Processes(ctx, sweep.Scope{Dir: m.dir})
	}
	defer m.setProcess(0)
	return errors.Join(cmd.Wait(), err)
}

// setProcess notes the present systemd-nspawn, and says whether Close has been called.
func (m *Machine) setProcess(pid int) (closing bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.nspawn = pid
	return m.closing
}

// setResetting sets whether the present boot ends for a reset, and returns the previous value.
func (m *Machine) setResetting(resetting bool) (was bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	was, m.resetting = m.resetting, resetting
	return was
}

// env marks a process as the machine's, and so as the run's.
func (m *Machine) env() []string { return append(m.run.Env(), sweep.MarkEnv+"="+m.dir) }

func (m *Machine) cgroup() string { return filepath.Join(m.run.Cgroup(), filepath.Base(m.dir)) }

// newCgroups makes an empty cgroup in every hierarchy and returns their folders. Those of the boot
// before are removed: a real boot has none, and a kubelet waits three seconds for each.
func (m *Machine) newCgroups(ctx context.Context) ([]string, error) {
	if err := sweep.Cgroups(ctx, sweep.Scope{Dir: m.dir, Cgroup: m.cgroup()}); err != nil {
		return nil, err
	}
	hierarchies, err := cgroup.Hierarchies()
	if err != nil {
		return nil, err
	}
	var dirs []string
	for _, h := range hierarchies {
		// In version 1 the machine stays within the limits of this process. In version 2 a cgroup
		// with processes can't give its children controllers.
		parent := h.Mountpoint
		if h.FSType == "cgroup" {
			if parent, err = h.Own(); err != nil {
				return nil, err
			}
		}
		dir := filepath.Join(parent, m.cgroup())
		if err := errors.Join(h.Make(filepath.Dir(dir)), h.Make(dir)); err != nil {
			return nil, err
		}
		// Otherwise all machines of the run together would count as one process.
		machines, err := filepath.Glob(filepath.Join(filepath.Dir(dir), machinePrefix+"*"))
		if err := errors.Join(err, weigh(filepath.Dir(dir), len(machines)), weigh(dir, m.weight)); err != nil {
			return nil, fmt.Errorf("give the machines their share of the processors: %w", err)
		}
		dirs = append(dirs, dir)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.cgroups = dirs
	return dirs, nil
}

// Weigh replaces [Options.Weight] until the next boot.
func (m *Machine) Weigh(weight int) (err error) {
	m.mu.Lock()
	dirs := m.cgroups
	m.mu.Unlock()
	for _, dir := range dirs {
		err = errors.Join(err, weigh(dir, weight))
	}
	return err
}

// weigh makes a cgroup count as so many processes of a busy host. Other hierarchies than that of
// the processors stay as they are.
func weigh(dir string, processes int) (err error) {
	for file, each := range map[string]int{"cpu.shares": 1024, "cpu.weight": 100} {
		if _, absent := os.Stat(filepath.Join(dir, file)); absent == nil {
			weight := each * min(processes, 100) // the most that cpu.weight takes
			err = errors.Join(err, os.WriteFile(filepath.Join(dir, file), []byte(strconv.Itoa(weight)), 0o644))
		}
	}
	return err
}

// PID is the host's process ID of the machine's systemd. It changes with every boot.
func (m *Machine) PID() (int, error) {
	select {
	case <-m.off:
		return 0, m.offErr
	default:
	}
	m.mu.Lock()
	parent := m.nspawn
	m.mu.Unlock()
	// A process that has ended has no children and no name: errors need no treatment of their own.
	children, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", parent)) //nolint:errcheck // see above
	for child := range strings.FieldsSeq(string(children)) {
		if name, err := os.ReadFile("/proc/" + child + "/comm"); err == nil && string(name) == "systemd\n" {
			return strconv.Atoi(child)
		}
	}
	return 0, fmt.Errorf("machine %s is between two boots", m.Name)
}

// awaitBoot waits until a systemd other than the process before has finished starting.
func (m *Machine) awaitBoot(ctx context.Context, before int) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	return wait.Until(ctx, "systemd has started", func() error {
		pid, err := m.PID()
		if errors.Is(err, ErrOff) {
			cancel()
		}
		if err != nil {
			return err
		}
		if pid == before {
			return errors.New("the machine has not gone down")
		}
		state, err := m.Run(ctx, "systemctl", "is-system-running", "--wait")
		if state == "degraded\n" {
			return nil // a unit has failed, which may be what a test wants to see
		}
		return err
	})
}

// Reboot shuts the machine down in order and returns when it is up again.
func (m *Machine) Reboot(ctx context.Context) error {
	// The same as systemctl reboot (systemd(1)), which might be ended before it can return.
	const sigRTMinPlus5 = syscall.Signal(39)
	return m.restart(ctx, sigRTMinPlus5)
}

// Reset kills the machine, checks its filesystems, mounts them anew, and returns when the machine is up
// again. Unlike [Machine.Reboot] it works on a dead root disk, and revives a filesystem that has shut down.
func (m *Machine) Reset(ctx context.Context) error {
	m.setResetting(true)
	return m.restart(ctx, syscall.SIGKILL)
}

// restart sends systemd a signal that ends this boot, and waits for the next.
func (m *Machine) restart(ctx context.Context, signal syscall.Signal) error {
	pid, err := m.PID()
	if err != nil {
		return err
	}
	if err := syscall.Kill(pid, signal); err != nil {
		return fmt.Errorf("reboot machine %s: %w", m.Name, err)
	}
	// A runc that is killed while it creates a container can leave its child frozen (CTD-147). A kernel would reboot all the
	// same, but a PID namespace does not end.
	for {
		attempt, cancel := context.WithTimeout(ctx, thawAfter)
		err := m.awaitBoot(attempt, pid)
		late := attempt.Err() != nil && ctx.Err() == nil
		if cancel(); err == nil || !late {
			return err
		}
		if err := sweep.Thaw(sweep.Scope{Cgroup: m.cgroup()}); err != nil {
			return err
		}
	}
}

// thawAfter is how long a reboot may take before frozen processes are looked for.
const thawAfter = 30 * time.Second

// kill ends all processes of the machine and waits for its supervisor.
func (m *Machine) kill(ctx context.Context, scope sweep.Scope) error {
	if m.off == nil {
		return nil
	}
	if err := sweep.Processes(ctx, scope); err != nil {
		return err
	}
	select {
	case <-m.off:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("wait for systemd-nspawn: %w", ctx.Err())
	}
}
