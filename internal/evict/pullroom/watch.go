package pullroom

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/internal/assessment/history"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

const (
	// While pulls run, the disks are polled before unpacking at unpackBytes a second can have used up their room,
	// but within these bounds.
	pollLeast, pollMost = 10 * time.Millisecond, 250 * time.Millisecond
	unpackBytes         = 2 << 30
	// marginSteps is how often a disk is polled while it loses its margin.
	marginSteps = 20
	// speedOver is how long a disk's speed is measured, and the time between two searches for leases or two verdicts.
	speedOver = 100 * time.Millisecond
	// measuredAtOnce bounds the pulls that containerd measures at a time.
	measuredAtOnce = 8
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
	// watched are the pulls of the last poll.
	watched []seen
	// passed is when pulls were last measured and let go on, for each disk.
	passed map[engine.Signal]passed
	// problem is the last one that was logged.
	problem string
	// background has the jobs that are waited for above the hard threshold: judging, reclaiming and discarding.
	// jobs counts them.
	background sync.WaitGroup
	jobs       atomic.Int32
	// reclaiming says that one of them deletes garbage.
	reclaiming atomic.Bool
}

// passed is a verdict that has let pulls go on. short says that they may stay below the hard threshold.
type passed struct {
	at    time.Time
	short bool
}

// start runs a job in the background.
func (w *watcher) start(job func()) {
	w.jobs.Add(1)
	w.background.Go(func() {
		defer w.jobs.Add(-1)
		job()
	})
}

// Run cancels pulls for which the kubelet would evict, until ctx ends.
func (g *Guard) Run(ctx context.Context) {
	w := &watcher{guard: g, speed: map[engine.Signal]int64{}, passed: map[engine.Signal]passed{}}
	defer g.deciding.Store(false)
	defer w.background.Wait()
	for rest := time.Duration(0); wait.For(ctx, rest, g.begun); {
		all := slices.DeleteFunc(g.now(), func(p seen) bool { return p.began.IsZero() })
		deciding := false
		if rest = pollMost; len(all) == 0 {
			rest, w.last, w.watched, w.problem = time.Hour, nil, nil, ""
			clear(w.passed)
			g.unable.Store(false)
		} else if g.parts.Acts() {
			next, open, err := w.poll(ctx, all)
			if err == nil {
				rest, deciding = next, open
			} else if ctx.Err() == nil && err.Error() != w.problem {
				w.problem = err.Error()
				g.parts.Log.Warn("watching pulls failed, they go on", zap.Error(err))
			}
		}
		g.deciding.Store(deciding)
	}
}

// poll looks at the disks once, and returns the time until the next poll, and [Guard.deciding].
func (w *watcher) poll(ctx context.Context, all []seen) (rest time.Duration, deciding bool, _ error) {
	// These come first: the figures must show what a job that has ended has freed.
	busy, reclaiming, discarding := w.jobs.Load() > 0, w.reclaiming.Load(), w.guard.discards.Load() > 0
	disks, err := within(ctx, askLimit, w.guard.parts.Disks)
	if err != nil {
		return 0, false, err
	}
	w.note(all, disks)
	due, pulls := w.measure(disks), facts(all)
	undecided := func(d control.PullDisk) bool {
		return d.Available < d.Hard && d.AtLine(pulls...) && !w.passed[d.Signal].short
	}
	deciding = slices.ContainsFunc(disks, undecided) && slices.ContainsFunc(all, func(p seen) bool { return !p.Exempt })
	w.guard.deciding.Store(deciding)
	if slices.ContainsFunc(disks, func(d control.PullDisk) bool { return due && d.Tight(1) || d.AtLine(pulls...) }) {
		judging, err := w.findLeases(ctx, all)
		if err != nil {
			return 0, false, err
		}
		busy = busy || judging
	}
	rest = pollMost
	for _, d := range disks {
		if d.Guarded && !d.Inodes() || d.AtLine(pulls...) {
			rest = min(rest, w.restFor(d))
		}
		if !d.AtLine(pulls...) {
			delete(w.passed, d.Signal)
			continue
		}
		recent := time.Since(w.passed[d.Signal].at) < speedOver && (reclaiming || !undecided(d))
		if recent || d.Idle(time.Now(), pulls) || !d.Due(pulls, discarding || busy && d.Available >= d.Hard) {
			continue
		}
		if acts, err := w.decide(ctx, all, d, reclaiming); acts || err != nil {
			return pollLeast, deciding, err
		}
	}
	return rest, deciding, nil
}

// restFor is the time until a disk's next poll. Polls take processor time from the pulls, so near the line they are only
// as frequent as the disk's present speed requires.
func (w *watcher) restFor(d control.PullDisk) time.Duration {
	step := min(float64(d.Margin)/marginSteps/float64(max(w.speed[d.Signal], 1)), speedOver.Seconds())
	return max(pollLeast, time.Duration(max(step, float64(d.Spare())/unpackBytes)*float64(time.Second)))
}

// note tells the pulls of the disks' figures, and of the end of another pull.
func (w *watcher) note(all []seen, disks []control.PullDisk) {
	w.guard.change(func() {
		ended := slices.ContainsFunc(w.watched, func(p seen) bool {
			return p.stored.Lease != "" && !slices.ContainsFunc(all, func(o seen) bool { return o.pull == p.pull })
		})
		for i, p := range all {
			for _, d := range disks {
				if ended {
					p.pull.Pull, p.Pull = p.pull.StartOver(d), p.StartOver(d)
				}
			}
			p.pull.Pull, all[i].Pull = p.pull.Saw(disks...), p.Saw(disks...)
		}
	})
	w.watched = all
}

// decide measures the pulls, carries out the verdict for a disk, and says whether it has begun anything.
func (w *watcher) decide(ctx context.Context, all []seen, d control.PullDisk, reclaiming bool) (acts bool, _ error) {
	pulls, err := w.measurePulls(ctx, all, d)
	if err != nil {
		return false, err
	}
	disks, err := within(ctx, askLimit, w.guard.parts.Disks) // the pulls have gone on meanwhile
	i := slices.IndexFunc(disks, func(now control.PullDisk) bool { return now.Signal == d.Signal })
	if i < 0 || !disks[i].Due(pulls, w.guard.discards.Load() > 0) {
		return false, err
	}
	d.Available, d.Speed = disks[i].Available, w.speed[d.Signal]
	w.guard.change(func() { d.Reclaimable = w.guard.left[d.Signal] })
	switch v := control.WatchPulls(time.Now(), pulls, d, disks); {
	case v.Cancel != nil:
		for i, r := range v.Cancels {
			w.stop(ctx, all, all[i], r)
		}
		delete(w.passed, d.Signal)
		return true, nil
	case v.FreeBytes == 0:
		w.passed[d.Signal] = passed{at: time.Now(), short: d.Available < d.Hard}
		for _, p := range all {
			if p.finished != nil && d.Available < d.Hard {
				w.guard.change(func() { p.finished.tell(nil); p.pull.answered = true })
			}
		}
	case reclaiming:
		w.passed[d.Signal] = passed{at: time.Now(), short: w.passed[d.Signal].short}
	default:
		w.reclaiming.Store(true)
		w.start(func() {
			defer w.reclaiming.Store(false)
			w.guard.reclaim(ctx, all, all[v.Cause].image, d, v)
		})
		return true, nil
	}
	return false, nil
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
			w.guard.change(func() { owner.pull.layers, owner.pull.Earlier = s.Layers, control.PullRefusal{} })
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
		var layers []inventory.PullLayer
		for _, other := range g.now() {
			layers = append(layers, other.layers...)
		}
		most := control.Pull{Likely: control.PullSize(inventory.Most().Missing(layers))}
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
			for _, other := range all {
				if other.Likely == (control.PullSize{}) { // it had ample room until this one came
					g.change(func() { other.pull.Likely = control.PullSize(store.Missing(other.layers)) })
				}
			}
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

// measurePulls returns the pulls with what each has written, and with their claims on a disk. They are measured at
// the same time, since one that ends meanwhile can't be stopped any more.
func (w *watcher) measurePulls(ctx context.Context, all []seen, d control.PullDisk) ([]control.Pull, error) {
	pulls := facts(all)
	var group errgroup.Group
	group.SetLimit(measuredAtOnce)
	for i, p := range all {
		if stored := p.stored; stored.Lease != "" || p.finished != nil {
			group.Go(func() error {
				if pulls[i] = w.guard.claim(ctx, p, all, d); p.finished != nil {
					pulls[i].Written, pulls[i].Least, pulls[i].Likely = p.finished.size, p.finished.size, p.finished.size
					return nil
				}
				written, err := within(ctx, askLimit, func(ctx context.Context) (inventory.PullSize, error) {
					return w.guard.parts.Runtime.Written(ctx, stored)
				})
				pulls[i].Written = control.PullSize(written)
				return err
			})
		}
	}
	return pulls, group.Wait()
}

// reclaim deletes for pulls that have reached their line on d, in the name of one image.
func (g *Guard) reclaim(ctx context.Context, all []seen, image string, d control.PullDisk, v control.PullVerdict) {
	_, err := within(ctx, Limit, func(ctx context.Context) (none struct{}, _ error) {
		freed, left, err := g.parts.Free(ctx, v.FreeOn, v.FreeBytes, "(during the pull of "+image+")")
		if err != nil || freed >= v.FreeBytes {
			return none, err
		}
		if d.Inodes() && left > 0 {
			return none, errors.New("how many inodes the kubelet can free is unknown")
		}
		for i := range all {
			g.exhausted(all[i].pull, d, left)
		}
		return none, nil
	})
	if g.unable.Store(err != nil); err != nil {
		g.parts.Log.Debug("making room for a pull failed, the pull goes on", zap.String("image", image), zap.Error(err))
		wait.For(ctx, retryRest, nil)
	}
}

// exhausted notes that nothing more can be deleted for a pull, except by the kubelet.
func (g *Guard) exhausted(p *pull, d control.PullDisk, leftBytes int64) {
	g.change(func() { p.Pull, g.left[d.Signal] = p.Exhausted(d, time.Now()), leftBytes })
}

// stop cancels all pulls of an image that gets no room.
func (w *watcher) stop(ctx context.Context, all []seen, cause seen, r control.PullRefusal) {
	// Its retry may not have to write the layers that another image has too.
	shared := inventory.Most().Missing(slices.DeleteFunc(slices.Clone(cause.layers), func(l inventory.PullLayer) bool {
		return !slices.ContainsFunc(all, func(p seen) bool { return p.image != cause.image && slices.Contains(p.layers, l) })
	}))
	r.Written = max(0, r.Written-shared.DownloadBytes-shared.UnpackBytes)
	for _, p := range all {
		if stored := p.stored; p.image == cause.image && w.guard.cancel(p.pull, r, cause.layers) {
			w.start(func() { w.guard.discard(ctx, p.image, stored) })
		}
	}
	clear(w.speed)
}

// cancel ends a pull and remembers it, and says whether it was still running. If so, discard has to follow.
func (g *Guard) cancel(p *pull, r control.PullRefusal, layers []inventory.PullLayer) (running bool) {
	g.change(func() {
		if running = !p.cancelled && !p.answered && slices.Contains(g.pulls, p); running {
			p.cancelled = true
			g.discards.Add(1)
			if delete(g.attempts, p.image); len(g.attempts) < maxKept {
				g.attempts[p.image] = attempt{at: time.Now(), layers: layers, PullRefusal: r}
			}
			if p.finished != nil { // [Guard.finish] does the rest
				p.finished.tell(&r)
				running = false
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
	defer g.discards.Add(-1)
	if stored.Lease == "" {
		return
	}
	var err error
	for try := 0; try < discardTries && (try == 0 || wait.For(ctx, time.Duration(try)*retryRest, nil)); try++ {
		if _, err = within(context.WithoutCancel(ctx), Limit, func(ctx context.Context) (none struct{}, _ error) {
			return none, g.parts.Runtime.DiscardPull(ctx, stored)
		}); err == nil {
			g.removeImage(ctx, image, stored.Began) // it may have completed as it was cancelled
			return
		}
	}
	g.parts.Log.Warn("deleting a cancelled pull's data failed; containerd keeps it for a day", zap.String("image", image), zap.Error(err))
}
