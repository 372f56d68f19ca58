package install

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/moby/sys/atomicwriter"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/proxy/unixsock/inplace"
	"github.com/cleave-cri/cleave/systemd"
	"github.com/cleave-cri/cleave/systemd/install"
	"github.com/cleave-cri/cleave/systemd/install/endpoint"
	"github.com/cleave-cri/cleave/systemd/install/transaction"
)

// Bypass replaces cleave with the pass-through, or the pass-through with cleave.
func (i *Installer) Bypass(ctx context.Context, off bool) error {
	actions := []transaction.Action{{Verb: install.VerbStart, Args: []string{systemd.Passthrough}}}
	result := "Calls now go to containerd unchanged. `cleave bypass --off` starts cleave again."
	if off {
		result = "cleave is running again. `cleave doctor` checks that the kubelet uses it."
		actions = []transaction.Action{
			{Verb: verbResetFailed, Args: []string{systemd.Service}},
			{Verb: install.VerbStart, Args: []string{systemd.Socket}},
			{Verb: install.VerbStart, Args: []string{systemd.Service}},
		}
	}
	actions = append(actions, transaction.Action{Verb: install.VerbCheck, Args: []string{install.CheckCleave, i.cfg.Listen.Endpoint.Path()}})
	for _, a := range actions {
		if a.Verb != install.VerbCheck {
			fmt.Fprintln(i.out, "systemctl", a)
		}
		if err := i.node.Perform(ctx, a); err != nil {
			return err
		}
	}
	fmt.Fprintln(i.out, result)
	if Apart(i.cfg) && !off {
		fmt.Fprintln(i.out, "Meanwhile nothing deletes unused images; `cleave prune` does.")
	}
	return i.awaitDiversion(ctx, !off)
}

// GiveBack makes a runtime's socket lead to the runtime itself again, after cleave had taken its
// place and no longer listens.
func GiveBack(cfg config.Config, place string) error {
	return inplace.Names{Place: place, Own: cfg.Listen.Endpoint.Path()}.GiveBack()
}

// Diverted reports whether the kubelet has containerd's socket for a bypass.
func Diverted() bool { return exists(systemd.DivertDropIn) }

// awaitDiversion waits for [systemd.Divert], and says what the kubelet of mode crio does.
func (i *Installer) awaitDiversion(ctx context.Context, bypassed bool) error {
	if !exists(filepath.Join(systemd.AdminDir, systemd.Divert)) {
		if bypassed && i.cfg.Mode == config.ModeCRIO {
			fmt.Fprintln(i.out, Warning+"in mode crio the kubelet evicts no pod meanwhile. `cleave doctor` says how to change that.")
		}
		return nil
	}
	if _, err := i.mayRestart(ctx, effect{leavesCRIO: bypassed}); Diverted() != bypassed && err != nil {
		if bypassed {
			fmt.Fprintln(i.out, Warning+"in mode crio the kubelet evicts no pod until it is connected to containerd.")
		}
		fmt.Fprintf(i.out, "%s waits, because %v\n", systemd.Divert, err)
		return nil
	}
	err := until(ctx, checkTimeout, func(ctx context.Context) error {
		if Diverted() != bypassed || started(ctx, systemd.Divert) {
			return fmt.Errorf("%s has not restarted the kubelet%s", systemd.Divert, LastWords(ctx, systemd.Divert))
		}
		return nil
	})
	if err == nil && bypassed {
		fmt.Fprintln(i.out, "The kubelet was restarted with containerd's own socket, so that it goes on evicting.")
	}
	return err
}

// DivertKubelet gives the kubelet the runtime's socket while the pass-through runs, and cleave's while cleave does. It waits as
// long as a restart would cost the kubelet its pods.
func (i *Installer) DivertKubelet(ctx context.Context, runtime string) error {
	for said := false; ; {
		bypassed := started(ctx, systemd.Passthrough)
		if bypassed == Diverted() || ctx.Err() != nil {
			return nil
		}
		_, err := i.mayRestart(ctx, effect{leavesCRIO: bypassed})
		if err == nil {
			if err := i.divert(ctx, bypassed, runtime); err != nil {
				return err
			}
			continue
		}
		if !said {
			said = true
			fmt.Fprintln(i.out, "waiting:", err)
		}
		wait.For(ctx, idlePause, nil)
	}
}

func (i *Installer) divert(ctx context.Context, toContainerd bool, runtime string) (err error) {
	if toContainerd {
		fmt.Fprintln(i.out, "restart the kubelet with", runtime)
		err = beginDiversion(ctx, runtime)
	} else {
		fmt.Fprintln(i.out, "restart the kubelet with", crioEndpoint)
		err = endDiversion(ctx)
	}
	if err != nil {
		return err
	}
	_, err = systemctl(ctx, "try-restart", systemd.Kubelet)
	return err
}

func beginDiversion(ctx context.Context, runtime string) error {
	dropIn, err := endpoint.Diverted("/", "unix://"+runtime)
	if err != nil {
		return err
	}
	if err := errors.Join(os.MkdirAll(filepath.Dir(systemd.DivertDropIn), 0o755), atomicwriter.WriteFile(systemd.DivertDropIn, dropIn, 0o644)); err != nil {
		return fmt.Errorf("connect the kubelet to containerd: %w", err)
	}
	_, err = systemctl(ctx, install.VerbDaemonReload)
	return err
}

// endDiversion takes effect at the kubelet's next start.
func endDiversion(ctx context.Context) error {
	if err := os.Remove(systemd.DivertDropIn); errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return fmt.Errorf("give the kubelet its own endpoint again: %w", err)
	}
	_, err := systemctl(ctx, install.VerbDaemonReload)
	return err
}
