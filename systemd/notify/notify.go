// Package notify sends a serving process's state to the service manager (sd_notify(3)): ready,
// reloading, stopping or alive, with a line of status. Without a service manager it does nothing.
// It imports nothing else of this module.
package notify

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/coreos/go-systemd/v22/daemon"
)

// maxStatusBytes is the longest status that is sent; a whole message has 4096 bytes (sd_notify(3)).
const maxStatusBytes = 1000

// Notifier sends messages to the service manager. Its methods may be called from several
// goroutines.
type Notifier struct {
	fail func(error)

	mu     sync.Mutex
	status string // guarded by mu; the last one sent
}

// New returns a notifier that passes errors of its messages to fail: none of them is a reason to
// stop serving.
func New(fail func(error)) *Notifier { return &Notifier{fail: fail} }

// Managed reports whether there is a service manager.
func Managed() bool { return os.Getenv("NOTIFY_SOCKET") != "" }

// Ready says that calls are answered, and by which process: after a handover that is a new one. It
// also ends the state that Reloading began.
func (n *Notifier) Ready(status string) {
	n.setStatus(status)
	n.send(daemon.SdNotifyReady, fmt.Sprintf("MAINPID=%d", os.Getpid()), line(status))
}

// Main makes this the main process: a successor, or the old one after its successor has died.
func (n *Notifier) Main(status string) {
	n.setStatus(status)
	n.send(fmt.Sprintf("MAINPID=%d", os.Getpid()), line(status))
}

// adoption is longer than the service manager needs to read two messages.
const adoption = time.Second

// Adopted makes the service manager check again whose child this main process is, after the process
// that started it has ended. systemd checks that only when another main process is reported, and
// otherwise still takes this one for a foreign child: such a process gets SIGKILL right after
// SIGTERM when the service is stopped, if nothing else runs in its cgroup (src/core/unit.c,
// unit_kill_context), and the service has then failed. So another process is named in between.
func (n *Notifier) Adopted(ctx context.Context) error {
	other := exec.CommandContext(ctx, "cat") // runs until its input ends
	input, err := other.StdinPipe()
	if err == nil {
		err = other.Start()
	}
	if err != nil {
		return fmt.Errorf("report another main process temporarily: %w", err)
	}
	n.send(fmt.Sprintf("MAINPID=%d", other.Process.Pid))
	n.send(fmt.Sprintf("MAINPID=%d", os.Getpid()))
	select {
	case <-time.After(adoption):
	case <-ctx.Done():
	}
	_ = errors.Join(input.Close(), other.Wait()) //nolint:errcheck // it did nothing
	return nil
}

// Reloading says that a new process is being started with the present configuration. The time lets
// systemd distinguish this reload from an earlier one (sd_notify(3), MONOTONIC_USEC; systemd 253).
func (n *Notifier) Reloading(status string) {
	n.setStatus(status)
	n.send(daemon.SdNotifyReloading, strings.TrimSpace(daemon.SdNotifyMonotonicUsec()), line(status))
}

// Stopping says that no new calls are accepted.
func (n *Notifier) Stopping(status string) {
	n.setStatus(status)
	n.send(daemon.SdNotifyStopping, line(status))
}

// Alive resets the watchdog.
func (n *Notifier) Alive() { n.send(daemon.SdNotifyWatchdog) }

// Status sends a status, if it differs from the last one.
func (n *Notifier) Status(status string) {
	if n.setStatus(status) {
		n.send(line(status))
	}
}

// setStatus reports whether a status is new.
func (n *Notifier) setStatus(status string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	news := n.status != status
	n.status = status
	return news
}

func (n *Notifier) send(lines ...string) {
	if _, err := daemon.SdNotify(false, strings.Join(lines, "\n")); err != nil {
		n.fail(fmt.Errorf("notify the service manager: %w", err))
	}
}

// line is a status as one line of a message, whatever characters it contains.
func line(status string) string {
	status = strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, status)
	if len(status) > maxStatusBytes {
		status = strings.ToValidUTF8(status[:maxStatusBytes], "") + "…"
	}
	return "STATUS=" + status
}

// WatchdogPeriod is how long the service manager waits for a sign of life, 0 for no limit. A
// successor has its predecessor's environment, where WATCHDOG_PID names the predecessor; the
// manager watches the service, whichever process is its main one.
func WatchdogPeriod(successor bool) (time.Duration, error) {
	if successor {
		if err := os.Unsetenv("WATCHDOG_PID"); err != nil {
			return 0, fmt.Errorf("read the service manager's watchdog: %w", err)
		}
	}
	period, err := daemon.SdWatchdogEnabled(false)
	if err != nil {
		return 0, fmt.Errorf("read the service manager's watchdog: %w", err)
	}
	return period, nil
}
