package node

import (
	"context"
	"time"

	"github.com/cleave-cri/cleave/agent/wait"
	"github.com/cleave-cri/cleave/fsstats/index"
)

// firstTrace is how long writes are traced before the first look.
const firstTrace = 150 * time.Millisecond

// idle adds a tracker for each filesystem of a state. They do nothing by themselves until [trackers.start].
func (ts *trackers) idle(o *Observer, s *State) (out []*tracker) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	ts.all = map[index.FS]*tracker{}
	for _, p := range s.Layout.Places {
		if fs := fsOf(p.Filesystem); ts.all[fs] == nil && tracked(s, p) && len(s.Host.Mounts) > 0 {
			ts.all[fs] = newTracker(o, fs)
			out = append(out, ts.all[fs])
		}
	}
	return out
}

// lookTwice finds the writers of a filesystem, calls looked, and a moment later returns how fast each is growing.
func (t *tracker) lookTwice(ctx context.Context, s *State, looked func()) map[HolderID]Rate {
	place, _ := t.place(s)
	disk := s.Host.Disk(place.Filesystem.Device)
	look := func() (_ map[HolderID]Total, at time.Time) {
		at, t.nextMeasure = time.Now(), time.Time{}
		t.refresh(ctx, s, disk)
		return Group(*t.entries.Load(), func(e *Entry) (HolderID, bool) { return e.holder(), true }), at
	}
	began := time.Now()
	t.emptyFiles = true
	t.trace(ctx, s, disk, firstTrace)
	t.searchOpen(ctx, s, disk)
	first, firstAt := look()
	looked()
	t.trace(ctx, s, disk, lookGap-time.Since(began))
	wait.For(ctx, max(lookGap-time.Since(began), lookGap/2-time.Since(firstAt)), nil)
	if len(t.deleted) > 0 {
		t.searchOpen(ctx, s, disk)
	}
	second, secondAt := look()
	rates := map[HolderID]Rate{}
	for id, then := range first { // what was found only later may have been there all along
		if now, ok := second[id]; ok {
			rates[id] = rateOf(amount{signed(now.Bytes) - signed(then.Bytes), signed(now.Inodes) - signed(then.Inodes)}, secondAt.Sub(firstAt))
		}
	}
	return rates
}

// claimOnce looks for what pods have written to hostPaths before they were traced. s has their other usage.
func (t *tracker) claimOnce(ctx context.Context, s *State) {
	place, _ := t.place(s)
	disk := s.Host.Disk(place.Filesystem.Device)
	if t.claimHostPaths(ctx, s, disk, stepOf(place.Filesystem).bytes) {
		t.nextMeasure = time.Time{}
		t.refresh(ctx, s, disk)
	}
}
