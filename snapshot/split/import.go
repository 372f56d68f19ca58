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
	"github.com/cleave-cri/cleave/snapshot/split/rootdir"
)

// Layer is an image layer that another snapshotter has unpacked for overlayfs.
type Layer struct {
	// Name is its key, Parent that of the layer below, which is imported before it or is there already.
	Name, Parent string
	// Files is a copy of its files, in the mount of the image root. Import moves it.
	Files string
	// Bytes and Inodes are its usage, which only overlayfs records.
	Bytes, Inodes int64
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

// ImportToOverlay is [Import] for the root of containerd's own snapshotter, while containerd is stopped.
func ImportToOverlay(ctx context.Context, path string, layers []Layer) (err error) {
	root, err := rootdir.Open(path)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, root.Close()) }()
	db, err := storage.NewMetaStore(filepath.Join(path, "metadata.db"))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	each := func(do func(context.Context, Layer) error) error {
		return db.WithTransaction(ctx, true, func(ctx context.Context) error {
			for _, l := range layers {
				if err := do(ctx, l); err != nil {
					return fmt.Errorf("import layer %s into %s: %w", l.Name, path, err)
				}
			}
			return root.SyncFilesystem()
		})
	}
	suffix, ids := " import-"+rand.Text(), map[string]string{}
	if err := each(func(ctx context.Context, l Layer) error {
		snap, err := storage.CreateSnapshot(ctx, snapshots.KindActive, l.Name+suffix, "")
		ids[l.Name] = snap.ID
		return err
	}); err != nil {
		return err
	}
	return each(func(ctx context.Context, l Layer) error {
		folder := filepath.Join(snapshotsDir, ids[l.Name])
		_, err := storage.CommitActive(ctx, l.Name+suffix, l.Name, snapshots.Usage{Size: l.Bytes, Inodes: l.Inodes}, snapshots.WithParent(l.Parent))
		return errors.Join(err, root.Ensure(snapshotsDir, 0o700), root.Ensure(folder, 0o700), os.Rename(l.Files, filepath.Join(path, folder, "fs")))
	})
}
