package disks

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/cleave-cri/cleave/internal/install/disks/metadb"
	"github.com/cleave-cri/cleave/snapshot/ondisk"
	"github.com/cleave-cri/cleave/snapshot/split"
	"github.com/cleave-cri/cleave/snapshot/split/ctdconfig"
)

func errRunning(l Layout) error {
	return fmt.Errorf("%s or its database was replaced while containers run on it. Put the disk back, or run `systemctl reboot` to go on with this one", l.layersFolder())
}

// renew starts anew with the images that the image disk has, and without containers: their records on one disk no longer fit
// their files on the other.
func (n Node) renew(ctx context.Context, s *state, l Layout) error {
	ownImages, errImages := l.Images.belongsTo(s.ID)
	ownDisks, errDisks := l.belongsTo(s.ID)
	running, errContainers := l.hasContainers()
	if err := errors.Join(errImages, errDisks, errContainers); err != nil {
		return err
	}
	emptied, otherRoot := ownDisks && !exists(l.movedMainDatabase()), ""
	if n.OtherRoot != nil {
		otherRoot = n.OtherRoot(ctx, l.Root)
	}
	// Whoever has emptied containerd's root has given up its containers. Another disk may be a mistake, and may be taken back.
	switch {
	case otherRoot != "" && emptied: // containerd misses nothing
		return nil
	case otherRoot != "":
		return fmt.Errorf("a disk is empty or was replaced, and containerd's records in %s don't fit it: put the disk back, or set containerd's root to %s again", otherRoot, l.Root)
	case emptied:
		fmt.Fprintln(n.Out, "containerd's database was deleted: starting without images and containers")
	case running:
		return errRunning(l)
	default:
		fmt.Fprintln(n.Out, "a disk is empty or was replaced: keeping the images that", l.Images.Folder, "has, and forgetting all containers")
	}
	// From here on no marker fits, until all is done.
	s.ID = rand.Text()
	if err := n.save(s); err != nil {
		return err
	}
	for holds, d := range l.disks() {
		if err := d.prepare(ctx, holds, l); err != nil {
			return err
		}
	}
	hasRecords := exists(l.movedMainDatabase())
	if l.Split() && !hasRecords { // containerd would never ask for these layers again, nor delete them
		for _, path := range split.DatabaseFiles(l.store().Database) {
			if err := removeTree(ctx, path); err != nil {
				return err
			}
		}
	}
	if err := l.renewRoots(ctx); err != nil {
		return err
	}
	// Until the install has succeeded, a rollback needs the layers on the node's own disk as they are.
	if s.Settled && (!ownImages || !hasRecords) {
		if err := n.matchOwnLayers(ctx, l); err != nil {
			return err
		}
	}
	if err := metadb.Update(l.movedMainDatabase(), func(db metadb.DB) error {
		return errors.Join(db.ForgetContainers(l.Namespace, ""), l.forgetLostSnapshots(db))
	}); err != nil {
		return err
	}
	return l.markAll(s.ID, true)
}

// prepare gives a disk its folders. It deletes what can't be used: an unfinished copy, or one that lacks a part.
func (d Disk) prepare(ctx context.Context, holds role, l Layout) error {
	m, err := d.marker()
	if err != nil {
		return err
	}
	parts := slices.DeleteFunc(l.parts(), func(p part) bool { return filepath.Dir(p.source) != d.path() })
	lost := func(p part) bool {
		return !exists(p.source) || p.name == metadataFolder && !exists(l.movedMainDatabase())
	}
	if m.Complete && !slices.ContainsFunc(parts, lost) {
		return nil
	}
	if err := errors.Join(d.mark(marker{Holds: holds}), d.empty(ctx)); err != nil {
		return err
	}
	for _, p := range parts {
		if err := makeLike(p.source, p.old()); err != nil {
			return err
		}
	}
	return nil
}

// empty deletes containerd's files on a disk, and keeps the marker.
func (d Disk) empty(ctx context.Context) error {
	inside, err := entries(d.path())
	for name := range inside {
		if err == nil && name != markerName {
			err = removeTree(ctx, d.path(name))
		}
	}
	return err
}

func (l Layout) renewRoots(ctx context.Context) error {
	if !l.Split() {
		return nil
	}
	if err := os.MkdirAll(filepath.Dir(l.store().Database), 0o700); err != nil {
		return err
	}
	return split.Renew(ctx, l.store())
}

// forgetLostSnapshots removes containerd's records of snapshots that their snapshotter does not have.
func (l Layout) forgetLostSnapshots(db metadb.DB) error {
	for snapshotter, database := range l.movedDatabases() {
		all, err := ondisk.Snapshots(database)
		if err != nil {
			return err
		}
		if err := db.KeepSnapshots(snapshotter, func(name string) bool { return all[name].ID != "" }); err != nil {
			return err
		}
	}
	return nil
}

// fitRecords removes containerd's records of the layers that the split snapshotter does not have, as after containerd's root was
// restored from a backup. containerd would neither use those nor unpack them again.
func (n Node) fitRecords(ctx context.Context, l Layout) error {
	database := l.store().Database
	if !l.Split() || !exists(database) {
		return nil
	}
	all, err := ondisk.Snapshots(database)
	if err != nil {
		return err
	}
	has := func(name string) bool { return all[name].ID != "" }
	lost := 0
	err = metadb.View(l.movedMainDatabase(), func(db metadb.DB) error {
		lost = len(slices.DeleteFunc(db.SnapshotKeys(ctdconfig.Snapshotter), has))
		return nil
	})
	if err != nil || lost == 0 {
		return err
	}
	fmt.Fprintf(n.Out, "forgetting containerd's records of %d snapshots that the split snapshotter does not have\n", lost)
	if err := n.stopSnapshotter(ctx, l); err != nil {
		return err
	}
	if err := split.Unpin(ctx, l.store()); err != nil { // such a root has the ID of another containerd too
		return err
	}
	return metadb.Update(l.movedMainDatabase(), func(db metadb.DB) error { return db.KeepSnapshots(ctdconfig.Snapshotter, has) })
}
