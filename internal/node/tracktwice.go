package node

import (
	"context"
	"time"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/internal/lib/wait"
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

// looks are what the writers of a filesystem had when each was first seen, and at the last look.
type looks struct {
	tracker *tracker
	// began is the filesystem before the first look.
	began       fsstats.Place
	first, last map[HolderID]sighting
}

func newLooks(t *tracker, s *State) *looks {
	place, _ := t.place(s)
	return &looks{tracker: t, began: place, first: map[HolderID]sighting{}, last: map[HolderID]sighting{}}
}

func (l *looks) look(ctx context.Context, s *State) {
	at := time.Now()
	l.tracker.budget = measureBudget{}
	l.tracker.refresh(ctx, s, s.Host.Disk(l.began.Filesystem.Device))
	clear(l.last)
	for id, has := range Group(*l.tracker.entries.Load(), func(e *Entry) (HolderID, bool) { return e.holder(), true }) {
		l.last[id] = sighting{has.amount(), l.tracker.written.preallocated[id.who], at}
		if _, known := l.first[id]; !known {
			l.first[id] = l.last[id]
		}
	}
}

// lookTwice finds the writers, calls looked, and a moment later measures them again.
func (l *looks) lookTwice(ctx context.Context, s *State, looked func()) {
	disk, began := s.Host.Disk(l.began.Filesystem.Device), time.Now()
	l.tracker.pace.emptyFiles = true
	l.tracker.trace(ctx, s, disk, firstTrace)
	l.tracker.searchOpen(ctx, s, disk)
	l.look(ctx, s)
	looked()
	left := max(lookGap-time.Since(began), lookGap/2)
	until := time.Now().Add(left)
	l.tracker.trace(ctx, s, disk, left)
	wait.For(ctx, time.Until(until), nil)
	if len(l.tracker.written.deleted) > 0 {
		l.tracker.searchOpen(ctx, s, disk)
	}
	l.look(ctx, s)
}

// followUp takes a third look if a writer that was found only at the second may be the reason why the filesystem grows.
func (l *looks) followUp(ctx context.Context, s *State) {
	rates, explained := l.rates(), Rate{Bytes: float64(leastWritten.bytes) / 8}
	for _, r := range rates {
		explained = explained.plus(Rate{Bytes: max(r.Bytes, 0)})
	}
	if len(rates) < len(l.last) && l.diskRate().Bytes > 2*explained.Bytes && wait.For(ctx, lookGap+firstTrace, nil) {
		l.look(ctx, s)
	}
}

// rates are those of the writers that have been known for long enough.
func (l *looks) rates() map[HolderID]Rate {
	rates, whole := map[HolderID]Rate{}, l.diskRate()
	for id, now := range l.last {
		then := l.first[id]
		if now.at.Sub(then.at) < lookGap/2 {
			continue
		}
		rate := now.since(then)
		if now.inodes > then.inodes && rate.Bytes > 2*whole.Bytes { // files that were found only later were there all along
			rate = Rate{Bytes: whole.Bytes, Inodes: min(rate.Inodes, whole.Inodes)}
		}
		rates[id] = rate
	}
	return rates
}

// diskRate is how fast the filesystem has grown since the looks began; zero if that is not known.
func (l *looks) diskRate() Rate {
	now, err := l.tracker.o.FilesystemOf(l.began.Path)
	if err != nil {
		return Rate{}
	}
	return rateBetween(l.began.Filesystem, now)
}
