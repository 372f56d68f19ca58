package node

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/lib/wait"
)

// A node is at rest while its disks hardly change, even if pods come and go. Then only surveys publish node states, and
// what follows these rests too. One look at each disk every second ends the rest.
const (
	// restAfter is how long after its last change a node is at rest.
	restAfter = 10 * time.Second
	// noticeBytes and noticeInodes are the change of a disk that ends the rest. On a disk that is nearly full it is a hundredth
	// of what is left. On one with much room it is a ten-thousandth of that, up to roomyFactor times as much.
	noticeBytes, noticeInodes, roomyFactor = 1 << 20, 100, 16
	// longestRest is how old a node state gets if surveys are slow.
	longestRest = 15 * time.Second
)

// activity knows when a node last changed.
type activity struct {
	// changedAt is about its disks, ownersAt about its containers and images.
	changedAt, ownersAt atomic.Pointer[time.Time]
	// skips is how many surveys in a row are left out at rest.
	skips int
}

func (a *activity) note() { a.changedAt.Store(new(time.Now())) }

func (a *activity) noteOwners() { a.ownersAt.Store(new(time.Now())) }

func (a *activity) resting() bool {
	at := a.changedAt.Load()
	return at == nil || time.Since(*at) >= restAfter
}

// RestDeeply has a node at rest surveyed a third as often. It is for figures that no kubelet asks for, and is called before Run.
func (o *Observer) RestDeeply() { o.activity.skips = 2 }

// awaitSurvey waits until the next survey is due or wanted, and reports whether ctx is still good.
func (o *Observer) awaitSurvey(ctx context.Context, period time.Duration, maySkip bool) bool {
	began := time.Now()
	lately := func(at *time.Time) bool { return at != nil && at.After(began.Add(-restAfter)) }
	for skipped := 0; wait.For(ctx, wait.Beat(period), o.wanted); skipped++ {
		if !maySkip || skipped == o.activity.skips || lately(o.activity.changedAt.Load()) || lately(o.activity.ownersAt.Load()) {
			return true
		}
	}
	return false
}

// noticeable says whether a filesystem has changed by enough to end the rest.
func noticeable(was, is fsstats.Filesystem) bool {
	differs := func(a, b, left, usual uint64) bool {
		return max(a, b)-min(a, b) >= max(min(usual, left/100), min(roomyFactor*usual, left/10_000), 1)
	}
	return differs(was.UsedBytes, is.UsedBytes, is.AvailableBytes, noticeBytes) || differs(was.AvailableBytes, is.AvailableBytes, is.AvailableBytes, noticeBytes) ||
		was.InodesFree != nil && is.InodesFree != nil && differs(*was.InodesFree, *is.InodesFree, *is.InodesFree, noticeInodes)
}

// watchDisks looks at the disks every second until ctx ends, and notes when they differ from the node state.
func (o *Observer) watchDisks(ctx context.Context) {
	for wait.For(ctx, wait.Beat(publishPeriod), nil) {
		if s := o.State(); o.once != nil || s.Problem != "" || !s.WasComplete || o.disks.differFrom(s.Layout) {
			o.activity.note()
		}
		if !o.activity.resting() || time.Since(o.State().publishedAt) > longestRest {
			o.disks.refresh(ctx)
			wait.Wake(o.news)
		}
	}
}

// differFrom says whether a disk has changed since a layout was measured, or does not answer. The further filesystems are
// measured by the index and the trackers.
func (d *disks) differFrom(l fsstats.Layout) bool {
	asked := map[fsstats.Device]bool{}
	for _, p := range l.Places {
		if !p.Role.Further() && !asked[p.Filesystem.Device] {
			asked[p.Filesystem.Device] = true
			if now, err := d.poll(p.Path); err != nil || !now.Same(p.Filesystem) {
				return true
			}
		}
		if now, ok := d.noted(p.Filesystem); ok && now.MeasuredAt.After(p.Filesystem.MeasuredAt) && noticeable(p.Filesystem, now) {
			return true
		}
	}
	return false
}

// awaitsFigures says that a measurement is worth another state even at rest: a survey has just asked for it, or an owner has no
// figure yet.
func (s *State) awaitsFigures() bool {
	for _, a := range s.Accounts {
		if a.Unmeasured > 0 {
			return true
		}
	}
	return time.Since(s.MeasuredAt) < publishGap
}

// AwaitNext waits for a state that is newer than s, so that a loop over states rests with the node. It returns no sooner than
// about a period after s was published, and reports whether ctx is still good.
func (s *State) AwaitNext(ctx context.Context, period time.Duration) bool {
	return wait.For(ctx, longestRest, s.replaced) && wait.For(ctx, period*9/10-time.Since(s.publishedAt), nil)
}

// replace makes a state the newest. The caller holds publishMu.
func (o *Observer) replace(s *State) {
	s.publishedAt, s.replaced = time.Now(), make(chan struct{})
	old := o.newest.Swap(s)
	if old == nil {
		return
	}
	close(old.replaced)
	if !slices.EqualFunc(old.Layout.Places, s.Layout.Places, func(was, is fsstats.Place) bool { return !noticeable(was.Filesystem, is.Filesystem) }) {
		o.activity.note()
	}
}
