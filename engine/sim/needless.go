package sim

import (
	"slices"

	"github.com/cleave-cri/cleave/engine"
)

// Needless says whether one of cleave's evictions, an event of [Play], was for nothing. It plays the world
// again, with no eviction by cleave from that one on. It was for nothing if the disk then never meets one of
// the thresholds, and never fills up.
func Needless(w *World, evicted Event) bool {
	n, signal := newNode(w, CleaveProfile), engine.Signal(evicted.Detail)
	on := n.diskOf(n.cleave.decider, signal)
	short := func(t engine.Threshold) bool {
		o := engine.Observation{Available: on.free(), Capacity: on.spec.CapacityBytes}
		if t.Signal.Resource() == engine.Inodes {
			o = engine.Observation{Available: on.freeInodes(), Capacity: on.spec.Inodes}
		}
		return n.diskOf(n.cleave.decider, t.Signal) == on && t.Met(o)
	}
	for end := ticks(w.Lasts); n.now < end; n.advance(end) {
		if n.cleave.spares = n.now >= ticks(evicted.At); n.cleave.spares && (on.full() || slices.ContainsFunc(n.cleave.config.Thresholds, short)) {
			return false
		}
	}
	return true
}
