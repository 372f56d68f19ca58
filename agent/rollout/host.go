package rollout

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"

	nodeinstall "github.com/cleave-cri/cleave/agent/install"
	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/systemd"
)

// host is the node that this process runs on.
type host struct{ out io.Writer }

var _ node = host{}

// installer works with the configuration that is on the node now.
func (h host) installer() (*nodeinstall.Installer, config.Config, error) {
	cfg, err := config.Load(config.DefaultPath)
	if errors.Is(err, config.ErrMissing) {
		cfg, err = config.Default(), nil
	}
	if err != nil {
		return nil, cfg, err
	}
	in, err := nodeinstall.New(cfg, h.out, nodeinstall.InstallByHand)
	return in, cfg, err
}

// run runs a command. The error has what it wrote to its standard error.
func (h host) run(ctx context.Context, command ...string) error {
	var said bytes.Buffer
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	cmd.Stdout, cmd.Stderr = h.out, io.MultiWriter(h.out, &said)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) } // an install then undoes itself
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("%s %s: %w: %s", filepath.Base(command[0]), command[1], err, strings.TrimSpace(said.String()))
	}
	return nil
}

func (h host) installed() bool {
	in, _, err := h.installer()
	return err == nil && in.Touched()
}

// install runs the installed program, because the units get the path of the one that writes them.
func (h host) install(ctx context.Context, flags []string) error {
	_, cfg, err := h.installer()
	if err != nil {
		return err
	}
	commands := [][]string{{"systemctl", "daemon-reload"}}
	if _, missing := os.Stat(cfg.Snapshotter.Database); cfg.Snapshotter.Enabled() && missing != nil {
		commands = append(commands, []string{systemd.Executable, "snapshotter", "init"})
	}
	return h.prove(ctx, append(commands, append([]string{systemd.Executable, "install", "--yes"}, flags...))...)
}

func (h host) upgrade(ctx context.Context, snapshotter bool) error {
	// A reload is a handover. It starts a cleave that has failed, which ends the pass-through.
	commands := [][]string{{"systemctl", "daemon-reload"}, {"systemctl", "reset-failed", systemd.Service}, {"systemctl", "reload-or-restart", systemd.Service}}
	if snapshotter { // containerd's calls wait at its socket meanwhile
		commands = append(commands, []string{"systemctl", "try-restart", systemd.SnapshotterService})
	}
	return h.prove(ctx, commands...)
}

// prove runs commands, checks that the node works, and starts the page for the gateway.
func (h host) prove(ctx context.Context, commands ...[]string) error {
	for _, command := range commands {
		if err := h.run(ctx, command...); err != nil {
			return err
		}
	}
	in, _, err := h.installer() // the install may have changed the sockets
	if err != nil {
		return err
	}
	if err := in.Prove(ctx); err != nil {
		return err
	}
	return errors.Join(h.run(ctx, "systemctl", "enable", "--quiet", systemd.View), h.run(ctx, "systemctl", "restart", systemd.View))
}

func (h host) uninstall(ctx context.Context, why error) error {
	in, _, err := h.installer()
	switch {
	case err != nil:
		return err
	case !in.Touched():
	case why == nil:
		err = h.run(ctx, systemd.Executable, "uninstall", "--yes")
	default:
		err = in.TakeBack(ctx, why)
	}
	if _, missing := os.Stat(filepath.Join(systemd.VendorDir, systemd.View)); err != nil || missing != nil {
		return err
	}
	return h.run(ctx, "systemctl", "disable", "--quiet", "--now", systemd.View)
}
