package rollout

import (
	"context"
	"fmt"
	"time"

	"github.com/coreos/go-systemd/v22/dbus"
	godbus "github.com/godbus/dbus/v5"

	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/systemd"
)

const (
	// systemdSocket is where root reaches systemd without a bus.
	systemdSocket = "/run/systemd/private"
	// unit is the transient unit that changes the node.
	unit = "cleave-rollout.service"
	// restartWhen has systemd start it again if it is killed. The pod can't while the kubelet is down.
	restartWhen = "on-abnormal"
	// lookEvery is how often the pod looks whether the change has ended.
	lookEvery = 2 * time.Second
)

// applyScript runs the new program. That is the current one already when only the change's pods are left to do. It has no
// semicolon: systemd puts a backslash before one when it reloads a transient unit.
const applyScript = "test -x " + Dir + "/" + next + systemd.Executable + " && exec " + Dir + "/" + next + systemd.Executable + " rollout --apply || " +
	"exec " + Dir + "/" + current + systemd.Executable + " rollout --apply"

// startUnit runs the new program on the node as a transient unit, and waits for its end.
func startUnit(ctx context.Context, socket string) error {
	for started := false; ; {
		active, err := withSystemd(ctx, socket, func(c *dbus.Conn) (bool, error) {
			state, err := c.GetUnitPropertyContext(ctx, unit, "ActiveState")
			if err != nil {
				return false, err
			}
			if s := state.Value.Value(); s != "inactive" && s != "failed" {
				return true, nil
			}
			_ = c.ResetFailedUnitContext(ctx, unit) //nolint:errcheck // it may not exist
			if started {
				return false, nil
			}
			_, err = c.StartTransientUnitContext(ctx, unit, "fail", []dbus.Property{
				dbus.PropDescription("Install, upgrade or uninstall cleave for its Helm chart"),
				// SELinux does not let systemd itself run a program below /var/lib. env runs as an unconfined service, which may.
				dbus.PropExecStart([]string{"/usr/bin/env", "sh", "-c", applyScript}, false), // true would ignore its failures
				property("Restart", restartWhen),
				property("KillMode", "mixed"), // SIGTERM would have the install undo itself, also in a shutdown
			}, nil)
			return true, err
		})
		switch {
		case err != nil && !started:
			return fmt.Errorf("start %s through the node's systemd: %w", unit, err)
		case err == nil && !active:
			return nil
		}
		// After the start an error means nothing: systemd drops its clients when it is upgraded.
		if started = true; !wait.For(ctx, lookEvery, nil) {
			return ctx.Err()
		}
	}
}

// property is a setting of a unit.
func property(name string, value any) dbus.Property {
	return dbus.Property{Name: name, Value: godbus.MakeVariant(value)}
}

func withSystemd(ctx context.Context, socket string, do func(*dbus.Conn) (bool, error)) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	c, err := dialSystemd(ctx, socket)
	if err != nil {
		return false, err
	}
	defer c.Close()
	return do(c)
}

// dialSystemd returns a connection that is closed when ctx ends.
func dialSystemd(ctx context.Context, socket string) (*dbus.Conn, error) {
	return dbus.NewConnection(func() (*godbus.Conn, error) {
		conn, err := godbus.Dial("unix:path="+socket, godbus.WithContext(ctx))
		if err != nil {
			return nil, err
		}
		return conn, conn.Auth([]godbus.Auth{godbus.AuthExternal("0")})
	})
}
