package split

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/containerd/v2/core/snapshots/storage"
	bolt "go.etcd.io/bbolt"

	"github.com/cleave-cri/cleave/snapshot/split/fence"
)

// Layer is an image layer that another snapshotter has unpacked for overlayfs.
type Layer struct {
	// Name is its key, Parent that of the layer below, which is imported before it or is there already.
	Name, Parent string
	// Files is a copy of its files, in the mount of the image root. Import moves it.
	Files string
}

// Import adds layers, all or none. An interruption leaves active snapshots, which containerd collects as garbage.
func Import(ctx context.Context, opts Options, layers []Layer) error {
	if len(layers) == 0 {
		return nil
	}
	if err := withStore(opts, func(s store) error { return s.importLayers(ctx, layers) }); err != nil {
		return fmt.Errorf("import layers into the snapshotter: %w", err)
	}
	return nil
}

func (s store) importLayers(ctx context.Context, layers []Layer) error {
	if s.db == nil {
		return ErrNotInitialised
	}
	suffix, ids := " import-"+rand.Text(), make([]string, len(layers))
	err := s.db.run(ctx, write{adds: true, do: func(ctx context.Context, b *bolt.Bucket) error {
		for i, l := range layers {
			snap, err := storage.CreateSnapshot(ctx, snapshots.KindActive, l.Name+suffix, "")
			if err != nil {
				return err
			}
			ids[i] = snap.ID
			if err := errors.Join(putRecord(b, snap.ID, record{Root: fence.Image}), putHighest(b, snap.ID)); err != nil {
				return err
			}
		}
		return nil
	}})
	if err != nil {
		return err
	}
	root := s.roots[fence.Image]
	for i, l := range layers {
		// A crash of the snapshotter may have left an unused folder with the first ID.
		upper := filepath.Join(idDir(ids[i]), upperName)
		if err := root.RemoveDir(upper); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if err := errors.Join(root.Ensure(idDir(ids[i]), recordedMode), os.Rename(l.Files, filepath.Join(root.Path(), upper))); err != nil {
			return err
		}
	}
	if err := root.SyncFilesystem(); err != nil {
		return err
	}
	return s.db.run(ctx, write{adds: true, do: func(ctx context.Context, _ *bolt.Bucket) error {
		for _, l := range layers {
			if _, err := storage.CommitActive(ctx, l.Name+suffix, l.Name, snapshots.Usage{}, snapshots.WithParent(l.Parent)); err != nil {
				return fmt.Errorf("layer %s: %w", l.Name, err)
			}
		}
		return nil
	}})
}
