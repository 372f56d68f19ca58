package control

import (
	"encoding/json"
	"maps"
	"slices"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/enginetest"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/record"
)

const (
	gib      = int64(1) << 30
	capacity = 100 * gib
	// short is the threshold for deletions and evictions.
	short = 10 * gib
)

var start = time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)

// sizes are the bytes of images or pods, by name.
type sizes = map[string]int64

// world is a node in virtual time that has unused images and pods, with a controller.
type world struct {
	available    int64
	images, pods sizes
	// imageFS is what is available on a second disk for the images; nil if there is only one.
	imageFS *int64
	// dryRun and passive are the settings.
	dryRun, passive bool
	// dead, unless nil, is what the next plan for containers picks from.
	dead *record.ContainerChoice
	// observed, unless nil, changes each observation; stepping gets the state before each step.
	observed func(*Observed)
	stepping func(State)

	observeError, planError, deleteError, evictError error
	// eats is how much is written after each deletion, and slow how long a deletion takes.
	eats int64
	slow time.Duration
	// late keeps the space of deleted images from coming back.
	late bool
	// fits answers [CheckPulls]; unsearched has plans say that there was nothing to search.
	fits, unsearched bool
	// holds keeps evicted pods on the node while it is set.
	holds bool
	// taken is what the pod "second" writes while another pod is evicted.
	taken int64

	t     *testing.T
	now   time.Time
	state State
	// leaving are the evictions that have not ended yet.
	leaving []Evict

	// done is what was deleted and evicted, and records is what was reported as news.
	done      []string
	records   []record.Record
	evictions []Evict
	// last is the report of the last pass, and deleted the target of the last deletion.
	last                     Report
	deleted                  Target
	observations, imagePlans int
}

// begin starts a controller on a node that its pods have filled. When the test ends, each record has to
// replay.
func begin(t *testing.T, w world) *world {
	t.Helper()
	w.t, w.now = t, start
	before := world{available: w.available, pods: w.pods, imageFS: w.imageFS, now: start}
	o := before.observe()
	w.resume(Saved{State: enginetest.Filled(o.Config, o.Input)})
	t.Cleanup(func() {
		for _, r := range w.records {
			if differences, err := record.Replay(r); err != nil || len(differences) > 0 {
				t.Errorf("replay: %v, %v", differences, err)
			}
		}
	})
	return &w
}

func (w *world) resume(s Saved) {
	w.state, w.leaving = New(Settings{Decider: "cleave", DryRun: w.dryRun, Evict: true, Passive: w.passive}, w.now), nil
	w.handle(Restore{s})
}

// restart replaces the controller with one that has only its saved state.
func (w *world) restart() {
	var saved Saved
	text, err := json.Marshal(w.state.Saved())
	if err != nil || json.Unmarshal(text, &saved) != nil {
		w.t.Fatalf("saved %s, %v", text, err)
	}
	w.resume(saved)
}

// run lets time pass.
func (w *world) run(d time.Duration) {
	end := w.now.Add(d)
	for {
		for !w.holds && len(w.leaving) > 0 {
			w.endEviction(w.evictError)
		}
		next := later(w.now, w.state.NextPoll())
		if next.After(end) {
			w.now = later(w.now, end)
			return
		}
		w.now = next
		w.handle(Polled{w.summary().Observe()})
	}
}

func later(a, b time.Time) time.Time { return slices.MaxFunc([]time.Time{a, b}, time.Time.Compare) }

// handle passes an event to the controller, and answers it until it is idle.
func (w *world) handle(e Event) {
	for e != nil {
		if w.stepping != nil {
			w.stepping(w.state)
		}
		var actions []Action
		w.state, actions = Step(w.state, w.now, e)
		e = nil
		for _, a := range actions {
			if e != nil {
				w.t.Fatalf("%T follows a request", a)
			}
			e = w.take(a)
		}
	}
}

func (w *world) take(a Action) Event {
	switch a := a.(type) {
	case Observe:
		return w.observe()
	case CheckPulls:
		return PullsChecked{w.fits}
	case Plan:
		return w.plan(a.Target)
	case Delete:
		return w.delete(a)
	case Evict:
		w.leaving, w.evictions = append(w.leaving, a), append(w.evictions, a)
		if !a.Resumed {
			w.done = append(w.done, "pod "+a.Eviction.UID)
		}
	case Report:
		if a.News {
			w.records = append(w.records, a.Record)
		}
		if a.Main {
			w.last = a
		}
	}
	return nil
}

func (w *world) summary() *engine.Summary {
	stats := func(available int64) *engine.FSStats {
		return &engine.FSStats{Time: w.now, AvailableBytes: new(uint64(available)), CapacityBytes: new(uint64(capacity)), UsedBytes: new(uint64(capacity - available))}
	}
	return &engine.Summary{NodeFS: stats(w.available), ImageFS: stats(*w.imageDisk()), ContainerFS: stats(*w.imageDisk())}
}

func (w *world) imageDisk() *int64 {
	if w.imageFS != nil {
		return w.imageFS
	}
	return &w.available
}

func threshold(signal engine.Signal, bytes int64) engine.Threshold {
	return engine.Threshold{Signal: signal, Value: engine.Value{Quantity: resource.NewQuantity(bytes, resource.BinarySI)}}
}

func (w *world) observe() Observed {
	if w.observations++; w.observeError != nil {
		return Observed{Err: w.observeError}
	}
	apart := w.imageFS != nil
	o := Observed{
		Input:  engine.Input{Now: w.now, Layout: &engine.Detected{ImageApart: apart, ContainerOffNode: apart}, Summary: w.summary(), Unattributed: enginetest.Attributed()},
		Config: engine.Config{Thresholds: []engine.Threshold{threshold(engine.NodeFSAvailable, short)}, TransitionPeriod: 5 * time.Minute, Options: engine.Cleave()},
		Images: garbage.ImagePolicy{HighPercent: 100}, Since: start.Add(-time.Hour),
	}
	o.Config.Options.Forecast = false // most tests are about the present state
	if apart {
		o.Config.Thresholds = append(o.Config.Thresholds, threshold(engine.ImageFSAvailable, short))
	}
	for _, uid := range slices.Sorted(maps.Keys(w.pods)) {
		used := &engine.FSStats{Time: w.now, UsedBytes: new(uint64(w.pods[uid]))}
		c := engine.ContainerStats{Name: "c", RootFS: used}
		if apart {
			c.Logs, c.RootFS = used, nil
		}
		o.Input.Pods = append(o.Input.Pods, engine.Pod{UID: uid, Namespace: "shop", Name: uid, Containers: []engine.Container{{Name: "c"}}})
		o.Input.Summary.Pods = append(o.Input.Summary.Pods, engine.PodStats{UID: uid, Containers: []engine.ContainerStats{c}, EphemeralStorage: used})
	}
	if w.observed != nil {
		w.observed(&o)
	}
	return o
}

// plan picks images by name. None is too old, and there is nothing else to delete.
func (w *world) plan(t Target) Planned {
	step := record.Step{Kind: t.Kind}
	if t.Kind == engine.DeadContainers && w.dead != nil {
		step.Containers, step.Items, w.dead = w.dead, w.dead.Items(), nil
	}
	if t.Kind != engine.UnusedImages {
		return Planned{Step: step}
	}
	if t.ByAge != nil {
		return Planned{}
	}
	if w.imagePlans++; w.planError != nil || w.unsearched {
		return Planned{Err: w.planError}
	}
	for _, id := range slices.Sorted(maps.Keys(w.images)) {
		if t.NeedBytes > 0 {
			step.Items = append(step.Items, record.Item{ID: id, Rule: "GAP-25", ExpectedBytes: new(w.images[id])})
			t.NeedBytes -= w.images[id]
		}
	}
	return Planned{Step: step}
}

func (w *world) delete(a Delete) Deleted {
	if w.deleted = a.Target; w.deleteError != nil {
		return Deleted{a.Step, w.deleteError}
	}
	for i, item := range a.Step.Items {
		if w.late {
			w.images[item.ID] = 0
		}
		a.Step.Items[i].ActualBytes = new(w.images[item.ID])
		*w.imageDisk() += w.images[item.ID] - w.eats
		delete(w.images, item.ID)
		w.done, w.now = append(w.done, "image "+item.ID), w.now.Add(w.slow)
	}
	return Deleted{Step: a.Step}
}

// endEviction ends the oldest eviction in progress.
func (w *world) endEviction(err error) {
	e := EvictionEnded{UID: w.leaving[0].Eviction.UID, Err: err}
	if w.leaving = w.leaving[1:]; err == nil {
		e.GainedBytes = new(w.pods[e.UID] - w.taken)
		if w.available += *e.GainedBytes; w.taken > 0 {
			w.pods["second"] += w.taken
		}
		delete(w.pods, e.UID)
	}
	w.handle(e)
}

// did checks all that was deleted and evicted so far.
func (w *world) did(want ...string) {
	w.t.Helper()
	if !slices.Equal(w.done, want) {
		w.t.Errorf("after %s done %q, want %q", w.now.Sub(start), w.done, want)
	}
}

// is checks the outcome of the last pass, and which pods are being evicted.
func (w *world) is(want engine.Outcome, leaving ...string) {
	w.t.Helper()
	if got := w.last.Record.Decision.Outcome; got != want || !slices.Equal(w.state.Leaving(), leaving) {
		w.t.Errorf("after %s %s with %q leaving, want %s with %q", w.now.Sub(start), got, w.state.Leaving(), want, leaving)
	}
}

// departures are the recorded ends of evictions.
func (w *world) departures() []record.Record {
	return slices.DeleteFunc(slices.Clone(w.records), func(r record.Record) bool { return r.Departure == nil })
}
