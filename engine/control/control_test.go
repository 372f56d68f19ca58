package control

import (
	"errors"
	"reflect"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/engine"
)

// The same story is played twice. Each state of the first time, to which all later steps have been
// applied since, has to equal that of the second time before its step.
func TestStepLeavesItsStateAsItIs(t *testing.T) {
	t.Parallel()
	play := func(stepping func(State)) {
		w := begin(t, world{available: 50 * gib, images: sizes{"a": gib, "b": gib}, pods: sizes{"greedy": 30 * gib, "modest": gib}, stepping: stepping})
		w.observed = func(o *Observed) { forecast(time.Second)(o); collectAbove(40)(o) }
		w.run(2 * time.Minute)
		w.images, w.deleteError, w.evictError = sizes{"c": gib, "d": gib}, errors.New("in use"), errors.New("refused")
		w.write(44*gib, 256<<20)
		w.run(5 * time.Second)
		w.available, w.deleteError, w.evictError, w.holds = gib, nil, nil, true
		w.run(time.Minute)
		w.restart()
		w.holds = false
		w.run(time.Second)
		w.handle(SpaceFreed{"greedy"})
		w.run(time.Second)
		if _, there := w.pods["greedy"]; there || len(w.images) > 0 || len(w.departures()) < 2 {
			t.Errorf("the story is incomplete: %q", w.done)
		}
	}
	var states []State
	play(func(s State) { states = append(states, s) })
	n := 0
	play(func(s State) {
		if !reflect.DeepEqual(s, states[n]) { //nolint:govet // errors are part of the state, and have to be unchanged too
			t.Fatalf("state %d was changed to\n%+v, from\n%+v", n, states[n], s)
		}
		n++
	})
}

// A dry run and a pause decide and report, and do nothing else.
func TestADryRunDoesNothing(t *testing.T) {
	t.Parallel()
	for _, paused := range []bool{false, true} {
		w := begin(t, world{available: 2 * gib, images: sizes{"a": gib}, pods: sizes{"greedy": 30 * gib}, dryRun: !paused})
		w.handle(Pause{paused})
		w.run(time.Minute)
		w.did()
		w.is(engine.Pressure)
		if len(w.records) == 0 || len(w.records) > 3 || len(w.records[0].Steps) == 0 || len(w.records[0].Evicted) != 0 || w.last.Acted {
			t.Errorf("recorded %+v", w.records)
		}
		w.handle(Pause{})
		if w.run(time.Minute); paused {
			w.did("image a", "pod greedy")
		}
	}
}

func TestNothingIsDecidedWithoutAnObservation(t *testing.T) {
	t.Parallel()
	w := begin(t, world{available: 2 * gib, pods: sizes{"greedy": 30 * gib}, observeError: errors.New("no layout")})
	w.run(time.Minute)
	if w.did(); w.last.Main {
		t.Errorf("reported %+v", w.last)
	}
	w.observeError = nil
	w.run(engine.LongestRest + time.Second)
	w.did("pod greedy")
}
