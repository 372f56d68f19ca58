package split

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/containerd/errdefs"
	bolt "go.etcd.io/bbolt"
	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/snapshot/split/fault"
	"github.com/cleave-cri/cleave/snapshot/split/fence"
)

// The database is synced at each commit, the files of a layer are not: after a power
// cut the layer is on record and its files may be empty. So a layer is noted as
// unsynced, with the present boot, in the transaction that commits it, until its
// filesystem was synced once. An unsynced layer of an earlier boot is doubtful: it is
// in no mount until it was unpacked again (see [Snapshotter.Remake]).

const (
	// syncAfter is how long no layer has been committed when the image filesystem is
	// synced: one sync is then enough for a whole pull, and comes after it.
	syncAfter = 2 * time.Second
	// syncAtLatest is when it is synced during a long pull.
	syncAtLatest = 30 * time.Second
	// lastSyncLimit bounds the sync at the end of the process. Without it, layers would
	// be doubtful after an orderly shutdown, too.
	lastSyncLimit = 3 * time.Second
	// doubtLimit is how long containers may be refused because of doubtful layers. After
	// that these are used as they are, whatever prevents their being unpacked again.
	doubtLimit = 5 * time.Minute
)

// unsynced knows the layers that may be incomplete after a power cut, or are after one.
type unsynced struct {
	// boot is the ID of this boot.
	boot string
	wake chan struct{}
	// dropping keeps layers doubtful, and so out of use, while containerd removes one.
	dropping sync.Mutex

	mu sync.Mutex
	// layers were committed in this boot and are not known to be on disk, by ID.
	layers map[string]bool // guarded by mu
	// doubtful are from an earlier boot, by ID.
	doubtful map[string]bool // guarded by mu
	// refused is when they were first in the way of a container, zero: they were not yet.
	refused time.Time // guarded by mu
	// remade, dropped and kept count since the start; reason is why the last attempt failed.
	remade, dropped, kept int    // guarded by mu
	reason                string // guarded by mu
}

// PowerCutStatus is about layers that were not known to be on disk when the machine
// went down.
type PowerCutStatus struct {
	// Doubtful layers are not used until they are unpacked again.
	Doubtful int `json:"doubtful"`
	// Remade counts the layers that were unpacked again since the start of the process.
	Remade int `json:"remade"`
	// Dropped counts those that were removed with the layers above them, to be pulled again.
	Dropped int `json:"dropped"`
	// Kept counts those for which neither was possible, and that are used as they are.
	Kept int `json:"kept"`
	// Reason is why a layer could not be unpacked again.
	Reason string `json:"reason,omitempty"`
}

// openUnsynced reads the layers that are on record as unsynced.
func (s *Snapshotter) openUnsynced(ctx context.Context) error {
	boot, err := s.opts.sources.ReadBootID()
	if err != nil {
		return fmt.Errorf("read the ID of this boot: %w", err)
	}
	u := &unsynced{boot: boot, wake: make(chan struct{}, 1), layers: map[string]bool{}, doubtful: map[string]bool{}}
	s.unsynced = u
	inUse := false
	if err := s.db.read(ctx, func(_ context.Context, b *bolt.Bucket) error {
		for id, since := range getUnsynced(b) {
			_, found, err := getRecord(b, id)
			switch {
			case err != nil:
				return err
			case !found: // removed by an older version, which does not know the note
			case since == boot:
				u.layers[id] = true
			default:
				u.doubtful[id] = true
			}
		}
		inUse, err = servedByOlder(b, boot)
		return err
	}); err != nil {
		return err
	}
	u.poke()
	if len(u.doubtful) == 0 {
		return nil
	}
	if inUse {
		s.log.Warn("layers that a power cut may have damaged are used as they are: an older version has served them since", zap.Int("layers", len(u.doubtful)))
		err = s.noteSynced(ctx, u.takeDoubtful())
	} else {
		s.log.Warn("layers were not known to be on disk when the machine went down; they are unpacked again before they are used", zap.Int("layers", len(u.doubtful)))
		err = s.db.run(ctx, write{do: func(_ context.Context, b *bolt.Bucket) error { return b.Put(doubtedKey, []byte(boot)) }})
	}
	if err != nil { // as on a full disk, which must not prevent deletions
		s.log.Warn("what is known of layers after a power cut is not noted", zap.Error(err))
	}
	return nil
}

// servedByOlder says whether a version that knows no doubtful layers has served the
// snapshots in this boot, so that containers may run on these layers.
func servedByOlder(b *bolt.Bucket, boot string) (bool, error) {
	if string(b.Get(doubtedKey)) == boot {
		return false, nil
	}
	for _, role := range fence.Roles() {
		if r, err := getRoot(b, role); err != nil || r.BootID == boot {
			return true, err
		}
	}
	return false, nil
}

func (u *unsynced) poke() {
	select {
	case u.wake <- struct{}{}:
	default:
	}
}

func (u *unsynced) add(id string) {
	u.mu.Lock()
	delete(u.doubtful, id)
	u.layers[id] = true
	u.mu.Unlock()
	u.poke()
}

func (u *unsynced) forget(ids ...string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, id := range ids {
		delete(u.layers, id)
		delete(u.doubtful, id)
	}
}

// pending lists the layers that a sync from now on will cover.
func (u *unsynced) pending() (ids []string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for id := range u.layers {
		ids = append(ids, id)
	}
	return ids
}

func (u *unsynced) takeDoubtful() (ids []string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	for id := range u.doubtful {
		ids = append(ids, id)
	}
	clear(u.doubtful)
	return ids
}

func (u *unsynced) doubts(id string) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.doubtful[id]
}

// usable returns an error if one of the layers is doubtful.
func (u *unsynced) usable(ids []string) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	i := slices.IndexFunc(ids, func(id string) bool { return u.doubtful[id] })
	if i < 0 {
		return nil
	}
	if u.refused.IsZero() {
		u.refused = time.Now()
	}
	why := ""
	if u.reason != "" {
		why = "; the last attempt failed: " + u.reason
	}
	return classed(errdefs.ErrUnavailable, "its layer %s may have lost files in a power cut and is being unpacked again: try again%s", ids[i], why)
}

// status returns nil for the layers after a power cut if there were none.
func (u *unsynced) status() (layers int, p *PowerCutStatus) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if len(u.doubtful)+u.remade+u.dropped+u.kept > 0 {
		p = &PowerCutStatus{Doubtful: len(u.doubtful), Remade: u.remade, Dropped: u.dropped, Kept: u.kept, Reason: u.reason}
	}
	return len(u.layers), p
}

// syncLayers syncs the image filesystem some time after layers were committed. After a
// failure, watch wakes it again.
func (s *Snapshotter) syncLayers(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
		case <-s.unsynced.wake:
			waitForQuiet(ctx, s.unsynced.wake, nil, syncAfter, syncAtLatest)
		}
		if err := s.syncPending(ctx); err != nil {
			s.log.Warn("layers are not known to be on disk; after a power cut they would be unpacked again", zap.Error(err))
		}
		if ctx.Err() != nil {
			return
		}
	}
}

// waitForQuiet waits until no commit has been announced for the time quiet, but no longer than
// most, or until hurry is received from.
func waitForQuiet(ctx context.Context, commits, hurry <-chan struct{}, quiet, most time.Duration) {
	latest := time.Now().Add(most)
	for {
		select {
		case <-commits:
			continue
		case <-time.After(min(quiet, time.Until(latest))):
		case <-hurry:
		case <-ctx.Done():
		}
		return
	}
}

// syncPending syncs the image filesystem, and notes that the layers are on disk.
func (s *Snapshotter) syncPending(ctx context.Context) error {
	ids := s.unsynced.pending()
	if len(ids) == 0 {
		return nil
	}
	if err := s.gate.Quick(); err != nil {
		return err
	}
	root, err := s.gate.Root(fence.Image)
	if err != nil {
		return err
	}
	done := make(chan error, 1)
	go func() { done <- s.opts.syncfs(root) }() // on a disk that hangs, it never ends
	select {
	case err = <-done:
	case <-ctx.Done():
		select {
		case err = <-done:
		case <-time.After(lastSyncLimit):
			return fmt.Errorf("sync %s at the end: %w", root.Path(), context.DeadlineExceeded)
		}
	}
	if err != nil {
		// The kernel reports such an error once, and a later sync would succeed
		// without the lost data. So these layers stay on record.
		s.unsynced.forget(ids...)
		return err
	}
	s.opts.faults(fault.LayersSynced)
	return s.noteSynced(context.WithoutCancel(ctx), ids)
}

// noteSynced notes that layers can be trusted.
func (s *Snapshotter) noteSynced(ctx context.Context, ids []string) error {
	err := s.db.run(ctx, write{do: func(_ context.Context, b *bolt.Bucket) error {
		var errs []error
		for _, id := range ids {
			errs = append(errs, deleteUnsynced(b, id))
		}
		return errors.Join(errs...)
	}})
	if err == nil {
		s.unsynced.forget(ids...)
	}
	return err
}
