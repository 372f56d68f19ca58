package pullroom

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/internal/history"
	"github.com/cleave-cri/cleave/internal/wait"
	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

const (
	// While pulls run, the disks are polled before unpacking at unpackBytes a second can have used up their room,
	// but within these bounds.
	pollLeast, pollMost = 10 * time.Millisecond, 250 * time.Millisecond
	unpackBytes         = 2 << 30
	// speedOver is how long a disk's speed is measured, and the time between two searches for leases.
	speedOver = 100 * time.Millisecond
	// retryRest follows a deletion that has failed. What a pull has left is tried discardTries times.
	retryRest, discardTries = time.Second, 3
)

// watcher is the state of [Guard.Run].
type watcher struct {
	guard *Guard
	// last are the disks at lastAt, and speed is what each lost a second before that.
	last   []control.PullDisk
	lastAt time.Time
	speed  map[engine.Signal]int64
	// problem is the last one that was logged.
	problem string
	// background has the jobs that may make a cancellation needless: judging, reclaiming and discarding.
	// jobs counts them.
	background sync.WaitGroup
	jobs       atomic.Int32
}

// start runs a job in the background.
func (w *watcher) start(job func()) {
	w.jobs.Add(1)
	w.background.Go(func() {
		defer w.jobs.Add(-1)
		job()
	})
}

// Run cancels pulls before they take a disk below its line, until ctx ends.
func (g *Guard) Run(ctx context.Context) {
	w := &watcher{guard: g, speed: map[engine.Signal]int64{}}
	defer w.background.Wait()
	for rest := time.Duration(0); wait.For(ctx, rest, g.begun); {
		all := slices.DeleteFunc(g.now(), func(p seen) bool { return p.began.IsZero() })
		if len(all) == 0 {
			rest, w.last, w.problem = time.Hour, nil, ""
			continue
		}
		if rest = pollMost; !g.parts.Acts() {
			continue
		}
		next, err := w.poll(ctx, all)
		if err == nil {
			rest = next
		} else if ctx.Err() == nil && err.Error() != w.problem {
			w.problem = err.Error()
			g.parts.Log.Warn("watching pulls failed, they go on", zap.Error(err))
		}
	}
}

// poll looks at the disks once, and returns the time until the next poll.
func (w *watcher) poll(ctx context.Context, all []seen) (rest time.Duration, _ error) {
	busy := w.jobs.Load() > 0 // first: the figures must show what a job that has ended has freed
	disks, err := within(ctx, askLimit, w.guard.parts.Disks)
	if err != nil {
		return 0, err
	}
	w.guard.change(func() {
		for i, p := range all {
			p.pull.Pull, all[i].Pull = p.pull.Saw(disks...), p.Saw(disks...)
		}
	})
	due, pulls := w.measure(disks), running(all)
	if slices.ContainsFunc(disks, func(d control.PullDisk) bool { return due && d.Tight(1) || d.AtLine(pulls...) }) {
		judging, err := w.findLeases(ctx, all)
		if err != nil {
			return 0, err
		}
		busy = busy || judging
	}
	rest = pollMost
	for _, d := range disks {
		if d.Speed = w.speed[d.Signal]; d.Guarded && !d.Inodes() {
			rest = min(rest, time.Duration(float64(d.Spare())/unpackBytes*float64(time.Second)))
		}
		if !d.AtLine(pulls...) {
			continue
		}
		if !d.Due(pulls, busy) {
			return pollLeast, nil
		}
		if err := w.measurePulls(ctx, all, pulls); err != nil {
			return 0, err
		}
		v := control.WatchPulls(time.Now(), pulls, d, disks)
		for _, i := range v.StartOver {
			w.guard.change(func() { all[i].pull.Pull = all[i].pull.StartOver(d) })
		}
		switch {
		case v.Cancel != nil:
			w.stop(ctx, all, all[v.Cause], *v.Cancel)
		case v.FreeBytes > 0:
			w.start(func() { w.guard.reclaim(ctx, all[v.Cause].pull, d, v) })
		default:
			continue
		}
		return pollLeast, nil
	}
	return max(rest, pollLeast), nil
}

// measure updates the disks' speeds if that is due, and says whether it was.
func (w *watcher) measure(disks []control.PullDisk) bool {
	now := time.Now()
	if w.last != nil && now.Sub(w.lastAt) < speedOver {
		return false
	}
	clear(w.speed)
	for i, d := range w.last {
		if i < len(disks) && disks[i].Signal == d.Signal {
			w.speed[d.Signal] = int64(history.PerSecond(max(0, d.Available-disks[i].Available), w.lastAt, now))
		}
	}
	w.last, w.lastAt = disks, now
	return true
}

// soonAfter says whether the time of a lease suits a pull's.
func soonAfter(made, began time.Time) bool {
	return !made.Before(began) && made.Sub(began) < leaseWithin
}

// findLeases gives each new lease to its pull where there is no doubt about that. It has that pull judged
// if it was not before its start, and says whether there is such a one.
func (w *watcher) findLeases(ctx context.Context, all []seen) (judging bool, _ error) {
	open := slices.DeleteFunc(slices.Clone(all), func(p seen) bool { return p.stored.Lease != "" || p.rivalled && p.layers == nil })
	if len(open) == 0 {
		return false, nil
	}
	taken := map[string]bool{}
	for _, p := range all {
		taken[p.stored.Lease] = true
	}
	stored, err := within(ctx, askLimit, func(ctx context.Context) ([]snapshot.Pull, error) {
		return w.guard.parts.Runtime.Pulls(ctx, func(lease string, made time.Time) bool {
			return !taken[lease] && slices.ContainsFunc(open, func(p seen) bool { return soonAfter(made, p.began) })
		})
	})
	w.guard.change(func() { // a rival may have begun meanwhile
		for i, p := range all {
			all[i].rivalled = p.pull.rivalled
		}
	})
	for _, s := range stored {
		i := slices.IndexFunc(all, func(p seen) bool {
			return p.stored.Lease == "" && soonAfter(s.Began, p.began) && slices.Contains(s.Repositories, p.repository) &&
				(!p.rivalled || slices.Equal(p.layers, s.Layers))
		})
		if i < 0 {
			continue
		}
		owner := &all[i]
		if owner.stored = s; !slices.Equal(owner.layers, s.Layers) {
			owner.layers, owner.Earlier, judging = s.Layers, control.PullRefusal{}, true
			w.guard.change(func() { owner.pull.layers = s.Layers })
			p := *owner
			w.start(func() { w.guard.judgeRunning(ctx, p, s) })
		}
	}
	return judging, err
}

// judgeRunning cancels a pull whose manifest shows that it can't fit, before anything is deleted for it.
func (g *Guard) judgeRunning(ctx context.Context, p seen, stored snapshot.Pull) {
	refusal, err := within(ctx, Limit, func(ctx context.Context) (*control.PullRefusal, error) {
		disks, err := g.parts.Disks(ctx)
		if err != nil {
			return nil, err
		}
		// Most pulls fit even if all their layers are new, and need no reading of the store.
		most := control.Pull{Likely: control.PullSize(inventory.Most().Missing(p.layers))}
		if _, short := control.JudgePull(most, nil, disks); short == nil {
			return nil, nil
		}
		return g.inTurn(ctx, func() (*control.PullRefusal, error) {
			store, err := g.parts.Estimator(ctx, stored.Began)
			if err != nil {
				return nil, err
			}
			all := g.now() // an exempt pod may have asked for the image meanwhile
			p.Exempt = slices.ContainsFunc(all, func(o seen) bool { return o.image == p.image && o.Exempt })
			refusal, _, err := g.judge(ctx, p, all, store, disks)
			return refusal, err
		})
	})
	if err != nil && ctx.Err() == nil {
		g.parts.Log.Debug("the size of a pull is unknown, it goes on", zap.String("image", p.image), zap.Error(err))
	}
	if refusal != nil && g.parts.Acts() && g.cancel(p.pull, *refusal, p.layers) {
		g.discard(ctx, p.image, stored)
	}
}

// measurePulls notes what each pull has written that may be stopped.
func (w *watcher) measurePulls(ctx context.Context, all []seen, pulls []control.Pull) error {
	for i, p := range all {
		if stored := p.stored; stored.Lease != "" && !pulls[i].Exempt {
			written, err := within(ctx, askLimit, func(ctx context.Context) (inventory.PullSize, error) {
				return w.guard.parts.Runtime.Written(ctx, stored)
			})
			if err != nil {
				return err
			}
			pulls[i].Written = control.PullSize(written)
			w.guard.change(func() { p.pull.Written = pulls[i].Written })
		}
	}
	return nil
}

// reclaim deletes for a pull that has reached its line on d.
func (g *Guard) reclaim(ctx context.Context, p *pull, d control.PullDisk, v control.PullVerdict) {
	freed, err := within(ctx, Limit, func(ctx context.Context) (int64, error) {
		return g.parts.Free(ctx, v.FreeOn, v.FreeBytes, "(during the pull of "+p.image+")")
	})
	if err != nil {
		g.parts.Log.Debug("making room for a pull failed, the pull goes on", zap.String("image", p.image), zap.Error(err))
		wait.For(ctx, retryRest, nil)
	} else if freed < v.FreeBytes {
		g.change(func() { p.Pull = p.Exhausted(d, time.Now()) })
	}
}

// stop cancels all pulls of the image that has taken a disk to its line.
func (w *watcher) stop(ctx context.Context, all []seen, cause seen, r control.PullRefusal) {
	for _, p := range all {
		if stored := p.stored; p.image == cause.image && w.guard.cancel(p.pull, r, cause.layers) && stored.Lease != "" {
			w.start(func() { w.guard.discard(ctx, p.image, stored) })
		}
	}
	clear(w.speed)
}

// cancel ends a pull and remembers it, and says whether it was still running.
func (g *Guard) cancel(p *pull, r control.PullRefusal, layers []inventory.PullLayer) (running bool) {
	g.change(func() {
		if running = !p.cancelled && slices.Contains(g.pulls, p); running {
			p.cancelled = true
			if delete(g.attempts, p.image); len(g.attempts) < maxKept {
				g.attempts[p.image] = attempt{at: time.Now(), layers: layers, PullRefusal: r}
			}
		}
	})
	if running {
		p.abort <- g.refuse(p, r, true)
	}
	return running
}

// discard deletes what a cancelled pull has written. It tries once even if ctx has ended: after a handover,
// the end of the last pull ends the process.
func (g *Guard) discard(ctx context.Context, image string, stored snapshot.Pull) {
	var err error
	for try := 0; try < discardTries && (try == 0 || wait.For(ctx, time.Duration(try)*retryRest, nil)); try++ {
		if _, err = within(context.WithoutCancel(ctx), Limit, func(ctx context.Context) (none struct{}, _ error) {
			return none, g.parts.Runtime.DiscardPull(ctx, stored)
		}); err == nil {
			return
		}
	}
	g.parts.Log.Warn("deleting a cancelled pull's data failed; containerd keeps it for a day", zap.String("image", image), zap.Error(err))
}
