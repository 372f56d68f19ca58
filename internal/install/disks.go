package install

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	contentapi "github.com/containerd/containerd/api/services/content/v1"

	"github.com/cleave-cri/cleave/internal/install/disks"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/snapshot/inventory"
	"github.com/cleave-cri/cleave/snapshot/split/ctdconfig"
	"github.com/cleave-cri/cleave/systemd"
	"github.com/cleave-cri/cleave/systemd/install"
)

const (
	// freeUnit is the transient unit of [FreeOldDisk].
	freeUnit = "cleave-free-old-disk.service"
	// freeEvery is how often it looks for containers that have ended.
	freeEvery = 15 * time.Second
)

func (n node) disks() disks.Node {
	return disks.Node{StateDir: n.cfg.StateDir, Out: cmp.Or(n.out, io.Discard), StopSnapshotter: stopSnapshotter}
}

func stopSnapshotter(ctx context.Context) error {
	_, err := systemctl(ctx, install.VerbStop, systemd.SnapshotterService)
	return err
}

// moveDisks performs an action with [install.VerbDisks].
func (n node) moveDisks(ctx context.Context, what, layout string) error {
	var l disks.Layout
	if err := json.Unmarshal([]byte(layout), &l); err != nil {
		return fmt.Errorf("read the layout of the disks in the install's record: %w", err)
	}
	switch what {
	case install.DisksCopy:
		return n.disks().Copy(ctx, l)
	case install.DisksUse:
		return n.disks().Want(ctx, l)
	case install.DisksCancel:
		return n.disks().Cancel(ctx)
	case install.DisksBack:
		return n.disks().WantBack(ctx)
	case disksAbandon:
		return n.disks().Abandon(ctx, l)
	case disksRecover:
		return startDependents(ctx)
	case disksTidy:
		return n.tidyAfterOutage(ctx)
	case install.DisksFree:
		// The node works by now. A rollback for the sake of room would need the very copies that are being deleted.
		if err := n.freeOldDisk(context.WithoutCancel(ctx), l); err != nil {
			fmt.Fprintln(n.out, "Warning: the old disk has not got all its room back:", err)
		}
		return nil
	}
	return fmt.Errorf("there is no action %q for disks: use the cleave that has begun this", what)
}

// freeOldDisk deletes what has moved, and leaves the rest to [FreeOldDisk].
func (n node) freeOldDisk(ctx context.Context, l disks.Layout) error {
	d := n.disks()
	if err := d.Settle(ctx); err != nil {
		return err
	}
	err := d.Free(ctx)
	if l.Split() { // containerd keeps the layers below running containers until those are removed
		err = errors.Join(err, n.withStore(func(s *store) error {
			ctx := withNamespace(ctx, l.Namespace)
			moved := func(info *contentapi.Info) bool {
				return info.GetLabels()[inventory.SnapshotLabel+ctdconfig.Snapshotter] != ""
			}
			return errors.Join(s.unlabel(ctx, "overlayfs", moved), s.collect(ctx))
		}))
	}
	return errors.Join(err, freeLater(ctx, d))
}

// freeLater starts [FreeOldDisk] in a unit of its own, if there is work for it. `cleave serve` may not write there.
func freeLater(ctx context.Context, d disks.Node) error {
	if !d.HasOld() || started(ctx, freeUnit) {
		return nil
	}
	program, err := os.Executable()
	if err != nil {
		return err
	}
	program = cmp.Or(unitsProgram(), program) // the chart runs a copy, which it moves afterwards
	return startTransient(ctx, freeUnit, "Delete the old copies of containerd's files", program, systemd.DisksCommand, "--free", "--state-dir="+d.StateDir)
}

// FreeOldDisk deletes the old copies of containerd's files as the containers end that were running at the move.
func FreeOldDisk(ctx context.Context, stateDir string, out io.Writer) error {
	d, said := disks.Node{StateDir: stateDir, Out: out}, ""
	for d.HasOld() {
		if err := d.Free(ctx); err != nil && err.Error() != said && ctx.Err() == nil {
			said = err.Error()
			fmt.Fprintln(out, said)
		}
		if !wait.For(ctx, freeEvery, nil) {
			break
		}
	}
	return nil
}
