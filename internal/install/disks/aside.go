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

// Containers outside Kubernetes have their files in overlayfs on the node's own disk, and their records in containerd's database
// on the image disk. Without those records containerd would delete the files, so they are set aside until that disk is back.

// asideMark is in the name of a folder that was set aside.
const asideMark = ".cleave-aside-"

// ownLayers is the folder of overlayfs that stays on the node's own disk.
func (l Layout) ownLayers() string {
	folder := filepath.Join(l.Root, overlayFolder)
	if l.Split() {
		return folder
	}
	return part{target: folder}.old()
}

// Aside lists the folders that were set aside.
func (l Layout) Aside() []string {
	found, _ := filepath.Glob(filepath.Join(l.Root, overlayFolder+asideMark+"*")) //nolint:errcheck // then there are none
	return found
}

// irreplaceable returns the keys of the snapshots in a folder of overlayfs that can't be made again: all but those of pods and the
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

// discardLayers deletes a folder of overlayfs, or sets it aside if it may have something that can't be made again.
func (n Node) discardLayers(ctx context.Context, l Layout, folder string) error {
	keys, unknown := l.irreplaceable(folder)
	if unknown == nil && len(keys) == 0 {
		return discard(ctx, folder)
	}
	aside := filepath.Join(l.Root, overlayFolder+asideMark+time.Now().UTC().Format("20060102T150405.000"))
	if err := errors.Join(os.Rename(folder, aside), statefile.SyncDir(l.Root)); err != nil {
		return fmt.Errorf("set the files of containers outside Kubernetes aside: %w", err)
	}
	fmt.Fprintln(n.Out, "the files of containers outside Kubernetes are set aside in", aside, "until the disk with their records is back")
	return nil
}

// matchOwnLayers gives the node the folder of overlayfs that belongs to the database on its present image disk. It goes by what
// the databases have, so it can be repeated after an interruption.
func (n Node) matchOwnLayers(ctx context.Context, l Layout) error {
	var recorded []string
	err := metadb.View(l.movedMainDatabase(), func(db metadb.DB) error {
		recorded = db.SnapshotKeys(overlay)
		return nil
	})
	if err != nil {
		return err
	}
	belongs := func(folder string) bool {
		keys, err := l.irreplaceable(folder)
		return err == nil && len(keys) > 0 && !slices.ContainsFunc(keys, func(key string) bool { return !slices.Contains(recorded, key) })
	}
	folder, aside := l.ownLayers(), l.Aside()
	if belongs(folder) {
		return nil
	}
	keys, unknown := l.irreplaceable(folder)
	back := slices.IndexFunc(aside, belongs)
	// With no record left, containerd would not look at a snapshotter that it never uses, and so never free it.
	if len(keys) > 0 || unknown != nil || back >= 0 || len(recorded) == 0 {
		if err := n.discardLayers(ctx, l, folder); err != nil {
			return err
		}
	}
	if back < 0 {
		return nil
	}
	fmt.Fprintln(n.Out, "the files of containers outside Kubernetes are back from", aside[back])
	return errors.Join(os.Rename(aside[back], folder), statefile.SyncDir(l.Root))
}
