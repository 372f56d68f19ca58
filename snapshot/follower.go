package snapshot

import (
	"context"
	"time"
)

// Follower is a [Store] for a caller that wants its inventory again and again. Listing
// costs containerd a question to the snapshotter for each layer (CTD-6), so while
// [Follower.Run] receives no event it gives the last inventory again.
type Follower struct {
	*Store
	events events

	// last is the last complete inventory, read at readAt after mark. Only Inventory
	// uses these.
	last   Inventory
	readAt time.Time
	mark   Mark
}

// events are containerd's events, as a [Reader] follows them.
type events interface {
	Follow(ctx context.Context) error
	Mark() Mark
	Since(m Mark) bool
}

// NewFollower returns a Follower of a store.
func NewFollower(s *Store) *Follower { return &Follower{Store: s, events: NewReader(s.conn)} }

// Run follows containerd's events until ctx ends. Without it each inventory is listed.
func (f *Follower) Run(ctx context.Context) error { return f.events.Follow(ctx) }

// Inventory is [Store.Inventory]. The caller must not change the result, nor call this
// from two goroutines at once.
func (f *Follower) Inventory(ctx context.Context) (Inventory, error) {
	if time.Since(f.readAt) < currentFor && f.events.Since(f.mark) && f.snapshottersAnswer(ctx) {
		return f.last, nil
	}
	began, mark := time.Now(), f.events.Mark()
	inv, err := f.Store.Inventory(ctx)
	f.last, f.readAt, f.mark = inv, began, mark
	if err != nil {
		f.readAt = time.Time{}
	}
	return inv, err
}

// snapshottersAnswer asks each snapshotter for one of its layers: no event reports that a
// snapshotter has ended.
func (f *Follower) snapshottersAnswer(ctx context.Context) bool {
	for i, l := range f.last.Layers {
		if i > 0 && l.Snapshotter == f.last.Layers[i-1].Snapshotter {
			continue
		}
		if _, there, err := f.of(l).snapshot(ctx, l.Snapshotter, l.Key); err != nil || !there {
			return false
		}
	}
	return true
}
