package pullroom

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/agent/wait"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

const (
	// While pulls run, the disks are polled before fastestBytes a second can have used up their room, but
	// within these bounds.
	pollLeast, pollMost = 10 * time.Millisecond, 250 * time.Millisecond
	fastestBytes        = 2 << 30
	// speedOver is how long a disk's speed is measured, and the time between two searches for leases.
	speedOver = 100 * time.Millisecond
	// stopTime is how long a pull may go on writing after the poll that cancels it.
	stopTime = 250 * time.Millisecond
	// blameShare: pulls fill a disk if they have written one part in so many of what it has lost. xfs
	// allocates up to twice what a growing file has.
	blameShare = 3
	// exhaustedFor is how long a disk is not searched again on which too little could be deleted.
	exhaustedFor = 10 * time.Second
	// retryRest follows a deletion that has failed. What a pull has left is tried discardTries times.
	retryRest, discardTries = time.Second, 3
)

// progress is what a pull has done in containerd's store.
type progress struct {
	// stored has no lease until that is found.
	stored  snapshot.Pull
	written inventory.PullSize
	// before is what it had written to each disk when others were last found to fill it.
	before map[engine.Signal]int64
}

// watcher is the state of [Guard.Run].
type watcher struct {
	*Guard
	// last are the disks at lastAt, and speed is what each lost a second before that.
	last   []Disk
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
	w := &watcher{Guard: g, speed: map[engine.Signal]int64{}}
	defer w.background.Wait()
	for rest := time.Duration(0); wait.For(ctx, rest, g.begun); {
		all := slices.DeleteFunc(g.now(), func(p seen) bool { return p.began.IsZero() })
		if len(all) == 0 {
			rest, w.last, w.problem = time.Hour, nil, ""
			continue
		}
		for _, p := range all {
			g.podExempt(p.pull) // while the pods are known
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
	disks, err := within(ctx, askLimit, w.parts.Disks)
	if err != nil {
		return 0, err
	}
	w.change(func() {
		for i, p := range all {
			p.pull.found = risen(p.found, disks)
			all[i].found = p.pull.found
		}
	})
	due := w.measure(disks)
	near := slices.ContainsFunc(disks, func(d Disk) bool { return !d.inodes() && d.Available-d.aim() < engine.AmpleBytes })
	if due && near || slices.ContainsFunc(disks, func(d Disk) bool { return atLine(all, d) }) {
		judging, err := w.findLeases(ctx, all)
		if err != nil {
			return 0, err
		}
		busy = busy || judging
	}
	rest = pollMost
	for _, d := range disks {
		if d.Guarded && !d.inodes() {
			rest = min(rest, time.Duration(float64(d.Available-d.aim())/fastestBytes*float64(time.Second)))
		}
		if !atLine(all, d) {
			continue
		}
		// At half of the line nothing is waited for: pods would soon be unable to write.
		urgent := slices.ContainsFunc(all, func(p seen) bool { return d.Available-w.ahead(d) < d.line(p.found[d.Signal])/2 })
		if busy && !urgent {
			return pollLeast, nil
		}
		cause, err := w.cause(ctx, all, d)
		switch {
		case err != nil:
			return 0, err
		case cause == nil:
			continue
		case urgent || cause.exhaustedOn == d.Signal && time.Since(cause.exhaustedAt) < exhaustedFor:
			w.stop(ctx, all, *cause, d)
		default:
			w.reclaim(ctx, cause.pull, d, disks)
		}
		return pollLeast, nil
	}
	return max(rest, pollLeast), nil
}

// ahead is what a disk loses until a pull has stopped.
func (w *watcher) ahead(d Disk) int64 { return w.speed[d.Signal] / int64(time.Second/stopTime) }

// atLine says whether a disk is below the line of any pull.
func atLine(all []seen, d Disk) bool {
	return d.Guarded && slices.ContainsFunc(all, func(p seen) bool { return p.atLine(d) })
}

// measure updates the disks' speeds if that is due, and says whether it was.
func (w *watcher) measure(disks []Disk) bool {
	since := time.Since(w.lastAt)
	if w.last != nil && since < speedOver {
		return false
	}
	clear(w.speed)
	for i, d := range w.last {
		if i < len(disks) && disks[i].Signal == d.Signal {
			w.speed[d.Signal] = int64(float64(max(0, d.Available-disks[i].Available)) / since.Seconds())
		}
	}
	w.last, w.lastAt = disks, time.Now()
	return true
}

func (p seen) atLine(d Disk) bool { return d.Available < d.line(p.found[d.Signal]) }

// soonAfter says whether the time of a lease suits a pull's.
func soonAfter(made, began time.Time) bool {
	return !made.Before(began) && made.Sub(began) < leaseWithin
}

// findLeases gives each new lease to its pull where there is no doubt about that. It has that pull judged
// if it was not before its start, and says whether there is such a one.
func (w *watcher) findLeases(ctx context.Context, all []seen) (judging bool, _ error) {
	if !slices.ContainsFunc(all, func(p seen) bool { return p.stored.Lease == "" && (!p.rivalled || p.layers != nil) }) {
		return false, nil
	}
	var taken []string
	var began []time.Time
	for _, p := range all {
		if p.stored.Lease == "" {
			began = append(began, p.began)
		} else {
			taken = append(taken, p.stored.Lease)
		}
	}
	stored, err := within(ctx, askLimit, func(ctx context.Context) ([]snapshot.Pull, error) {
		return w.parts.Runtime.Pulls(ctx, func(lease string, made time.Time) bool {
			return !slices.Contains(taken, lease) && slices.ContainsFunc(began, func(t time.Time) bool { return soonAfter(made, t) })
		})
	})
	w.change(func() { // a rival may have begun meanwhile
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
			owner.layers, owner.earlier, judging = s.Layers, attempt{}, true
			w.change(func() { owner.pull.layers = s.Layers })
			p := *owner
			w.start(func() { w.judgeRunning(ctx, p, s) })
		}
	}
	return judging, err
}

// judgeRunning cancels a pull whose manifest shows that it can't fit, before anything is deleted for it.
func (g *Guard) judgeRunning(ctx context.Context, p seen, stored snapshot.Pull) {
	refusal, err := within(ctx, Limit, func(ctx context.Context) (*Refusal, error) {
		disks, err := g.parts.Disks(ctx)
		if err != nil {
			return nil, err
		}
		// Most pulls fit even if all their layers are new, and need no reading of the store.
		most := inventory.Most().Missing(p.layers)
		if !slices.ContainsFunc(disks, func(d Disk) bool { return d.of(most) > d.room(d.Available) }) {
			return nil, nil
		}
		return g.inTurn(ctx, func() (*Refusal, error) {
			store, err := g.parts.Estimator(ctx, stored.Began)
			if err != nil {
				return nil, err
			}
			v, err := g.judge(ctx, p, g.now(), store, disks)
			if err != nil {
				return nil, err
			}
			return v.refusal, nil
		})
	})
	if err != nil && ctx.Err() == nil {
		g.parts.Log.Debug("the size of a pull is unknown, it goes on", zap.String("image", p.image), zap.Error(err))
	}
	if refusal != nil && g.parts.Acts() && g.cancel(p.pull, *refusal, attempt{layers: p.layers}) {
		g.discard(ctx, p.image, stored)
	}
}

// cause returns the largest pull if pulls are what takes a disk to its line; otherwise nil. Close to the hard
// threshold, a pull with too many files to be measured in time is taken for the cause.
func (w *watcher) cause(ctx context.Context, all []seen, d Disk) (*seen, error) {
	var largest, unmeasured *seen
	var written int64
	size := func(p *seen) int64 { return max(d.of(p.written), d.of(p.likely)) }
	counted := map[string]bool{}
	for i := range all {
		p := &all[i]
		if p.stored.Lease == "" || w.exempt(p.image, all) {
			continue
		}
		stored := p.stored
		now, err := within(ctx, askLimit, func(ctx context.Context) (inventory.PullSize, error) { return w.parts.Runtime.Written(ctx, stored) })
		if err != nil {
			return nil, err
		}
		if now.Partial {
			unmeasured = p
		}
		if p.written = now; d.of(now) == 0 {
			continue
		}
		if !counted[p.image] {
			counted[p.image] = true
			written += d.of(now) - p.before[d.Signal]
		}
		small := !d.inodes() && max(d.of(now), d.of(p.least)) <= smallBytes
		if !small && (largest == nil || size(p) > size(largest)) {
			largest = p
		}
	}
	if largest == nil || written*blameShare < largest.found[d.Signal]-d.Available {
		switch {
		case unmeasured == nil:
			w.startOver(slices.DeleteFunc(slices.Clone(all), func(p seen) bool { return !p.atLine(d) }), d)
		case unmeasured.atLine(d) && d.Available-w.ahead(d) < d.Hard+d.Margin/4:
			return unmeasured, nil
		}
		return nil, nil
	}
	if !largest.atLine(d) {
		return nil, nil
	}
	return largest, nil
}

// reclaim begins to delete for a pull that has reached its line. The controller does so only moments before
// the threshold, which is too late for it.
func (w *watcher) reclaim(ctx context.Context, p *pull, d Disk, disks []Disk) {
	on, need := d.Signal, max(d.aim()+w.ahead(d)-d.Available, 1)
	if i := slices.IndexFunc(disks, func(d Disk) bool { return d.Layers }); d.inodes() && i >= 0 {
		on, need = disks[i].Signal, disks[i].Margin // how many inodes a deletion frees shows only afterwards
	}
	w.start(func() {
		freed, err := within(ctx, Limit, func(ctx context.Context) (int64, error) {
			return w.parts.Free(ctx, on, need, "(during the pull of "+p.image+")")
		})
		if err != nil {
			w.parts.Log.Debug("making room for a pull failed, the pull goes on", zap.String("image", p.image), zap.Error(err))
			wait.For(ctx, retryRest, nil)
		} else if freed < need {
			w.change(func() { p.exhaustedOn, p.exhaustedAt = d.Signal, time.Now() })
		}
	})
}

// stop cancels all pulls of the image that has taken a disk to its line.
func (w *watcher) stop(ctx context.Context, all []seen, largest seen, d Disk) {
	written := d.of(largest.written)
	room := max(0, written+d.Available-d.line(largest.found[d.Signal]))
	refusal := Refusal{Mountpoint: d.Mountpoint, Inodes: d.inodes(), Need: max(d.of(largest.least), written), Room: room}
	for _, p := range all {
		if stored := p.stored; p.image == largest.image && w.cancel(p.pull, refusal, attempt{layers: largest.layers, on: d.Signal, tooLittle: written}) && stored.Lease != "" {
			w.start(func() { w.discard(ctx, p.image, stored) })
		}
	}
	w.startOver(all, d) // the others go on while its space comes back
	clear(w.speed)
}

// startOver treats pulls as if they began now, as far as one disk is concerned.
func (w *watcher) startOver(pulls []seen, d Disk) {
	for _, p := range pulls {
		if p.before == nil {
			p.before = map[engine.Signal]int64{}
		}
		p.before[d.Signal] = d.of(p.written)
		found := maps.Clone(p.found)
		found[d.Signal] = d.Available
		w.change(func() { p.pull.found = found })
	}
}

// cancel ends a pull and remembers it, and says whether it was still running.
func (g *Guard) cancel(p *pull, r Refusal, a attempt) (running bool) {
	a.at, r.Cancelled = time.Now(), true
	g.change(func() {
		if running = !p.cancelled && slices.Contains(g.pulls, p); running {
			p.cancelled = true
			g.rememberLocked(p.image, a)
		}
	})
	if running {
		p.abort <- g.refuse(p, r)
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
	g.parts.Log.Warn("deleting a cancelled pull's data failed; containerd keeps it for a day", zap.String("image", image), zap.Error(cmp.Or(err, ctx.Err())))
}
