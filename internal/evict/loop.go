package evict

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/semaphore"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/internal/node"
)

// Node is the node as the loop needs it.
type Node interface {
	// Poll measures the filesystems.
	Poll() (*engine.Summary, error)
	Observe() node.Observation
}

// Reclaimer deletes; [reclaim.Reclaimer] implements it.
type Reclaimer interface {
	Plan(ctx context.Context, t control.Target) (record.Step, error)
	Run(ctx context.Context, t control.Target, step record.Step) (record.Step, error)
}

// Evictor evicts pods; [PodEvictor] implements it.
type Evictor interface {
	// Evict evicts a pod and returns when it is gone, or when it is clear that it stays. The results are
	// those of a [control.EvictionEnded]; hard is as in [control.Leaving].
	Evict(ctx context.Context, e engine.Eviction, hard bool) (gainedBytes *int64, _ error)
	// Await is Evict for a pod whose eviction has begun earlier: it only waits.
	Await(ctx context.Context, e engine.Eviction, hard bool) (gainedBytes *int64, _ error)
	// Remains finds the files of a pod that is about to be evicted; nil if they can't be found.
	Remains(ctx context.Context, e engine.Eviction) Remains
}

// Remains waits until a pod's files are deleted and their space has come back, and says whether it
// has; false if that is unknown.
type Remains func(ctx context.Context) bool

// Memory keeps the controller's state for the next process.
type Memory interface {
	// Restore is called once, when the node is first known.
	Restore() control.Saved
	// Keep is called after each change. It must not block.
	Keep(control.Saved)
}

// Parts are what a loop works with. Evictor is needed only with Settings.Evict.
type Parts struct {
	Settings  control.Settings
	Node      Node
	Reclaimer Reclaimer
	Evictor   Evictor
	Memory    Memory
	Pause     *Pause
	// Fits answers [control.CheckPulls]; nil where pulls are not guarded.
	Fits func(context.Context, engine.Signal) bool
	// Leftovers are the kinds that are collected beside the controller, each with the pause between two
	// collections.
	Leftovers map[engine.Reclaim]time.Duration
	// Sooner ends that pause for a kind.
	Sooner map[engine.Reclaim]chan struct{}
	// Report gets each report, after the status has it. It must not block.
	Report func(control.Report)
	Log    *zap.Logger
}

// Loop runs the controller against a node. Its methods may be called from several goroutines.
type Loop struct {
	Parts
	// deleteLock is held during deletions: for a whole pass, or for one item of a collection.
	deleteLock *semaphore.Weighted
	// collectLock is held during a collection, from the plan to the end. deleteLock may be taken
	// while it is held.
	collectLock *semaphore.Weighted
	// sweepLock is held during a collection of leftovers, and no other lock with it.
	sweepLock *semaphore.Weighted
	// events carries EvictionEnded and SpaceFreed from background evictions to Run.
	events chan control.Event
	// running says that this process acts, and not its predecessor or successor.
	running atomic.Bool
	relief  atomic.Pointer[control.Relief]

	mu     sync.Mutex
	status Status // guarded by mu
}

// NewLoop returns a loop, which does nothing until it is run.
func NewLoop(p Parts) *Loop {
	return &Loop{
		Parts: p, status: Status{Settings: p.Settings}, events: make(chan control.Event),
		deleteLock: semaphore.NewWeighted(1), collectLock: semaphore.NewWeighted(1), sweepLock: semaphore.NewWeighted(1),
	}
}

// Relief is what the controller is doing about shortages; zero while it may not act. It does not block.
func (l *Loop) Relief() control.Relief {
	if r := l.relief.Load(); r != nil && l.MayAct() == nil {
		return *r
	}
	return control.Relief{}
}

// driver is the state of [Loop.Run].
type driver struct {
	loop  *Loop
	state control.State
	// restored says that state includes that of an earlier process.
	restored bool
	// holdsDelete and holdsCollect say whether the driver holds deleteLock and collectLock.
	holdsDelete, holdsCollect bool
	// observation is the first one of the pass in progress.
	observation *node.Observation
	// logged is the last error of each kind of reclaim for each signal: passes are a second apart, and
	// the log is on a full disk.
	logged     map[control.Target]string
	background sync.WaitGroup
}

// Run watches the disks until ctx ends. It returns when everything that it has started has ended.
func (l *Loop) Run(ctx context.Context) {
	d := &driver{loop: l, state: control.New(l.Settings, time.Now()), logged: map[control.Target]string{}}
	l.running.Store(true)
	defer d.background.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // otherwise a panic would wait for the background for ever
	defer l.running.Store(false)
	for kind, every := range l.Leftovers {
		d.background.Go(func() { l.keepSweeping(ctx, kind, every) })
	}
	poll := time.NewTimer(0)
	defer poll.Stop()
	for {
		select {
		case <-ctx.Done():
			if d.state.Collecting() {
				d.handle(ctx, control.Polled{}) // it reports what was deleted so far
			}
			return
		case e := <-l.events:
			d.handle(ctx, e)
			d.save()
		case <-poll.C:
			var e control.Polled
			if s, err := l.Node.Poll(); err == nil {
				e.Seen = s.Observe()
			}
			d.handle(ctx, e)
		}
		poll.Reset(time.Until(d.state.NextPoll()))
	}
}

// handle passes an event to the controller, and takes its actions until it is idle.
func (d *driver) handle(ctx context.Context, e control.Event) {
	defer d.release()
	for e != nil {
		d.state, _ = control.Step(d.state, time.Now(), control.Pause{On: d.loop.Pause.State().On() || ctx.Err() != nil})
		e = d.step(ctx, e)
	}
	if d.observation = nil; d.holdsDelete {
		d.save()
	}
}

// release gives back the lock on deletions, if the driver holds it.
func (d *driver) release() {
	if d.holdsDelete {
		d.holdsDelete = false
		d.loop.deleteLock.Release(1)
	}
}

// step is one step of the controller. It returns the answer to its request, if it has one.
func (d *driver) step(ctx context.Context, e control.Event) (answer control.Event) {
	var actions []control.Action
	d.state, actions = control.Step(d.state, time.Now(), e)
	d.loop.relief.Store(new(d.state.Relief()))
	if d.holdsCollect && !d.state.Collecting() {
		d.holdsCollect = false
		d.loop.collectLock.Release(1)
	}
	for _, a := range actions {
		switch a := a.(type) {
		case control.Observe:
			answer = d.observe(ctx)
		case control.CheckPulls:
			answer = control.PullsChecked{Fit: d.loop.Fits != nil && d.loop.Fits(ctx, a.Signal)}
		case control.Plan:
			answer = d.plan(ctx, a.Target)
		case control.Delete:
			answer = d.delete(ctx, a)
		case control.Evict:
			d.save() // the pod's replacement may arrive before the pass ends
			d.background.Go(func() { d.loop.evict(ctx, a) })
		case control.Report:
			if a.Main {
				d.loop.notePass(a, *d.observation, d.state)
			}
			d.loop.report(a)
		}
	}
	return answer
}

// lockDeletes takes the lock on deletions, until the controller is idle.
func (d *driver) lockDeletes(ctx context.Context) (err error) {
	if !d.holdsDelete {
		err = d.loop.deleteLock.Acquire(ctx, 1)
		d.holdsDelete = err == nil
	}
	return err
}

func (d *driver) observe(ctx context.Context) control.Observed {
	if err := cmp.Or(d.lockDeletes(ctx), ctx.Err()); err != nil {
		return control.Observed{Err: err}
	}
	o := d.loop.Node.Observe()
	if d.observation == nil {
		if d.observation = &o; o.Err != nil {
			d.loop.noteProblem(o.Err)
		}
	}
	if o.Err == nil && !d.restored {
		d.restored = true
		d.step(ctx, control.Restore{Saved: d.loop.Memory.Restore()})
		o.Since = d.loop.Node.Observe().Since // the saved state may have proved to be about other disks
	}
	return o.Observed
}

func (d *driver) plan(ctx context.Context, t control.Target) control.Planned {
	if d.state.Collecting() && !d.holdsCollect {
		if d.holdsCollect = d.loop.collectLock.TryAcquire(1); !d.holdsCollect {
			return control.Planned{Err: control.ErrBusy}
		}
	}
	step, err := d.loop.Reclaimer.Plan(ctx, t)
	if err != nil || len(step.Items) == 0 {
		d.logOutcome(ctx, t, err)
	}
	return control.Planned{Step: step, Err: err}
}

func (d *driver) delete(ctx context.Context, a control.Delete) control.Deleted {
	if err := d.lockDeletes(ctx); err != nil {
		return control.Deleted{Step: a.Step, Err: err}
	}
	step, err := d.loop.run(ctx, a.Target, a.Step)
	d.logOutcome(ctx, a.Target, err)
	return control.Deleted{Step: step, Err: err}
}

// run deletes the items of a step. A pause ends it at once.
func (l *Loop) run(ctx context.Context, t control.Target, step record.Step) (record.Step, error) {
	ctx, end := l.Pause.during(ctx)
	defer end()
	if err := context.Cause(ctx); err != nil {
		return step, err
	}
	return l.Reclaimer.Run(ctx, t, step)
}

// logOutcome logs the error of a reclaim, unless it is the same as the last one.
func (d *driver) logOutcome(ctx context.Context, t control.Target, err error) {
	if errors.Is(err, control.ErrTooEarly) {
		err = control.ErrTooEarly // without the time that is left, which changes with each pass
	}
	if key := (control.Target{Kind: t.Kind, Signal: t.Signal}); err == nil {
		delete(d.logged, key)
	} else if ctx.Err() == nil && err.Error() != d.logged[key] {
		d.logged[key] = err.Error()
		d.loop.Log.Warn("reclaim failed", zap.String("kind", string(t.Kind)), zap.Error(err))
	}
}

// evict evicts a pod or waits for its eviction, and sends the events about its end.
func (l *Loop) evict(ctx context.Context, a control.Evict) {
	pod, ends := a.Eviction, l.Evictor.Await
	if !a.Resumed {
		ends = l.Evictor.Evict
		l.Log.Warn("evicting a pod", zap.String("pod", pod.Namespace+"/"+pod.Name), zap.String("uid", pod.UID), zap.String("cause", string(pod.Cause)))
	}
	var remains Remains
	if a.HadBytes != nil {
		remains = l.Evictor.Remains(ctx, pod)
	}
	e := control.EvictionEnded{UID: pod.UID}
	act, end := l.Pause.during(ctx)
	e.GainedBytes, e.Err = ends(act, pod, a.Hard)
	paused := act.Err() != nil && ctx.Err() == nil
	if end(); paused { // the pod's state shows whether it was evicted by then
		e.GainedBytes, e.Err = l.Evictor.Await(ctx, pod, a.Hard)
	}
	if l.send(ctx, e) && (e.Err == nil || errors.Is(e.Err, control.ErrGone)) && remains != nil && remains(ctx) {
		l.send(ctx, control.SpaceFreed{UID: pod.UID})
	}
}

// send passes an event to the controller, unless ctx has ended: the next process finds out then.
func (l *Loop) send(ctx context.Context, e control.Event) bool {
	if ctx.Err() != nil {
		return false
	}
	select {
	case l.events <- e:
		return true
	case <-ctx.Done():
		return false
	}
}

// save publishes the controller's state, and keeps it for the next process.
func (d *driver) save() {
	if d.restored {
		d.loop.update(func(s *Status) { s.follow(d.state) })
		d.loop.Memory.Keep(d.state.Saved())
	}
}
