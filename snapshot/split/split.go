package split

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/containerd/containerd/v2/core/mount"
	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/containerd/v2/core/snapshots/storage"
	"github.com/containerd/errdefs"
	bolt "go.etcd.io/bbolt"
	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/snapshot/split/boltfile"
	"github.com/cleave-cri/cleave/snapshot/split/fault"
	"github.com/cleave-cri/cleave/snapshot/split/fence"
	"github.com/cleave-cri/cleave/snapshot/split/rootdir"
	"github.com/cleave-cri/cleave/snapshot/split/trash"
)

// Snapshotter serves one pair of roots. Its methods may be called from several goroutines.
// Errors have containerd's classes (errdefs).
type Snapshotter struct {
	opts     Options
	log      *zap.Logger
	lock     *boltfile.Lock
	db       *database
	catalog  *catalog
	gate     *fence.Gate
	identity string
	meter    *meter
	holder   *holder
	projects *projects // nil without project quota
	filler   *filler
	unsynced *unsynced
	bins     map[fence.Role]*trash.Bin
	options  []string // added to the options of an overlay
	// reopened holds a value when the fence has opened and the work that was due then is done.
	reopened chan struct{}
	// stop ends the background work, stopped waits for it.
	stop    context.CancelFunc
	stopped sync.WaitGroup
	closing sync.Once
	closed  error
	// short has the answers of mayBeShort.
	short sync.Map

	mu sync.Mutex
	// making are the temporary folders in use.
	making map[string]bool // guarded by mu
	// made are the IDs of the existing snapshots that this process created: for these the database
	// is certainly not too old.
	made map[string]bool // guarded by mu
	// confirmed: containerd's identity is known and is the right one.
	confirmed bool // guarded by mu
	// refused is why the last identity was not the right one.
	refused   string          // guarded by mu
	alarm     *Alarm          // guarded by mu
	compared  bool            // guarded by mu; alarm is what a comparison since the start has found
	lastSweep *Sweep          // guarded by mu
	allowed   map[Folder]bool // guarded by mu; what a confirmed clean-up may take
}

var (
	_ snapshots.Snapshotter = (*Snapshotter)(nil)
	_ snapshots.Cleaner     = (*Snapshotter)(nil)
)

// usageSuffix is the suffix of the file with figures, after the database's name.
const usageSuffix = ".usage"

// checkPeriod is how often the fence, the ballast and the preallocated space are checked in the
// background.
const checkPeriod = 15 * time.Second

// Open opens a snapshotter that [Init] has created. If a root is not the right one now, Open
// succeeds all the same, with the fence closed; the fence opens by itself when the cause is
// gone; see [Snapshotter.Status].
//
// Errors wrap [ErrNotInitialised], [ErrNewerSchema], [boltfile.ErrDamaged],
// [boltfile.ErrLocked], [fence.ErrBusy] if another snapshotter uses a root, or describe invalid
// options.
func Open(ctx context.Context, opts Options) (_ *Snapshotter, err error) {
	opts = opts.withDefaults()
	if err := opts.validate(); err != nil {
		return nil, err
	}
	exists, err := boltfile.Exists(opts.Database)
	if err != nil {
		return nil, fmt.Errorf("open the snapshotter: %w", err)
	}
	if !exists {
		return nil, fmt.Errorf("open the snapshotter: there is no database %s: %w", opts.Database, ErrNotInitialised)
	}
	s := &Snapshotter{opts: opts, log: opts.Log, making: map[string]bool{}, made: map[string]bool{}, reopened: make(chan struct{}, 1), bins: map[fence.Role]*trash.Bin{}, stop: func() {}}
	defer func() {
		if err != nil {
			err = errors.Join(fmt.Errorf("open the snapshotter: %w", err), s.Close())
		}
	}()
	if s.lock, err = boltfile.TakeLock(opts.Database); err != nil {
		return nil, err
	}
	if s.db, err = openDatabase(opts); err != nil {
		return nil, err
	}
	s.catalog = newCatalog(s.db)
	want := map[fence.Role]fence.Want{}
	if err := s.db.read(ctx, func(_ context.Context, b *bolt.Bucket) error {
		s.identity = string(b.Get(identityKey))
		for _, role := range fence.Roles() {
			recorded, err := getRoot(b, role)
			if err != nil {
				return err
			}
			want[role] = fence.Want{Identity: s.identity, Role: role, MustBeMount: opts.RequireMountpoints, Recorded: recorded}
		}
		return nil
	}); err != nil {
		return nil, err
	}
	if err := s.openUnsynced(ctx); err != nil {
		return nil, err
	}
	if s.gate, err = fence.NewGate(opts.roots(), want, opts.sources, opts.Log, prepared); err != nil {
		return nil, err
	}
	// Any other reason is logged by the gate, and may be temporary.
	if err := s.gate.Verify(); errors.Is(err, fence.ErrBusy) {
		return nil, err
	}
	s.options, s.projects = mountOptions(opts.MountOptions), newProjects(opts)
	held := held{list: s.holdings, space: s.spaceOf, short: s.mayBeShort, measure: s.measureAt, stateFile: opts.Database + usageSuffix, maxAge: opts.UsageMaxAge}
	if s.holder, err = newHolder(held, opts.Log); err != nil {
		return nil, err
	}
	s.start(ctx)
	return s, nil
}

// prepared checks whether a root has the folders it needs and supports layers.
func prepared(role fence.Role, root *rootdir.Root) error {
	if _, err := root.Stat(snapshotsDir); err != nil {
		return fmt.Errorf("the %s root is incomplete: %w", role, err) // its remedy depends on the error number
	}
	if err := makeFolders(root); err != nil {
		return err
	}
	return fence.Suits(root)
}

// start starts the background work.
func (s *Snapshotter) start(ctx context.Context) {
	ctx, s.stop = context.WithCancel(context.WithoutCancel(ctx))
	s.meter = newMeter(s.measure)
	s.filler = newFiller()
	for _, role := range fence.Roles() {
		bin := trash.NewBin(func() (*rootdir.Root, error) {
			if err := s.gate.Quick(); err != nil {
				return nil, err
			}
			return s.gate.Root(role)
		}, max(s.opts.DeletionRate, 0), s.log, s.opts.faults)
		s.bins[role] = bin
		s.stopped.Go(func() { bin.Run(ctx) })
		for range measuringAtOnce {
			s.stopped.Go(func() { s.meter.run(ctx, role) })
		}
	}
	select {
	case <-s.gate.Opened():
		s.opened(ctx)
	default:
	}
	s.stopped.Go(func() { s.holder.run(ctx) })
	s.stopped.Go(func() { s.fill(ctx) })
	s.stopped.Go(func() { s.syncLayers(ctx) })
	s.stopped.Go(func() { s.watch(ctx) })
	s.stopped.Go(func() { s.retireProjects(ctx) })
}

// opened does the work that is due when the fence opens: it records the present place of the
// roots, and removes what a crash has left. A failure is not an error.
func (s *Snapshotter) opened(ctx context.Context) {
	if err := s.recordRoots(ctx); err != nil {
		s.log.Warn("the place of the roots is not noted", zap.Error(err))
	}
	if err := s.markRecorded(ctx); err != nil {
		s.log.Warn("folders of snapshots may still look like unused ones", zap.Error(err))
	}
	if err := s.sweep(ctx); err != nil {
		s.log.Error("the sweep at the start is incomplete", zap.Error(err))
	}
	for _, bin := range s.bins {
		bin.Wake()
	}
	s.holder.index.Moved()
	s.tidyProjects(ctx)
	s.tellReopened()
}

func (s *Snapshotter) tellReopened() {
	select {
	case s.reopened <- struct{}{}:
	default:
	}
}

// Reopened receives a value after the fence has opened, also at the start, and after the alarm
// about an older database has ended. Earlier removals by containerd have failed, and containerd
// forgets these (CTD-63), so it has to be poked (CTD-64).
func (s *Snapshotter) Reopened() <-chan struct{} { return s.reopened }

// watch does the periodic work.
func (s *Snapshotter) watch(ctx context.Context) {
	ticker := time.NewTicker(checkPeriod)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.gate.Opened():
			s.opened(ctx)
			continue
		case <-ticker.C:
		}
		// While the fence is closed this verifies the roots, and opens it if possible.
		if err := s.gate.Quick(); err != nil {
			continue // the gate has logged it
		}
		s.db.maintain()
		s.unsynced.poke()
		s.keepOverdue(ctx)
		s.tidyProjects(ctx)
	}
}

// recordRoots records the boot and the device number with which the roots were last seen.
func (s *Snapshotter) recordRoots(ctx context.Context) error {
	changed := map[fence.Role]fence.Recorded{}
	if err := s.db.read(ctx, func(_ context.Context, b *bolt.Bucket) error {
		for _, role := range fence.Roles() {
			old, err := getRoot(b, role)
			if err != nil {
				return err
			}
			if now := s.gate.Recorded(role); now != old {
				changed[role] = now
			}
		}
		return nil
	}); err != nil || len(changed) == 0 {
		return err
	}
	return s.db.run(ctx, write{do: func(_ context.Context, b *bolt.Bucket) error {
		for role, r := range changed {
			if err := putJSON(b.Bucket(rootsBucket), string(role), r); err != nil {
				return err
			}
		}
		return nil
	}})
}

// Close ends the background work and closes everything. A second call does nothing.
func (s *Snapshotter) Close() error {
	s.closing.Do(func() {
		s.stop()
		s.stopped.Wait()
		var errs []error
		if s.db != nil {
			errs = append(errs, s.db.close())
		}
		if s.gate != nil {
			errs = append(errs, s.gate.Close())
		}
		if s.lock != nil {
			errs = append(errs, s.lock.Close())
		}
		s.closed = errors.Join(errs...)
	})
	return s.closed
}

// WaitIdle waits until the trash of both roots is empty, except for what can't be deleted, and
// every committed layer is measured, if that is possible.
func (s *Snapshotter) WaitIdle(ctx context.Context) error {
	for _, role := range fence.Roles() {
		if err := s.bins[role].WaitIdle(ctx); err != nil {
			return fmt.Errorf("wait for the trash of the %s root: %w", role, err)
		}
	}
	if err := s.filler.waitIdle(ctx); err != nil {
		return fmt.Errorf("wait for the measuring of layers: %w", err)
	}
	return nil
}

// wrote is called after each attempt to create, change or remove snapshots.
func (s *Snapshotter) wrote(keys ...string) {
	s.catalog.invalidate(keys...)
	s.holder.poke()
}

// Stat returns information about a snapshot.
func (s *Snapshotter) Stat(ctx context.Context, key string) (info snapshots.Info, err error) {
	if e, err := s.catalog.get(ctx, key); err == nil && !e.unlabelled {
		e.info.Labels = maps.Clone(e.info.Labels)
		return e.info, nil
	}
	err = s.db.read(ctx, func(ctx context.Context, _ *bolt.Bucket) error {
		_, info, _, err = storage.GetInfo(ctx, key)
		return err
	})
	return info, err
}

// Update replaces labels of a snapshot.
func (s *Snapshotter) Update(ctx context.Context, info snapshots.Info, fieldpaths ...string) (updated snapshots.Info, err error) {
	if err := s.gate.Quick(); err != nil {
		return snapshots.Info{}, err
	}
	err = s.db.run(ctx, write{do: func(ctx context.Context, _ *bolt.Bucket) error {
		updated, err = storage.UpdateInfo(ctx, info, fieldpaths...)
		return err
	}})
	s.wrote(info.Name)
	return updated, err
}

// Walk calls visit with each snapshot that a filter matches. No transaction is open meanwhile:
// a slow visitor blocks no other caller.
func (s *Snapshotter) Walk(ctx context.Context, visit snapshots.WalkFunc, filters ...string) error {
	var infos []snapshots.Info
	err := s.db.read(ctx, func(ctx context.Context, _ *bolt.Bucket) error {
		return ignoringEmpty(storage.WalkInfo(ctx, func(_ context.Context, info snapshots.Info) error {
			infos = append(infos, info)
			return nil
		}, filters...))
	})
	if err != nil {
		return err
	}
	for _, info := range infos {
		if err := visit(ctx, info); err != nil {
			return err
		}
	}
	return nil
}

// ignoringEmpty: storage returns "not found" for all lists until the first snapshot is created.
func ignoringEmpty(err error) error {
	if errdefs.IsNotFound(err) {
		return nil
	}
	return err
}

// Mounts returns the mounts of an active snapshot or a view.
func (s *Snapshotter) Mounts(ctx context.Context, key string) ([]mount.Mount, error) {
	var l layers
	err := s.db.read(ctx, func(ctx context.Context, b *bolt.Bucket) error {
		snap, err := storage.GetSnapshot(ctx, key)
		if err != nil {
			return err
		}
		l, err = s.layersOf(ctx, b, key, snap)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("mounts of snapshot %q: %w", key, err)
	}
	return l.mounts(), nil
}

// Remove removes a snapshot, and frees its space soon after. While the database is older than
// the folders it is a failed precondition, which containerd's garbage collection ignores.
func (s *Snapshotter) Remove(ctx context.Context, key string) error {
	if err := s.mayDelete(); err != nil {
		return fmt.Errorf("remove snapshot %q: %w", key, err)
	}
	if err := s.gate.Quick(); err != nil {
		return fmt.Errorf("remove snapshot %q: %w", key, err)
	}
	if err := s.compare(ctx); err != nil {
		return fmt.Errorf("remove snapshot %q: %w", key, err)
	}
	var (
		id    string
		rec   record
		moved bool
	)
	err := s.db.run(ctx, write{before: fault.RemoveOpen, do: func(ctx context.Context, b *bolt.Bucket) error {
		var err error
		if id, _, err = storage.Remove(ctx, key); err != nil {
			return err
		}
		// During this transaction no clean-up can change the answer.
		if err := s.notOlder(id); err != nil {
			return err
		}
		if rec, err = mustRecord(b, id); err != nil {
			return err
		}
		return errors.Join(deleteRecord(b, id), deleteUnsynced(b, id))
	}, then: func() {
		s.unsynced.forget(id)
		s.opts.faults(fault.RemoveCommitted)
		moved = s.discard(id, rec.Root)
		s.opts.faults(fault.RemoveTrashed)
	}})
	s.wrote(key)
	if err != nil {
		return fmt.Errorf("remove snapshot %q: %w", shortKey(key), err)
	}
	s.forgetMade(id)
	s.meter.forget(id)
	s.projects.removed(id)
	s.filler.done(id)
	s.bins[rec.Root].Wake()
	if !moved {
		s.noteLeaving(ctx, Folder{Root: rec.Root, Name: id})
	}
	return nil
}

// discard moves the folder of a removed snapshot to the trash. If it can't, the folder is a
// stray, which the next clean-up removes.
func (s *Snapshotter) discard(id string, role fence.Role) (moved bool) {
	root, err := s.gate.Root(role)
	if err == nil {
		_, err = trash.Move(root, idDir(id), id)
	}
	if err != nil {
		s.log.Warn("the folder of a removed snapshot stays for the next clean-up", zap.String("id", id), zap.Error(err))
	}
	return err == nil
}

// noteLeaving records that a folder belongs to a removed snapshot, so that many of them, as
// after removals on a filesystem that was read-only, raise no alarm. Without the record the
// folder is a stray like any other.
func (s *Snapshotter) noteLeaving(ctx context.Context, f Folder) {
	err := s.db.run(ctx, write{do: func(_ context.Context, b *bolt.Bucket) error { return putLeaving(b, f) }})
	if err != nil {
		s.log.Warn("the folder of a removed snapshot counts as an unknown one in the next clean-up", zap.String("id", f.Name), zap.Error(err))
	}
}

// ConfirmContainerd gets the identity of the containerd that is the client: any text that stays
// the same over its restarts and differs between two. The first one ever is pinned; another one
// later is refused, since a containerd removes every snapshot that it does not know (CTD-32).
// Until the client is confirmed, removals and clean-ups are refused with
// errdefs.ErrUnavailable.
func (s *Snapshotter) ConfirmContainerd(ctx context.Context, id string) error {
	if id == "" {
		return classed(errdefs.ErrInvalidArgument, "confirm containerd: its identity is empty")
	}
	pinned, err := s.pin(ctx, id)
	if err != nil {
		s.LoseContainerd()
		return fmt.Errorf("confirm containerd: %w", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if pinned != id {
		s.confirmed = false
		s.refused = fmt.Sprintf("this is containerd %s, the snapshots belong to %s: connect that one, or run `cleave snapshotter unpin` if it is gone for good", id, pinned)
		return classed(errdefs.ErrFailedPrecondition, "confirm containerd: %s", s.refused)
	}
	s.confirmed, s.refused = true, ""
	return nil
}

// LoseContainerd says that the connection to containerd was lost, so that it has to be confirmed
// again.
func (s *Snapshotter) LoseContainerd() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.confirmed, s.refused = false, ""
}

// pin returns the pinned identity, and pins id if there is none yet.
func (s *Snapshotter) pin(ctx context.Context, id string) (pinned string, err error) {
	err = s.db.read(ctx, func(_ context.Context, b *bolt.Bucket) error {
		pinned = string(b.Get(containerdKey))
		return nil
	})
	if err != nil || pinned != "" {
		return pinned, err
	}
	if err := s.gate.Quick(); err != nil {
		return "", err
	}
	err = s.db.run(ctx, write{do: func(_ context.Context, b *bolt.Bucket) error {
		if pinned = string(b.Get(containerdKey)); pinned != "" {
			return nil // another call was faster
		}
		pinned = id
		return b.Put(containerdKey, []byte(id))
	}})
	return pinned, err
}

// mayDelete says why nothing may be removed now because of containerd's identity.
func (s *Snapshotter) mayDelete() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.confirmed || s.opts.AnyContainerd:
		return nil
	case s.refused != "":
		return classed(errdefs.ErrUnavailable, "nothing is deleted: %s", s.refused)
	default:
		return classed(errdefs.ErrUnavailable, "nothing is deleted until containerd has been recognised; wait, or look at `cleave snapshotter status`")
	}
}
