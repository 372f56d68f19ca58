package install

import (
	"context"
	"errors"
	"io"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/disks"
	"github.com/cleave-cri/cleave/internal/snapshotter"
)

// Stopped says why the install's disks keep all pods from starting, and what to run; empty if they don't.
func Stopped(ctx context.Context, cfg config.Config) string {
	i := &Installer{cfg: cfg, node: node{cfg: cfg}, out: io.Discard}
	d := i.node.disks()
	if failure := d.Failure(); failure != "" {
		if o, _ := i.outage(); o != nil && o.Cause != nil { //nolint:errcheck // then the failure says so
			failure += ". If the disk is lost, see `" + withoutDiskCommand + "`"
		}
		return failure
	}
	if !cfg.Snapshotter.Enabled() {
		return ""
	}
	if _, err := i.record(); err != nil || !i.HasSplit() {
		return ""
	}
	o := snapshotter.FetchObstacle(ctx, cfg.Snapshotter.StatusEndpoint.Path())
	current, _, _ := d.Layouts() //nolint:errcheck // then containerd would not have started
	switch {
	case o.Cause == "":
		return ""
	case o.Root == "":
		return o.Cause + ": " + o.Remedy
	case current == nil:
		return o.Cause + ". If its disk is not mounted, run `mount -a`. If it is empty or a copy, run `" + MoveCommand(cfg) + "`"
	}
	if err := d.Attached(); errors.Is(err, disks.ErrNotMounted) {
		return err.Error()
	}
	return o.Cause + ". Put the disk back, or run `systemctl reboot` to go on with this one"
}

// Weakness says what a node lacks whose split snapshotter was installed without a move, and the command that mends it. Both
// are empty on any other node.
func Weakness(cfg config.Config) (lacks, command string) {
	i := &Installer{cfg: cfg, node: node{cfg: cfg}, out: io.Discard}
	if _, wanted, err := i.node.disks().Layouts(); err != nil || wanted != nil || !cfg.Snapshotter.Enabled() {
		return "", ""
	}
	if _, err := i.record(); err != nil || !i.HasSplit() {
		return "", ""
	}
	return weakness, MoveCommand(cfg)
}
