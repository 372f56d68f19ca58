package snapshot

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// Follower is a [Store] for a caller that wants its inventory again and again. Listing
// costs containerd a question to the snapshotter for each layer (CTD-6), so it uses the
// snapshots that a [Reader] keeps up to date, and without an event it returns the last inventory.
// A view may be missing for resyncAfter: it has no event (CTD-92), and no bytes.
type Follower struct {
	*Store
	reader *Reader

	// last is the last complete inventory, read at readAt after mark. Only Inventory
	// uses these.
	last   Inventory
	readAt time.Time
	mark   Mark
	// known are the containers by ID, all of which were last listed at listedAt.
	known    map[string]inventory.Container
	listedAt time.Time
}

// NewFollower returns a Follower of a namespace. A Reader may have one for each.
func NewFollower(r *Reader, namespace string) *Follower {
	return &Follower{Store: r.store(namespace), reader: r}
}

// Run follows containerd's events until ctx ends. Without it each inventory is listed.
func (f *Follower) Run(ctx context.Context) error { return f.reader.Follow(ctx) }

// Inventory is [Store.Inventory]. The caller must not change the result, nor call this
// from two goroutines at once.
func (f *Follower) Inventory(ctx context.Context) (Inventory, error) {
	answer := f.snapshottersAnswer(ctx)
	if answer && time.Since(f.readAt) < currentFor && f.reader.Since(f.mark) {
		return f.last, nil
	}
	r := f.reader
	if err := r.mu.take(ctx); err != nil {
		return Inventory{}, err
	}
	defer r.mu.give()
	began, mark := time.Now(), r.Mark()
	told := r.catchUp(ctx)
	if !answer {
		clear(r.snapshots)
	}
	inv, err := f.readInventory(ctx, func(ctx context.Context, at place) ([]inventory.Snapshot, error) {
		err := r.readSnapshots(ctx, at)
		return slices.Collect(maps.Values(r.snapshots[at])), err
	}, f.followContainers)
	if !told.following && inv.Snapshotters != nil { // events are followed only with full support
		inv.Support = f.Support(ctx)
	}
	f.last, f.readAt, f.mark = inv, began, mark
	if err != nil {
		f.readAt = time.Time{}
	}
	return inv, err
}

// followContainers asks only for the containers with an event, unless a list is less work: it has each one's whole
// specification.
func (f *Follower) followContainers(ctx context.Context) ([]inventory.Container, error) {
	changed, known := f.reader.changes.takeContainers(f.namespace), f.known
	f.known = nil // after an error the changes are lost
	if changed == nil || known == nil || len(changed) > len(known)/4 || time.Since(f.listedAt) >= resyncAfter {
		list, err := f.containers(ctx)
		if err != nil {
			return nil, err
		}
		changed, known, f.listedAt = nil, make(map[string]inventory.Container, len(list)), time.Now()
		for _, c := range list {
			known[c.ID] = c
		}
	}
	for id := range changed {
		c, there, err := f.container(ctx, id)
		if err != nil {
			return nil, err
		}
		if known[id] = c; !there {
			delete(known, id)
		}
	}
	f.known = known
	return slices.Collect(maps.Values(known)), nil
}

// snapshottersAnswer asks each snapshotter for one of its layers: no event reports that a
// snapshotter has ended. It takes the last one: that is an image's if there is any, and so outlasts containers.
func (f *Follower) snapshottersAnswer(ctx context.Context) bool {
	for i, l := range f.last.Layers {
		if i+1 < len(f.last.Layers) && l.Snapshotter == f.last.Layers[i+1].Snapshotter {
			continue
		}
		if _, there, err := f.of(l).snapshot(ctx, l.Snapshotter, l.Key); err != nil || !there {
			return false
		}
	}
	return true
}
