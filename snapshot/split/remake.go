package split

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"time"

	"github.com/containerd/containerd/api/types"
	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/containerd/v2/core/snapshots/storage"
	"github.com/containerd/errdefs"
	bolt "go.etcd.io/bbolt"
	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/snapshot/split/fault"
	"github.com/cleave-cri/cleave/snapshot/split/fence"
)

// Unpack unpacks the compressed layer of a chain ID into mounts, as containerd did when
// the image was pulled. The error is errdefs.ErrNotFound if containerd no longer has it.
type Unpack func(ctx context.Context, namespace, chainID string, mounts []*types.Mount) error

// Remake unpacks the layers again that a power cut may have damaged. Their IDs, children
// and containers stay. An error says that some are still doubtful, so that it has to be
// called again. A layer whose compressed one is gone is dropped, so that it is pulled again.
// If it has to stay it is used as it is, like every layer of another snapshotter.
func (s *Snapshotter) Remake(ctx context.Context, unpack Unpack, drop PlanDrop) error {
	err := s.remakeAll(ctx, unpack, drop)
	s.unsynced.mu.Lock()
	defer s.unsynced.mu.Unlock()
	switch {
	case err != nil:
		err = fmt.Errorf("unpack layers again: %w", err)
		s.unsynced.reason = err.Error()
	case s.unsynced.kept == 0:
		s.unsynced.reason = ""
	}
	return err
}

func (s *Snapshotter) remakeAll(ctx context.Context, unpack Unpack, drop PlanDrop) error {
	todo, err := s.doubtful(ctx)
	if err != nil || len(todo) == 0 {
		return err
	}
	// The old folders are deleted.
	if err := errors.Join(s.mayDelete(), s.gate.Quick()); err != nil {
		return err
	}
	var failed []error
	for _, l := range todo {
		if !s.unsynced.doubts(l.id) {
			continue // dropped with its parent
		}
		began := time.Now()
		err := s.remake(ctx, l, unpack)
		switch {
		case err == nil:
			s.log.Info("a layer was unpacked again after a power cut", zap.String("id", l.id), zap.String("layer", l.name), zap.Duration("took", time.Since(began)))
		case ctx.Err() != nil:
			return err
		case errdefs.IsNotFound(err):
			failed = append(failed, s.drop(ctx, l, err, drop))
		default:
			failed = append(failed, fmt.Errorf("layer %s: %w", l.name, err))
		}
	}
	return errors.Join(failed...)
}

// keepOverdue uses doubtful layers as they are after containers were refused too long.
func (s *Snapshotter) keepOverdue(ctx context.Context) {
	s.unsynced.mu.Lock()
	refused, reason := s.unsynced.refused, s.unsynced.reason
	s.unsynced.mu.Unlock()
	if refused.IsZero() || time.Since(refused) < doubtLimit || !s.unsynced.dropping.TryLock() {
		return
	}
	defer s.unsynced.dropping.Unlock()
	todo, err := s.doubtful(ctx)
	for _, l := range todo {
		err = errors.Join(err, s.keep(ctx, l, fmt.Errorf("containers were refused for %s: %s", doubtLimit, cmp.Or(reason, "containerd was not there"))))
	}
	if err != nil {
		s.log.Warn("doubtful layers can't be used yet", zap.Error(err))
	}
}

// keep trusts a layer that can't be unpacked again.
func (s *Snapshotter) keep(ctx context.Context, l doubtfulLayer, why error) error {
	s.log.Warn("a layer that may have lost files in a power cut is used as it is; if its containers fail, remove them and their image, so that it is pulled again",
		zap.String("id", l.id), zap.String("layer", l.name), zap.Error(why))
	return s.settle(ctx, l, func() error { return nil }, func(u *unsynced) {
		u.kept++
		u.reason = why.Error()
	})
}

// doubtfulLayer is a layer to unpack again.
type doubtfulLayer struct {
	id, name string
	// parents are the IDs of the layers below, nearest first.
	parents []string
}

// doubtful lists the doubtful layers, parents first.
func (s *Snapshotter) doubtful(ctx context.Context) (todo []doubtfulLayer, err error) {
	s.unsynced.mu.Lock()
	var ids []string
	for id := range s.unsynced.doubtful {
		ids = append(ids, id)
	}
	s.unsynced.mu.Unlock()
	if len(ids) == 0 {
		return nil, nil
	}
	err = s.db.read(ctx, func(ctx context.Context, _ *bolt.Bucket) error {
		keys, err := storage.IDMap(ctx)
		if err != nil {
			return ignoringEmpty(err)
		}
		for _, id := range ids {
			l := doubtfulLayer{id: id, name: keys[id]}
			for key := l.name; key != ""; {
				parent, info, _, err := storage.GetInfo(ctx, key)
				if errdefs.IsNotFound(err) {
					break // removed meanwhile
				}
				if err != nil {
					return err
				}
				if key != l.name {
					l.parents = append(l.parents, parent)
				}
				key = info.Parent
			}
			if l.name != "" {
				todo = append(todo, l)
			}
		}
		return nil
	})
	slices.SortFunc(todo, func(a, b doubtfulLayer) int {
		return cmp.Or(cmp.Compare(len(a.parents), len(b.parents)), cmp.Compare(a.id, b.id))
	})
	return todo, err
}

// remake unpacks a layer into a temporary folder and exchanges it with the layer's, which
// is then deleted. A crash or a power cut in between leaves the layer doubtful.
func (s *Snapshotter) remake(ctx context.Context, l doubtfulLayer, unpack Unpack) error {
	root, err := s.gate.Root(fence.Image)
	if err != nil {
		return err
	}
	temporary, err := s.makeTemporary(root, snapshots.KindActive)
	defer s.dropTemporary(root, temporary)
	if err != nil {
		return err
	}
	var to layers
	if err := s.db.read(ctx, func(ctx context.Context, b *bolt.Bucket) error {
		if to, err = s.layersOf(ctx, b, l.name, storage.Snapshot{ID: l.id, Kind: snapshots.KindActive, ParentIDs: l.parents}); err != nil {
			return err
		}
		return s.own(b, root, temporary, l.parents, to.ids)
	}); err != nil {
		return err
	}
	folder := filepath.Join(s.opts.ImageRoot, temporary)
	to.upper, to.work = filepath.Join(folder, upperName), filepath.Join(folder, workName)
	namespace, chainID := splitKey(l.name)
	if err := unpack(ctx, namespace, chainID, mount.ToProto(to.mounts())); err != nil {
		return err
	}
	s.opts.faults(fault.RemakeUnpacked)
	inPlace := false
	return s.settle(ctx, l, func() error {
		if inPlace {
			return nil // the database's disk was full at the first attempt
		}
		err := root.Exchange(temporary, idDir(l.id))
		if errors.Is(err, fs.ErrNotExist) { // the old folder itself was lost
			err = root.Rename(temporary, idDir(l.id))
		}
		if err != nil {
			return err
		}
		inPlace = true
		return root.Chmod(idDir(l.id), recordedMode)
	}, func(u *unsynced) { u.remade++ })
}

// settle ends the doubt about a layer: it replaces the layer's folder, and notes it like one
// that was committed just now. A layer that is not doubtful any more may be in use, or
// removed, and stays as it is.
func (s *Snapshotter) settle(ctx context.Context, l doubtfulLayer, replace func() error, count func(*unsynced)) error {
	u := s.unsynced
	settled := false
	return s.db.run(ctx, write{before: fault.RemakeOpen, do: func(_ context.Context, b *bolt.Bucket) error {
		if settled = !u.doubts(l.id); settled {
			return nil
		}
		rec, err := mustRecord(b, l.id)
		if err != nil {
			return err
		}
		if err := replace(); err != nil {
			return err
		}
		rec.Figure = nil
		return errors.Join(putRecord(b, l.id, rec), putUnsynced(b, l.id, u.boot))
	}, then: func() {
		if settled {
			return
		}
		s.meter.forget(l.id)
		s.filler.add(l.id)
		u.add(l.id)
		u.mu.Lock()
		defer u.mu.Unlock()
		count(u)
	}})
}
