package disks

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/cleave-cri/cleave/internal/install/disks/metadb"
	"github.com/cleave-cri/cleave/snapshot/ondisk"
	"github.com/cleave-cri/cleave/snapshot/split/ctdconfig"
)

// Outage is a layout on which containerd does not run, so that the way back has to do without containerd.
type Outage struct {
	// Layout has [Disk.Lost] set for each disk that can't be used.
	Layout Layout
	// Moved says that containerd's files are on its disks. Otherwise it has never used them, and nothing is lost.
	Moved bool
	// Cause says what is wrong with the lost disks.
	Cause error
}

// Outage returns nil if no layout is wanted, or containerd's files are on disks that can be used.
func (n Node) Outage() (*Outage, error) {
	s, err := n.read()
	return s.outage(), err
}

func (s *state) outage() *Outage {
	var o Outage
	switch {
	case s.Current != nil:
		o.Layout, o.Moved = *s.Current, true
	case s.Wanted != nil:
		o.Layout = *s.Wanted
	default:
		return nil
	}
	for holds, d := range o.Layout.eachDisk() {
		if err := d.usable(holds, o.Layout.Root); err != nil {
			d.Lost, o.Cause = true, errors.Join(o.Cause, err)
		}
	}
	if o.Moved && o.Cause == nil {
		return nil
	}
	return &o
}

// usable returns why a disk is of no use: it is not mounted, is another's, or can't be read or written. It changes nothing.
func (d Disk) usable(holds role, root string) error {
	if !d.Apart {
		return nil
	}
	if _, err := d.mounted(holds, root); err != nil {
		return err
	}
	if err := d.ours(holds); err != nil {
		return err
	}
	f, err := os.OpenFile(d.path(markerName), os.O_WRONLY, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return f.Close()
}

// Idle returns an error while containerd or a container still runs on the layout's disks.
func (o Outage) Idle() error {
	if !o.Moved {
		return nil
	}
	running, err := o.Layout.hasContainers()
	if err == nil && !running {
		running, _ = inUse(o.Layout.mainDatabase()) //nolint:errcheck // on a dead disk it can't be opened
	}
	if running {
		return errors.New("containerd or its containers still run on that disk: put it back, or run `systemctl reboot` first")
	}
	return err
}

// Abandon ends an outage: containerd's next start is on its own root. That gets what the remaining disks have, without the
// containers. The lost disks are not touched, and have to be those of planned. After an interruption it can be repeated.
func (n Node) Abandon(ctx context.Context, planned Layout) error {
	err := n.locked(ctx, func(s *state) error {
		if s.Leaving != nil {
			return n.leave(s)
		}
		o := s.outage()
		if s.Abandoning != nil { // also if the disk has come back
			o = &Outage{Layout: *s.Abandoning, Moved: true}
		}
		switch {
		case s.Current == nil && o == nil:
			return nil
		case s.Current == nil:
			if !slices.ContainsFunc(s.Leftovers, func(left leftover) bool { return left.SameFolders(o.Layout) }) {
				s.remember(o.Layout)
			}
			s.Wanted = nil
			return n.save(s)
		case o == nil || o.Layout != planned:
			return errors.New("a disk has come or gone since the plan was made: run the command again")
		}
		l := o.Layout
		if err := o.Idle(); err != nil {
			return err
		}
		if err := n.stopSnapshotter(ctx, l); err != nil && !l.Images.Lost { // otherwise its lock is on that disk
			return err
		}
		if err := n.copyBack(ctx, l); err != nil {
			return err
		}
		s.Abandoning = &l
		if err := n.save(s); err != nil {
			return err
		}
		if err := n.forgetLostDisks(ctx, l); err != nil {
			return fmt.Errorf("make %s do without the lost disk: %w", l.Root, err)
		}
		s.Wanted = nil
		if err := n.commitBack(s, l); err != nil {
			return err
		}
		return n.leave(s)
	})
	if err != nil {
		return err
	}
	return removeTree(ctx, n.problemPath())
}

// forgetLostDisks makes the files that containerd's root is to have fit each other. The split snapshotter goes with all its layers.
func (n Node) forgetLostDisks(ctx context.Context, l Layout) error {
	for _, p := range l.partsOn(func(d Disk) bool { return d.Lost }) {
		err := p.unmount()
		if p.name == overlayFolder {
			err = errors.Join(err, n.discardLayers(ctx, l, overlay, p.old()))
		} else {
			err = errors.Join(err, discard(ctx, p.old()))
		}
		if err != nil {
			return err
		}
	}
	database, layers := l.mainDatabase(), filepath.Join(l.Root, overlayFolder)
	for _, p := range l.parts() {
		if p.name == metadataFolder {
			database = filepath.Join(p.old(), filepath.Base(database))
		}
	}
	if !exists(database) { // no record is left of what overlayfs has from before the move
		return n.discardLayers(ctx, l, overlay, layers)
	}
	all, err := ondisk.Snapshots(filepath.Join(layers, "metadata.db"))
	if err != nil {
		return err
	}
	return metadb.Update(database, func(db metadb.DB) error {
		return errors.Join(db.ForgetContainers(l.Namespace, ""), db.KeepSnapshots(ctdconfig.Snapshotter, func(string) bool { return false }),
			db.KeepSnapshots(overlay, func(name string) bool { return all[name].ID != "" }))
	})
}
