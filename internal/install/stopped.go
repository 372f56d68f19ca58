package install

import (
	"context"
	"errors"
	"io"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/install/disks"
	"github.com/cleave-cri/cleave/internal/snapshotter"
	"github.com/cleave-cri/cleave/snapshot/split/ctdconfig"
)

// Disks is what an install has set up of the node's disks.
type Disks struct {
	cfg   config.Config
	disks disks.Node
	// failure is why containerd has not started, with the remedy.
	failure string
	// split says that the install has the split snapshotter, moved that containerd's files are on its disks, and unmoved that
	// they are not to be.
	split, moved, unmoved bool
}

// ReadDisks reads the install's records.
func ReadDisks(cfg config.Config) Disks {
	i := &Installer{cfg: cfg, node: node{cfg: cfg}, out: io.Discard}
	d := Disks{cfg: cfg, disks: i.node.disks()}
	if d.failure = d.disks.Failure(); d.failure != "" {
		if o, _ := i.outage(); o != nil && o.Cause != nil { //nolint:errcheck // then the failure says so
			d.failure += ". If the disk is lost, see `" + withoutDiskCommand + "`"
		}
	}
	if !cfg.Snapshotter.Enabled() {
		return d
	}
	r, errRecord := i.record()
	current, wanted, err := d.disks.Layouts()
	d.split = errRecord == nil && (edited(r.Steps, ctdconfig.DefaultDropIn) != "" || i.UnfinishedSplit())
	d.moved, d.unmoved = current != nil, err == nil && wanted == nil
	return d
}

// Stopped says why the disks keep all pods from starting, and what to run; empty if they don't. It waits some seconds for a
// split snapshotter that is silent.
func (d Disks) Stopped(ctx context.Context) string {
	if d.failure != "" || !d.split {
		return d.failure
	}
	o := snapshotter.FetchObstacle(ctx, d.cfg.Snapshotter.StatusEndpoint.Path())
	switch {
	case o.Cause == "":
		return ""
	case o.Root == "":
		return o.Cause + ": " + o.Remedy
	case !d.moved:
		return o.Cause + ". If its disk is not mounted, run `mount -a`. If it is empty or a copy, run `" + MoveCommand(d.cfg) + "`"
	}
	if err := d.disks.Attached(); errors.Is(err, disks.ErrNotMounted) {
		return err.Error()
	}
	return o.Cause + ". Put the disk back, or run `systemctl reboot` to go on with this one"
}

// Weakness says what a node lacks whose split snapshotter was installed without a move, and the command that mends it. Both
// are empty on any other node.
func (d Disks) Weakness() (lacks, command string) {
	if !d.split || !d.unmoved {
		return "", ""
	}
	return weakness(d.cfg), MoveCommand(d.cfg)
}
