package split

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"

	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/containerd/v2/core/snapshots/storage"
	bolt "go.etcd.io/bbolt"

	"github.com/cleave-cri/cleave/snapshot/split/boltfile"
	"github.com/cleave-cri/cleave/snapshot/split/fence"
	"github.com/cleave-cri/cleave/snapshot/split/rootdir"
	"github.com/cleave-cri/cleave/snapshot/split/trash"
)

// The functions in this file and in import.go override the fence. Their caller has to know that the filesystems of both
// roots are mounted, and no snapshotter may run.

// ContainerdFolder is a folder in a root that the snapshotter leaves alone: it has containerd's own files on that disk.
const ContainerdFolder = "containerd"

// InRoot reports whether an entry of a root with this name is the snapshotter's, or [ContainerdFolder].
func InRoot(name string) bool {
	return slices.Contains([]string{ContainerdFolder, fence.MarkerName, snapshotsDir, trash.Dir, emptyName}, name)
}

// store is the database and both roots, locked, while no snapshotter runs.
type store struct {
	opts  Options
	db    *database
	roots map[fence.Role]*rootdir.Root
}

// withStore opens the store for the time of a call. db is nil if there is no database.
func withStore(opts Options, use func(store) error) (err error) {
	s := store{opts: opts.withDefaults(), roots: map[fence.Role]*rootdir.Root{}}
	if err := s.opts.validate(); err != nil {
		return err
	}
	lock, err := boltfile.TakeLock(s.opts.Database)
	if err != nil {
		return err
	}
	defer func() {
		for _, root := range s.roots {
			err = errors.Join(err, root.Close())
		}
		if s.db != nil {
			err = errors.Join(err, s.db.close())
		}
		err = errors.Join(err, lock.Close())
	}()
	for _, role := range fence.Roles() {
		root, err := rootdir.Open(s.opts.root(role))
		if err != nil {
			return err
		}
		s.roots[role] = root
		if err := fence.Lock(role, root); err != nil {
			return err
		}
	}
	if s.db, err = openDatabase(s.opts); err != nil && !errors.Is(err, ErrNotInitialised) {
		return err
	}
	return use(s)
}

// marked reports whether a root has the database's marker.
func (s store) marked(b *bolt.Bucket, role fence.Role) (bool, error) {
	m, err := fence.ReadMarker(s.roots[role])
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return m.Identity == string(b.Get(identityKey)) && m.Role == role, err
}

// folders lists the folders with an ID in a root.
func (s store) folders(role fence.Role) ([]string, error) {
	names, err := s.roots[role].Names(snapshotsDir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return slices.DeleteFunc(names, func(name string) bool { return !idName.MatchString(name) }), err
}

// Accept reports whether the roots have what the database says. If so, it accepts the filesystems that they are on now,
// which differ from the recorded ones after a disk was copied.
func Accept(ctx context.Context, opts Options) (whole bool, _ error) {
	err := withStore(opts, func(s store) error {
		if s.db == nil {
			return nil
		}
		err := s.db.read(ctx, func(ctx context.Context, b *bolt.Bucket) (err error) {
			whole, err = s.whole(ctx, b)
			return err
		})
		if err != nil || !whole {
			return err
		}
		return s.recordFilesystems(ctx)
	})
	if err != nil {
		return false, fmt.Errorf("compare the snapshotter's roots with its database: %w", err)
	}
	return whole, nil
}

// whole tolerates what a crash or a power cut leaves, which the snapshotter repairs itself.
func (s store) whole(ctx context.Context, b *bolt.Bucket) (bool, error) {
	highest, err := getHighest(b)
	if err != nil {
		return false, err
	}
	present := map[Folder]bool{}
	for _, role := range fence.Roles() {
		if ok, err := s.marked(b, role); err != nil || !ok {
			return false, err
		}
		names, err := s.folders(role)
		if err != nil {
			return false, err
		}
		for _, name := range names {
			present[Folder{role, name}] = true
			if !newerThan(highest, name) {
				continue
			}
			if unused, err := neverGiven(s.roots[role], name); err != nil || !unused {
				return false, err // the database is from an older copy of its disk
			}
		}
	}
	all, err := listSnapshots(ctx, b)
	unsynced := getUnsynced(b)
	for _, sn := range all {
		if sn.Kind == snapshots.KindCommitted && !present[sn.folder] && unsynced[sn.folder.Name] == "" {
			return false, err
		}
	}
	return true, err
}

// recordFilesystems writes only if one has changed, since the disk may be full. The recorded boot stays: it tells whether
// a snapshotter has served the layers since a power cut.
func (s store) recordFilesystems(ctx context.Context) error {
	for role, root := range s.roots {
		now, err := fence.Record(root, s.opts.sources)
		if err != nil {
			return err
		}
		var was fence.Recorded
		if err := s.db.read(ctx, func(_ context.Context, b *bolt.Bucket) (err error) { was, err = getRoot(b, role); return err }); err != nil {
			return err
		}
		if now.UUID == was.UUID && (now.UUID != "" || now.Device == was.Device) {
			continue
		}
		now.BootID = was.BootID
		if err := s.db.run(ctx, write{do: func(_ context.Context, b *bolt.Bucket) error {
			return putJSON(b.Bucket(rootsBucket), string(role), now)
		}}); err != nil {
			return err
		}
	}
	return nil
}

// located is a snapshot with its folder.
type located struct {
	snapshots.Info
	folder Folder
}

// listSnapshots returns all snapshots by their keys.
func listSnapshots(ctx context.Context, b *bolt.Bucket) (map[string]located, error) {
	ids, err := idsByKey(ctx)
	if err != nil {
		return nil, ignoringEmpty(err)
	}
	all := map[string]located{}
	return all, ignoringEmpty(storage.WalkInfo(ctx, func(_ context.Context, info snapshots.Info) error {
		rec, err := mustRecord(b, ids[info.Name])
		all[info.Name] = located{info, Folder{rec.Root, ids[info.Name]}}
		return err
	}))
}

// Renew makes the roots and the database fit each other after one of them was lost or has come from another node. Only the
// image layers stay that both have; all other folders go to the trash, and any containerd may connect. No container may be
// running on the roots. After an interruption it has to be repeated.
func Renew(ctx context.Context, opts Options) error {
	err := withStore(opts, func(s store) error {
		kept := map[Folder]bool{}
		if s.db != nil {
			if err := s.db.run(ctx, write{do: func(ctx context.Context, b *bolt.Bucket) (err error) {
				kept, err = s.forgetLost(ctx, b)
				return errors.Join(err, b.Delete(containerdKey))
			}}); err != nil {
				return err
			}
		}
		for _, role := range fence.Roles() {
			if err := s.trashAllBut(role, kept); err != nil {
				return err
			}
		}
		if s.db == nil {
			return s.initialise(ctx)
		}
		return errors.Join(s.mark(ctx), s.recordFilesystems(ctx))
	})
	if err != nil {
		return fmt.Errorf("renew the snapshotter's roots: %w", err)
	}
	return nil
}

// forgetLost removes the records of all but the image layers that are there with all their parents, and returns those.
func (s store) forgetLost(ctx context.Context, b *bolt.Bucket) (map[Folder]bool, error) {
	all, errList := listSnapshots(ctx, b)
	ours, errMarker := s.marked(b, fence.Image)
	present, errFolders := s.folders(fence.Image)
	if err := errors.Join(errList, errMarker, errFolders); err != nil {
		return nil, err
	}
	slices.Sort(present)
	depth := func(key string) (n int) {
		for ; key != ""; key = all[key].Parent {
			n++
		}
		return n
	}
	keys := slices.SortedFunc(maps.Keys(all), func(a, b string) int { return depth(a) - depth(b) })
	kept := map[Folder]bool{}
	for _, key := range keys {
		sn := all[key]
		_, there := slices.BinarySearch(present, sn.folder.Name)
		kept[sn.folder] = ours && there && sn.folder.Root == fence.Image && sn.Kind == snapshots.KindCommitted && (sn.Parent == "" || kept[all[sn.Parent].folder])
	}
	for _, key := range slices.Backward(keys) {
		if folder := all[key].folder; !kept[folder] {
			_, _, err := storage.Remove(ctx, key)
			if err := errors.Join(err, deleteRecord(b, folder.Name), deleteUnsynced(b, folder.Name)); err != nil {
				return nil, err
			}
		}
	}
	return kept, nil
}

func (s store) trashAllBut(role fence.Role, kept map[Folder]bool) error {
	root := s.roots[role]
	names, err := s.folders(role)
	if err := errors.Join(err, root.Ensure(snapshotsDir, 0o700), makeFolders(root)); err != nil {
		return err
	}
	for _, name := range names {
		if kept[Folder{role, name}] {
			continue
		}
		if _, err := trash.Move(root, idDir(name), "stray-"+name); err != nil {
			return err
		}
	}
	return root.SyncDir(snapshotsDir)
}

// mark gives the database's marker to the roots that lack it.
func (s store) mark(ctx context.Context) error {
	return s.db.read(ctx, func(_ context.Context, b *bolt.Bucket) error {
		for role, root := range s.roots {
			ok, err := s.marked(b, role)
			if err == nil && !ok {
				err = fence.WriteMarker(root, string(b.Get(identityKey)), role)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}
