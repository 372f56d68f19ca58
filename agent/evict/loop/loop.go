// Package loop keeps a node's disks from filling up: observe, decide, act, record. The decisions
// come from engine, the choice of what to delete from engine/garbage; deletions and evictions are
// carried out behind [Reclaimer] and [Evictor]. This package has the order of things:
//
//   - A glance at the filesystems ten times a second, and more often the sooner a threshold may be
//     met; a pass when available space nears a threshold, or when the engine's rest is over.
//   - In a pass with pressure: the planned reclaim, step by step; then a new look, and only if that
//     was not enough, an eviction.
//   - Other short filesystems are reclaimed in the same pass: evicting a pod for one disk takes
//     minutes, and must not delay the reclaim on another.
//   - One action at a time. An eviction in progress keeps others from beginning, but passes still
//     decide and record.
//   - Between passes, collection of images and dead containers as the kubelet does it, but exact
//     and at once.
//
// It imports engine and the packages below it, and nothing else of this module. Only agent/evict
// may import it.
package loop

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
)

const (
	// glancePeriod is how often the filesystems are checked; one glance is a statfs(2) for each,
	// some microseconds.
	glancePeriod = 100 * time.Millisecond
	// glanceLeast is the shortest such period, while a disk fills up so fast that a threshold may
	// be met before the next glance.
	glanceLeast = 5 * time.Millisecond
	// collectPeriod is how often images and dead containers are collected while no disk is short.
	collectPeriod = 10 * time.Second
	// fruitlessPeriod is that period after a collection that found nothing, or failed: on a node of
	// many images that are all in use, a search is work for containerd.
	fruitlessPeriod = time.Minute
	// blindRest is the pause after a pass that could not look at the node: a disk may be filling
	// up.
	blindRest = time.Second
	// retries is how often in a row a plan that failed is repeated before pods may be evicted
	// instead.
	retries = 3
	// rankedFor is how old a ranking may be for an eviction: deleting takes minutes, and the pod
	// with the highest usage may have ended since.
	rankedFor = 10 * time.Second
	// leastLead and mostLead bound how long before a threshold is met a reclaim begins, once the
	// duration of deletions is known; it is remembered for leadFor. The first deletion on a disk
	// that has just begun to fill up takes longest.
	leastLead, mostLead = 500 * time.Millisecond, 10 * time.Second
	leadFor             = 30 * time.Second
	// trendApart is the time between the glances whose difference shows that a threshold is about
	// to be met.
	trendApart = 50 * time.Millisecond
	// firstPause is the pause after an eviction that failed; it doubles with each further one up to
	// lastPause.
	firstPause, lastPause = time.Second, time.Minute
)

// Want is a request for one kind of reclaim.
type Want struct {
	// Signal is the signal that is short, or that is collected for without pressure.
	Signal engine.Signal
	// NeedBytes is how much should come free, garbage.Everything for as much as possible.
	NeedBytes int64
	// Pressure says that a threshold is met, and that this is no routine collection.
	Pressure bool
	// Forecast says that the threshold is not met yet, but will be in moments.
	Forecast bool
}

// ErrUnknown says that it can't be determined what may be deleted, because a fact is missing, as
// while the runtime does not answer: no plan has failed, there is none.
var ErrUnknown = errors.New("reclaimable items unknown")

// Reclaimer carries out one kind of reclaim.
type Reclaimer interface {
	// Plan picks the items of a step, and changes nothing. It may be called concurrently. An error
	// wraps [ErrUnknown] if it can't be determined what may be deleted; other errors count like
	// those of Run.
	Plan(ctx context.Context, want Want) (record.Step, error)
	// Run carries out a step that was planned for want and returns it with the outcome of each
	// item. It checks each item again just before deleting it. An error wraps [ErrUnknown] if that
	// is the reason.
	Run(ctx context.Context, want Want, step record.Step) (record.Step, error)
}

// ErrGone says that a pod is gone without having been evicted.
var ErrGone = errors.New("the pod ended by itself")

// Evictor evicts pods.
type Evictor interface {
	// Evict evicts a pod and returns when it is gone, or when it is clear that it stays, with the
	// reason. hard says that the reason is a hard threshold or a limit of the pod's own; the grace
	// period alone does not show that, since it is 0 for soft thresholds, too. An error wraps
	// [ErrGone] if the pod was gone before it was evicted. gainedBytes is by how much the available
	// space has grown on the short filesystem, nil if that was not measured.
	Evict(ctx context.Context, e engine.Eviction, hard bool) (gainedBytes *int64, _ error)
	// Await is Evict for a pod that an earlier loop has evicted: it only waits. An error wraps
	// [ErrNotTold] if the pod is not being terminated.
	Await(ctx context.Context, e engine.Eviction, hard bool) (gainedBytes *int64, _ error)
}

// Remains waits until a pod's files are deleted and their space has come back, and says whether it
// has; false if that is unknown.
type Remains func(ctx context.Context) bool

// Parts are what a loop consists of. Look, Glance, Config and Log are required.
type Parts struct {
	// Decider is the name under which decisions are recorded.
	Decider string
	// Look returns the present state. The filesystems' figures are read anew; pods' may be some
	// seconds old, as their times show.
	Look func(ctx context.Context) (engine.Input, error)
	// Glance reads only what is available on the filesystems.
	Glance func(ctx context.Context) (engine.Observations, error)
	// Config returns how to decide about that state: thresholds depend on capacities and on the
	// kubelet's settings, which may both change. With an error nothing is decided; it is logged.
	Config func(in engine.Input) (Setup, error)
	// Reclaimers are the reclaimers by kind; a kind without one is skipped, which is reported.
	Reclaimers map[engine.Reclaim]Reclaimer
	// Collectors collect garbage while no disk is short, one after the other.
	Collectors []Collector
	// Fits, unless nil, says that room was made for what fills a signal's filesystem, and that it has
	// not taken more so far. A forecast does not know that it will end.
	Fits func(ctx context.Context, signal engine.Signal) bool
	// Leftovers are collected beside the passes.
	Leftovers []Leftovers
	// Evictor evicts pods; nil only reports.
	Evictor Evictor
	// Remains finds the files of a pod that is about to be evicted; nil if they can't be found.
	Remains func(e engine.Eviction) Remains
	// Record stores what was decided and done; nil for nowhere. acted says that something was
	// deleted or evicted.
	Record func(r record.Record, acted bool)
	// Passed is called after every pass, even if it is not recorded; nil for none. It must not
	// block.
	Passed func(r record.Record)
	// Observe decides and records, and does nothing else.
	Observe bool
	// Pause does so temporarily; nil for never.
	Pause *Pause
	// Unsure says why no pod may be evicted although a decision wants it: a fact that this needs
	// was lost with a restart, or is not known yet; empty if all are known. It gets the record of
	// the pass, after the reclaim. nil for never.
	Unsure func(r record.Record) string
	// Restore returns the state of an earlier loop; it is called before the first decision, once
	// the node's state is known. nil for none.
	Restore func() Carried
	// Keep saves the state that the next loop needs, after each change; nil for nowhere. It must
	// not block.
	Keep func(c Carried)
	Log  *zap.Logger
}

// Setup is the configuration of a decision.
type Setup struct {
	Config engine.Config
	// Overlaps are thresholds of ours that are not above the kubelet's. Config.Thresholds does not
	// have them.
	Overlaps []engine.Overlap
	// Missing are signals for which no threshold can be derived at the moment.
	Missing []engine.Signal
}

// Loop is the loop. Its methods may be called from several goroutines.
type Loop struct {
	parts Parts

	// acting is held during deletions, for a whole pass or for one item of a collection.
	acting turn
	// collecting is held during a collection, from the plan to the end; acting may be taken while
	// it is held.
	collecting turn
	// sweeping is held during a collection of leftovers, and no other lock with it.
	sweeping turn
	// evicted receives evictions that have ended.
	evicted chan departure
	// arrived receives the UIDs of evicted pods whose files are deleted and whose space is back.
	arrived chan string

	mu     sync.Mutex
	status Status // guarded by mu
	// last is the record of the last pass; guarded by mu; nil before it, and while nothing can be
	// decided.
	last *record.Record

	// Used only by the goroutine of Run.
	state engine.State
	// restored says that state includes that of an earlier loop.
	restored  bool
	lines     []line
	leaving   map[string]departure
	surprises int
	// held is why the last pass evicted no pod although a reclaim was not done.
	held string
	// unsure says that the reason is a fact that is not known yet.
	unsure bool
	// outrun says that the last pass freed all that was needed, but the space is already used
	// again.
	outrun bool
	// said is what the last pass decided, about the signal about.
	said  string
	about engine.Signal
	// failures counts the evictions that failed in a row; no other begins until notBefore.
	// softFailed says that the last one was for a soft threshold.
	softFailed bool
	failures   int
	notBefore  time.Time
	// fruitless is when each collector last found nothing, by its name.
	fruitless map[string]time.Time
	// config is the configuration of the last pass, trend what the last glances have seen.
	config engine.Config
	trend  engine.Trend
	// lasted is how long each deletion of the last reclaim took, which ended at measured.
	lasted   time.Duration
	measured time.Time
	// empty is when each kind of reclaim last found nothing; a deletion or the end of a pod clears
	// it.
	empty map[errand]time.Time
	// undone is the last error of each kind of reclaim, as it was logged.
	undone map[errand]string
}

// errand is a kind of reclaim for a signal.
type errand struct {
	signal engine.Signal
	kind   engine.Reclaim
}

// New returns a loop, which does nothing until [Loop.Run].
func New(p Parts) *Loop {
	if p.Pause == nil {
		p.Pause = &Pause{}
	}
	return &Loop{
		parts: p, acting: newTurn(), collecting: newTurn(), sweeping: newTurn(), evicted: make(chan departure), arrived: make(chan string), leaving: map[string]departure{},
		fruitless: map[string]time.Time{}, empty: map[errand]time.Time{}, undone: map[errand]string{},
	}
}

// observes says that nothing may be deleted or evicted now.
func (k *Loop) observes() bool { return k.parts.Observe || k.parts.Pause.Why() != "" }

// Run watches the disks until ctx ends. It returns when everything that it has started has ended.
func (k *Loop) Run(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	ended, stop := context.WithCancel(ctx)
	defer stop()
	for _, l := range k.parts.Leftovers {
		running.Go(func() { k.keepSweeping(ended, l) })
	}
	glance := time.NewTimer(glancePeriod)
	defer glance.Stop()
	var last glimpse
	next, collect := time.Now(), time.Now().Add(collectPeriod)
	var passed time.Time
	for {
		now := time.Now()
		if !now.Before(next) {
			next = now.Add(k.pass(ended, &running))
			k.carry()
			passed = now
		}
		if !now.Before(collect) {
			k.collect(ended)
			collect = time.Now().Add(collectPeriod)
		}
		select {
		case <-ctx.Done():
			return
		case d := <-k.evicted:
			if k.left(d); d.err == nil {
				next = time.Now()
			}
			k.carry()
		case uid := <-k.arrived:
			k.state = k.state.Arrived(uid)
			k.carry()
			if len(k.state.Met) > 0 {
				next = time.Now()
			}
		case <-glance.C:
			wait := glancePeriod
			// A failed glance means nothing; the next pass finds out why.
			if seen, err := k.parts.Glance(ended); err == nil {
				this := glimpse{time.Now(), seen}
				if near(k.lines, seen) || k.comes(this) && this.at.Sub(passed) >= engine.ShortestRest {
					next = this.at
				}
				wait, last = soon(k.lines, last, this), this
			}
			glance.Reset(wait)
		}
	}
}

// pass looks, decides, acts and records. It returns the longest time until the next pass.
func (k *Loop) pass(ctx context.Context, running *sync.WaitGroup) time.Duration {
	if k.acting.take(ctx) != nil {
		return engine.LongestRest
	}
	defer k.acting.give()
	in, setup, err := k.look(ctx)
	if ctx.Err() != nil {
		return engine.LongestRest
	}
	if err != nil {
		k.lines = nil // they are outdated; each glance would be near them
		k.blind(err)
		return blindRest
	}
	k.restore(ctx, running)
	setup.Config = k.leading(setup.Config)
	k.config = setup.Config
	before, trend := k.state, k.state.Trend
	if k.comesBy(in) {
		before.Trend = k.trend // glances notice it sooner than passes
	}
	r := record.Record{Format: record.Format, Engine: engine.Version, Decider: k.parts.Decider, Config: setup.Config, State: before, Input: in}
	k.state, r.Decision = setup.Config.Sync(before, in)
	r.Next = k.state
	if setup.Config.Options.Forecast && in.Summary != nil {
		k.state.Trend = trend.Add(in.Summary.Observe(), in.Now) // a forecast for the day needs more than the last second
	}
	r = k.postponed(ctx, r)
	acted := k.carryOut(ctx, setup.Config, &r, running)
	k.note(setup, in, r, acted)
	k.elsewhere(ctx, r)
	if k.parts.Passed != nil {
		k.parts.Passed(r)
	}
	if in.Summary == nil {
		return engine.LongestRest
	}
	seen := in.Summary.Observe()
	k.lines = linesOf(setup.Config, seen)
	if r.After != nil { // the threshold that was met is a line again
		k.lines = linesOf(setup.Config, r.After.Observe())
	}
	switch {
	case k.unsure, k.held != "" && k.surprises > retries:
		return blindRest
	case k.surprises > 0, k.outrun, r.Decision.Hold != nil && r.Decision.Hold.Late:
		return engine.ShortestRest
	}
	return setup.Config.Rest(k.state.Trend, k.state, seen, in.Now)
}

func (k *Loop) look(ctx context.Context) (engine.Input, Setup, error) {
	in, err := k.parts.Look(ctx)
	if err != nil {
		return engine.Input{}, Setup{}, fmt.Errorf("observe the node: %w", err)
	}
	setup, err := k.parts.Config(in)
	if err != nil {
		return engine.Input{}, Setup{}, fmt.Errorf("read the thresholds: %w", err)
	}
	return in, setup, nil
}

// carryOut carries out a decision and adds the outcome to the record. It says whether anything was
// deleted or evicted.
func (k *Loop) carryOut(ctx context.Context, c engine.Config, r *record.Record, running *sync.WaitGroup) (acted bool) {
	d := r.Decision
	if k.held, k.unsure, k.outrun = "", false, false; d.Outcome != engine.Pressure {
		k.surprises = 0 // no plan has to be repeated
	}
	switch d.Outcome {
	case engine.OverLimit:
		if k.mayNot(*r) {
			return acted
		}
		for _, e := range d.Limits {
			acted = k.evict(ctx, r, e, running) || acted
		}
	case engine.Foreseen:
		if k.parts.Fits != nil && k.parts.Fits(ctx, d.Threshold.Signal) {
			break
		}
		acted, _ = k.reclaim(ctx, r) //nolint:errcheck // what fails now is retried when the disk is short, and was logged
	case engine.Pressure:
		var err error
		acted, err = k.reclaim(ctx, r)
		if err != nil && ctx.Err() != nil {
			return acted
		}
		if errors.Is(err, ErrUnknown) || err != nil && k.surprises < retries {
			k.surprises++
			k.held = err.Error()
			return acted // no pod is evicted because a plan failed, or because there is none
		}
		k.surprises = 0
		if len(d.Reclaim) > 0 && !k.observes() && k.enough(ctx, c, r) {
			return acted
		}
		if k.outrun = err == nil && d.NeedBytes != nil && promised(r.Steps) >= *d.NeedBytes; k.outrun {
			return acted // the space is already used again: there may be more to delete
		}
		if d.Victim == nil || acted && time.Since(r.Input.Now) > rankedFor {
			return acted // the next pass, within a second or so, ranks again
		}
		if k.mayNot(*r) {
			return acted
		}
		for _, e := range append([]engine.Eviction{*d.Victim}, d.Further...) {
			acted = k.evict(ctx, r, e, running) || acted
		}
	}
	return acted
}

// mayNot says whether no pod may be evicted because a fact is missing, and notes which.
func (k *Loop) mayNot(r record.Record) bool {
	if k.parts.Unsure == nil {
		return false
	}
	k.held = k.parts.Unsure(r)
	k.unsure = k.held != ""
	return k.unsure
}
