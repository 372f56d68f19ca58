package node

import (
	"context"
	"time"

	"github.com/cleave-cri/cleave/agent/wait"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/index"
)

const (
	// firstTrace is how long writes are traced before the first look, and traceSlice between two later ones.
	firstTrace, traceSlice = 150 * time.Millisecond, 250 * time.Millisecond
	// longestLook bounds the wait for writers that are found late.
	longestLook = 2500 * time.Millisecond
)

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
	disk, began := s.Host.Disk(place.Filesystem.Device), time.Now()
	first, last := map[HolderID]sighting{}, map[HolderID]sighting{}
	look := func() (foundNew bool) {
		at := time.Now()
		t.nextMeasure = time.Time{}
		t.refresh(ctx, s, disk)
		clear(last)
		for id, has := range Group(*t.entries.Load(), func(e *Entry) (HolderID, bool) { return e.holder(), true }) {
			last[id] = sighting{amount{signed(has.Bytes), signed(has.Inodes)}, at}
			if _, known := first[id]; !known {
				first[id], foundNew = last[id], true
			}
		}
		return foundNew
	}
	t.emptyFiles = true
	t.trace(ctx, s, disk, firstTrace)
	t.searchOpen(ctx, s, disk)
	look()
	looked()
	// A writer that closes its file after each write is seen only at its next one, and has grown only at the one after that.
	for left := max(lookGap-time.Since(began), lookGap/2); left > 0 && ctx.Err() == nil; {
		round := time.Now()
		t.trace(ctx, s, disk, min(left, traceSlice))
		wait.For(ctx, min(left, traceSlice)-time.Since(round), nil)
		late := t.cost < traceSlice/5 && look()
		if left -= time.Since(round); late && t.diskRate(place).Bytes > 0 {
			left = min(lookGap+traceSlice/2, longestLook-time.Since(began))
		}
	}
	if len(t.deleted) > 0 {
		t.searchOpen(ctx, s, disk)
	}
	look()
	rates, whole := map[HolderID]Rate{}, t.diskRate(place)
	for id, now := range last {
		then := first[id]
		if now.at.Sub(then.at) < traceSlice {
			continue
		}
		rate := rateOf(now.minus(then.amount), now.at.Sub(then.at))
		if now.inodes > then.inodes && rate.Bytes > 2*whole.Bytes { // files that were found only later were there all along
			rate = Rate{whole.Bytes, min(rate.Inodes, whole.Inodes)}
		}
		rates[id] = rate
	}
	return rates
}

// sighting is what a writer had at a look.
type sighting struct {
	amount
	at time.Time
}

// diskRate is how fast a filesystem has grown since it was measured; zero if that is not known.
func (t *tracker) diskRate(since fsstats.Place) Rate {
	now, err := t.o.FilesystemOf(since.Path)
	if err != nil {
		return Rate{}
	}
	return rateOf(unindexed(now, Account{}).minus(unindexed(since.Filesystem, Account{})), time.Since(since.Filesystem.MeasuredAt))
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
