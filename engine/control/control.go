// Package control is the controller that keeps a node's disks from filling up. [Step] is a pure
// function from a state and an event to the next state and the actions to take. `cleave serve` runs
// it against a real node, and engine/sim against a simulated one.
//
// Package engine finds what is short and which pod has caused it, and internal/policy decides what is done. This
// package gathers the facts for both, and carries out the verdict:
//
//   - The filesystems are polled ten times a second, and less often far from all thresholds.
//     A pass begins when available space nears a threshold, or when the engine's rest is over.
//   - Under pressure a pass reclaims, kind by kind. Then it observes the node again, and only if that
//     was not enough it evicts a pod.
//   - A second short filesystem is reclaimed in the same pass: evicting a pod for one disk takes
//     minutes, and must not delay the reclaim on another.
//   - While an eviction is in progress no other begins, but passes still decide and report.
//   - While it is ending a shortage the kubelet waits; see [Wait]. Most pods are evicted only then.
//   - Between passes it collects images and dead containers by the kubelet's settings.
//
// Like engine it has no clock and does no I/O.
package control

import (
	"maps"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/record"
)

// Settings say what a controller may do.
type Settings struct {
	// Decider is the name under which decisions are recorded.
	Decider string
	// DryRun decides and reports, but neither deletes nor evicts.
	DryRun bool
	// Evict allows evictions.
	Evict bool
	// HostFiles adds [engine.HostFiles] to each reclaim, and Orphans adds [engine.Orphans].
	HostFiles, Orphans bool
	// Passive deletes nothing, except just before an eviction.
	Passive bool
}

// State is what a controller remembers between two steps. It is immutable.
type State struct {
	settings Settings
	paused   bool
	engine   engine.State
	// config, images and since are those of the last pass.
	config engine.Config
	images garbage.ImagePolicy
	since  time.Time

	polls     polls
	reclaims  reclaims
	evictions evictions
	relief    Relief
	// At most one of pass and collection is in progress.
	pass       pass
	collection collection
	// reported is what the last pass decided.
	reported reportKey
}

// New returns the state of a controller that starts now, without any history.
func New(s Settings, now time.Time) State {
	return State{settings: s, collection: collection{next: now.Add(CollectPeriod)}}
}

// Engine is the engine's state after the last pass, with what was deleted and evicted since.
func (s State) Engine() engine.State { return s.engine }

// Config is the engine's configuration in the last decision; the zero value before the first.
func (s State) Config() engine.Config { return s.config }

// Collecting says that a routine collection is in progress.
func (s State) Collecting() bool { return s.collection.active }

// Step applies an event that happened now.
//
// The actions are to be taken in order. If the last one is a request, its answer has to be the next
// event; only [Pause] and [Restore] may come before it. Otherwise the controller is idle, and wants a
// [Polled] at [State.NextPoll].
func Step(s State, now time.Time, e Event) (State, []Action) {
	c := controller{State: s, now: now}
	switch e := e.(type) {
	case Pause:
		c.paused = e.On
	case Restore:
		c.restore(e.Saved)
	case Polled:
		c.polled(e.Seen)
	case Observed:
		c.observed(e)
	case PullsChecked:
		c.pullsChecked(e.Fit)
	case Planned:
		c.planned(e)
	case Deleted:
		c.deleted(e)
	case EvictionEnded:
		c.evictionEnded(e)
	case SpaceFreed:
		if c.engine = c.engine.Arrived(e.UID); len(c.engine.Met) > 0 {
			c.passNow()
		}
	}
	c.relief.stepAt = now
	return c.State, c.actions
}

// controller is one step in progress. It changes its own copy of the state, and clones a map or a slice
// before it writes to it.
type controller struct {
	State
	now     time.Time
	actions []Action
}

func (c *controller) do(a Action) { c.actions = append(c.actions, a) }

// dryRun says that nothing may be deleted or evicted now.
func (c *controller) dryRun() bool { return c.settings.DryRun || c.paused }

func (c *controller) newRecord(in engine.Input) record.Record {
	return record.Record{Format: record.Format, Engine: engine.Version, Decider: c.settings.Decider, Input: in}
}

func (c *controller) planned(e Planned) {
	if c.collection.active {
		c.collectionPlanned(e)
		return
	}
	c.reclaimPlanned(e)
}

func (c *controller) deleted(e Deleted) {
	c.reclaims.noteDelay(e.Step)
	if c.collection.active {
		c.collectionDeleted(e)
		return
	}
	c.reclaimDeleted(e)
}

// with is a copy of a map in which a key has a value.
func with[K comparable, V any](m map[K]V, key K, value V) map[K]V {
	out := make(map[K]V, len(m)+1)
	maps.Copy(out, m)
	out[key] = value
	return out
}

// without is a map without a key. It does not change m.
func without[K comparable, V any](m map[K]V, key K) map[K]V {
	if _, ok := m[key]; ok {
		m = maps.Clone(m)
		delete(m, key)
	}
	return m
}
