package disks

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/internal/install/disks/metadb"
	"github.com/cleave-cri/cleave/internal/lib/statefile"
	"github.com/cleave-cri/cleave/snapshot/ondisk"
)

// Containers outside Kubernetes have their files with a snapshotter on the node's own disk, and their records in containerd's
// database on the image disk. Without those records containerd would delete the files, so they are set aside until that disk is back.

// asideMark is in the name of a folder that was set aside.
const asideMark = ".cleave-aside-"

// snapshotterPrefix begins the name of each snapshotter's folder in containerd's root.
const snapshotterPrefix = "io.containerd.snapshotter.v1."

// ownLayers is the folder of a snapshotter that stays on the node's own disk.
func (l Layout) ownLayers(snapshotter string) string {
	folder := filepath.Join(l.Root, snapshotterPrefix+snapshotter)
	if snapshotter == overlay && !l.Split() {
		return part{target: folder}.old()
	}
	return folder
}

// Aside lists the folders that were set aside.
func (l Layout) Aside() []string { return l.asideOf("*") }

func (l Layout) asideOf(snapshotter string) []string {
	found, _ := filepath.Glob(filepath.Join(l.Root, snapshotterPrefix+snapshotter+asideMark+"*")) //nolint:errcheck // then there are none
	return found
}

// ownSnapshotters names those that have a folder in containerd's root, or one that was set aside.
func (l Layout) ownSnapshotters() ([]string, error) {
	inside, err := entries(l.Root)
	names := []string{overlay}
	for folder := range inside {
		if rest, found := strings.CutPrefix(folder, snapshotterPrefix); found {
			name, _, _ := strings.Cut(rest, ".")
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names), err
}

// irreplaceable returns the keys of the snapshots in a snapshotter's folder that can't be made again: all but those of pods and the
// layers of images.
func (l Layout) irreplaceable(folder string) (keys []string, _ error) {
	all, err := ondisk.Snapshots(filepath.Join(folder, "metadata.db"))
	for key, s := range all {
		ofPods, ofImage := strings.HasPrefix(key, l.Namespace+"/"), s.Committed && layerKey.MatchString(key)
		if !ofPods && !ofImage && exists(filepath.Join(folder, "snapshots", s.ID)) {
			keys = append(keys, key)
		}
	}
	return keys, err
}

// discardLayers deletes a snapshotter's folder, or sets it aside if it may have something that can't be made again.
func (n Node) discardLayers(ctx context.Context, l Layout, snapshotter, folder string) error {
	keys, unknown := l.irreplaceable(folder)
	if unknown == nil && len(keys) == 0 {
		return discard(ctx, folder)
	}
	aside := filepath.Join(l.Root, snapshotterPrefix+snapshotter+asideMark+time.Now().UTC().Format("20060102T150405.000"))
	if err := errors.Join(os.Rename(folder, aside), statefile.SyncDir(l.Root)); err != nil {
		return fmt.Errorf("set the files of containers outside Kubernetes aside: %w. Mount the disk with their records, or move those files away", err)
	}
	fmt.Fprintln(n.Out, "the files of containers outside Kubernetes are set aside in", aside, "until the disk with their records is back")
	return nil
}

// matchOwnLayers gives each snapshotter the folder that belongs to the database on the node's present image disk. It goes by what
// the databases have, so it can be repeated after an interruption.
func (n Node) matchOwnLayers(ctx context.Context, l Layout) error {
	snapshotters, err := l.ownSnapshotters()
	if err != nil {
		return err
	}
	recorded := map[string][]string{}
	err = metadb.View(l.movedMainDatabase(), func(db metadb.DB) error {
		for _, name := range snapshotters {
			recorded[name] = db.SnapshotKeys(name)
		}
		return nil
	})
	if err != nil {
		return err
	}
	for _, name := range snapshotters {
		if err := n.matchLayersOf(ctx, l, name, recorded[name]); err != nil {
			return err
		}
	}
	return nil
}

func (n Node) matchLayersOf(ctx context.Context, l Layout, snapshotter string, recorded []string) error {
	folder := l.ownLayers(snapshotter)
	best := l.bestMatch(append([]string{folder}, l.asideOf(snapshotter)...), recorded)
	if best == folder {
		return nil
	}
	keys, unknown := l.irreplaceable(folder)
	// With no record left, containerd would not look at an overlayfs that it never uses, and so never free it.
	abandoned := snapshotter == overlay && (len(recorded) == 0 || unknown != nil)
	if len(keys) > 0 || best != "" || abandoned {
		if err := n.discardLayers(ctx, l, snapshotter, folder); err != nil {
			return err
		}
	}
	if best == "" {
		return nil
	}
	fmt.Fprintln(n.Out, "the files of containers outside Kubernetes are back from", best)
	return errors.Join(os.Rename(best, folder), statefile.SyncDir(l.Root))
}

// bestMatch returns the folder with the most irreplaceable snapshots that are recorded; empty if none has any. A folder may have
// others too, since a record is deleted before its files. Among equals it is the one with the fewest others.
func (l Layout) bestMatch(folders, recorded []string) (best string) {
	mostKnown, fewestOthers := 0, 0
	for _, folder := range folders {
		keys, err := l.irreplaceable(folder)
		if err != nil {
			continue
		}
		all := len(keys)
		others := len(slices.DeleteFunc(keys, func(key string) bool { return slices.Contains(recorded, key) }))
		known := all - others
		if known > mostKnown || known == mostKnown && others < fewestOthers {
			best, mostKnown, fewestOthers = folder, known, others
		}
	}
	return best
}
