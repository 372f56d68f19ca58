package engine

import (
	"slices"
	"time"
)

// mayBeSpike says that d's threshold is met, but that the kubelet may not have seen it yet, and that
// another pod than the victim has caused it, or may have: usage is attributed a moment late. A spike
// that the kubelet misses costs no pod.
func mayBeSpike(s State, d Decision, victim string, recent recentGrowth, short int64, stats podStats, layout Layout, now time.Time) bool {
	met := now.Sub(s.since(d.Threshold, now))
	if !s.isMet(d.Threshold) || met >= kubeletDelay {
		return false
	}
	if recent.spares(victim, short) && s.anotherGrew(d, layout, stats, victim, short/causeShare) {
		return true
	}
	// Any other steady fill will not pass. Waiting would have the kubelet evict, and begin with new pods.
	speed := s.Trend.speed(d.Threshold.Signal)
	if speed*(met+time.Second).Seconds() >= float64(short) && speed*recent.seconds >= recent.lost/2 {
		return false
	}
	daemon := d.Hold != nil && d.Hold.Holds && speed > 0 && speed*recent.seconds >= recent.lost/causeShare
	if daemon || len(d.Ranking) == 1 {
		return false
	}
	// An earlier burst of the victim's does not make it the cause of this one.
	own := max(float64(short), recent.of[victim].steady*recent.seconds)
	if others := (recent.sum - recent.of[victim].mean) * recent.seconds; others >= own || recent.unexplained() >= own/causeShare {
		return true
	}
	// Space that was freed in the last seconds hides as much of a burst.
	if met >= accountsLate || d.Hold == nil {
		return false
	}
	first := d.Ranking[slices.IndexFunc(d.Ranking, func(r Ranked) bool { return !r.Critical })]
	return first.UID != victim && d.Hold.NobodysBytes >= short || recent.unexplained() <= -own && float64(s.newlyUnattributed(d)) >= own
}

// newlyUnattributed is by how much the usage without an owner has grown since its last sample, which is
// from before d's threshold was met.
func (s State) newlyUnattributed(d Decision) int64 {
	list := s.Growth[d.Threshold.Signal]
	if len(list) == 0 {
		return 0
	}
	return d.Hold.NobodysBytes + list[0].NobodysBytes - list[len(list)-1].NobodysBytes
}

// anotherGrew says whether a ranked pod other than uid has grown by more than least since its last
// sample, which is from before the threshold was met.
func (s State) anotherGrew(d Decision, layout Layout, stats podStats, uid string, least int64) bool {
	return slices.ContainsFunc(d.Ranking, func(r Ranked) bool {
		_, sinceLast := s.grown(d.Threshold.Signal, layout, r, stats)
		return r.UID != uid && sinceLast > least
	})
}
