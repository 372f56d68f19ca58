package control

import (
	"time"

	"github.com/cleave-cri/cleave/engine"
)

// Saved is what the next controller needs, after a restart or a handover. Its JSON is a file format.
type Saved struct {
	// State is the engine's state after the last pass.
	State engine.State `json:"state"`
	// Leaving are the evicted pods that are not gone yet, by the time of their eviction.
	Leaving []Leaving `json:"leaving,omitempty"`
	// Waiting is ignored.
	//
	// Deprecated: holds follow from the evictions in State.
	Waiting map[string]engine.Signal `json:"waiting,omitempty"`
}

// Leaving is a pod that is being evicted.
type Leaving struct {
	Eviction engine.Eviction `json:"eviction"`
	// Hard says that the reason is a hard threshold or a limit of the pod's own. The grace period alone
	// does not show that, since it may be 0 for soft thresholds, too.
	Hard bool `json:"hard,omitempty"`
	// Told is when the eviction began.
	Told time.Time `json:"told"`
	// Signal is the signal that it is evicted for.
	Signal engine.Signal `json:"signal"`
	// HadBytes is the pod's usage on the short filesystem, nil while unknown; AvailableBytes is
	// what was available there before. For a signal of inodes both are numbers of inodes.
	HadBytes       *int64 `json:"hadBytes,omitempty"`
	AvailableBytes int64  `json:"availableBytes"`
}

// refusable says that a disruption budget has the last word.
func (l Leaving) refusable() bool { return !l.Hard || l.Eviction.LeavesData() }

// freesInTime reports whether the eviction frees space, and can end while a call of the kubelet waits.
func (l Leaving) freesInTime() bool {
	return !l.Eviction.LeavesData() && float64(l.Eviction.GraceSeconds) < WaitLimit.Seconds()
}

// expectedBytes is the space that the eviction should free; nil if it is unknown, or for inodes.
func (l Leaving) expectedBytes() *int64 {
	if l.Signal.Resource() != engine.EphemeralStorage {
		return nil
	}
	return l.HadBytes
}

// Saved returns what the next controller needs.
func (s State) Saved() Saved {
	return Saved{State: s.engine, Leaving: s.evictions.leaving}
}

// LongestGap is how long no controller may run, and the node still count as watched without a break:
// enough for an upgrade or a reboot.
const LongestGap = 10 * time.Minute

// After is what still holds after a time in which no controller ran.
func (s Saved) After(gap time.Duration) Saved {
	if gap > engine.LongestRest {
		s.State.Met, s.State.Trend = nil, nil
	}
	if gap > LongestGap {
		s.State = s.State.WithoutRecent()
		s.State.Freed, s.Leaving = nil, nil
	}
	return s
}

func (c *controller) restore(s Saved) {
	if c.engine = s.State; c.settings.DryRun || !c.settings.Evict {
		return // it evicts no pods, so it waits for none
	}
	c.evictions.leaving = s.Leaving
	for _, l := range s.Leaving {
		c.do(Evict{Leaving: l, Resumed: true})
	}
}
