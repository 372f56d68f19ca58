package control

import (
	"testing"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/internal/policy"
)

// A process outside of all pods fills a disk. No pod is evicted, however often the controller is
// restarted.
func TestGAP9_WhoseGrowthItWasIsKnownAfterARestart(t *testing.T) {
	t.Parallel()
	w := begin(t, world{available: 40 * gib, pods: sizes{"first": 2 * gib, "second": gib}})
	w.observed = func(o *Observed) {
		o.Input.Unattributed = []engine.Unattributed{{Signal: engine.NodeFSAvailable, Bytes: 40*gib - w.available}}
	}
	w.run(time.Minute)
	w.available = 8 * gib
	for _, d := range []time.Duration{time.Minute, time.Minute, 10 * time.Millisecond, time.Minute, 10 * time.Minute} {
		w.run(d)
		w.restart()
	}
	w.did()
}

// An eviction that was decided but not begun counts towards no limit, and the pod may be evicted as
// if nothing had happened.
func TestAnEvictionThatDidNotBeginIsForgotten(t *testing.T) {
	t.Parallel()
	w := begin(t, world{available: 2 * gib, pods: sizes{"greedy": 30 * gib, "modest": gib}, holds: true})
	w.run(policy.PassWithin + time.Second)
	w.restart()
	if w.endEviction(ErrNotEvicted); len(w.state.Engine().Gone) > 0 || len(w.departures()) > 0 {
		t.Errorf("it counts: %+v, %+v", w.state.Engine().Gone, w.departures())
	}
	w.holds = false
	w.run(time.Minute)
	w.did("pod greedy", "pod greedy")
}
