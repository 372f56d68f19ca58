package rollout

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"strings"
	"syscall"
	"time"

	"github.com/coreos/go-systemd/v22/dbus"
	godbus "github.com/godbus/dbus/v5"
)

// ForwardEnv is set in the chart's container rollout, whose user means the node's cleave with a command such as `cleave plan`.
const ForwardEnv = "CLEAVE_FORWARD_TO_NODE"

// forwardScript has no semicolon, as [applyScript].
const forwardScript = `command -v cleave >/dev/null && exec cleave "$@" || echo "cleave is not installed on this node: kubectl cleave rollout says why, and kubectl cleave NODE works without it" >&2 && false`

// ErrFailedOnNode says that a forwarded command has failed, and has printed why.
var ErrFailedOnNode = errors.New("the command has failed on the node")

// Forward has the node's systemd run the node's cleave with this process's standard streams, and waits for its end. When ctx
// ends the command gets SIGTERM.
func Forward(ctx context.Context, args []string) error {
	command := append([]string{"/usr/bin/env", "sh", "-c", forwardScript, "sh"}, args...)
	for i, word := range command {
		command[i] = strings.ReplaceAll(word, "$", "$$") // systemd expands variables
	}
	lasting, disconnect := context.WithCancel(context.WithoutCancel(ctx))
	defer disconnect()
	c, err := dialSystemd(lasting, systemdSocket)
	if err != nil {
		return fmt.Errorf("reach the node's systemd: %w; run the command on the node", err)
	}
	defer c.Close()
	name, ended := "cleave-command-"+rand.Text()+".service", make(chan string, 1)
	if _, err := c.StartTransientUnitContext(ctx, name, "fail", []dbus.Property{
		dbus.PropDescription("A command from the pod of cleave's Helm chart"),
		dbus.PropType("oneshot"), // its job ends with the command
		dbus.PropExecStart(command, false),
		property("StandardInputFileDescriptor", godbus.UnixFD(os.Stdin.Fd())),
		property("StandardOutputFileDescriptor", godbus.UnixFD(os.Stdout.Fd())),
		property("StandardErrorFileDescriptor", godbus.UnixFD(os.Stderr.Fd())),
		property("Environment", []string{"TERM=" + os.Getenv("TERM")}),
		property("CollectMode", "inactive-or-failed"),
	}, ended); err != nil {
		return fmt.Errorf("start the command through the node's systemd: %w; run it on the node", err)
	}
	for interrupt := ctx.Done(); ; {
		select {
		case result := <-ended:
			if result != "done" {
				return ErrFailedOnNode
			}
			return nil
		case <-interrupt:
			interrupt = nil
			if err := c.KillUnitWithTarget(lasting, name, dbus.Main, int32(syscall.SIGTERM)); err != nil {
				return fmt.Errorf("stop %s on the node: %w", name, err)
			}
		case <-time.After(lookEvery):
			if !c.Connected() {
				return fmt.Errorf("the node's systemd has closed the connection, and %s may still run there", name)
			}
		}
	}
}
