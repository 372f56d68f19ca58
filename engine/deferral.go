package engine

import (
	"slices"
	"time"
)

const (
	// A shortage gets deferralEach to end by itself for each pod that the kubelet would evict first, which takes it about that
	// long (SYN-37), and longestDeferral in all.
	deferralEach, longestDeferral = 15 * time.Second, 30 * time.Second
	// The kubelet's figures of writable layers and of volumes are up to so old.
	layersLag, volumesLag = 10 * time.Second, 2 * time.Minute
)

// defers is [Eviction.Deferred]. While the kubelet evicts other pods a Job may complete, or a temporary file go, and it then
// never gets to the victim. If the replacement is held, going sooner than with the kubelet means being down for longer.
func (p policy) defers(victim Ranked, ranking []Ranked, held bool) bool {
	lasted := p.in.Now.Sub(p.state.since(p.Threshold, p.in.Now))
	return p.Short() && lasted < longestDeferral && p.Roomy() &&
		(held || slices.ContainsFunc(ranking, p.mayGiveBack)) && lasted < time.Duration(p.podsBefore(victim, ranking, lasted))*deferralEach
}

// Roomy says that half of the line is still free if the kubelet drops a pass, and a pod is evicted only in the next.
func (a Assessment) Roomy() bool {
	return float64(a.Available)-float64(a.Rate)*(LongestRest+stopTime).Seconds() >= float64(a.Line)/2
}

// mayGiveBack says that a pod is a cause that may complete, or that has just stopped writing.
func (p policy) mayGiveBack(r Ranked) bool {
	i := slices.IndexFunc(p.Causes, Grower{Kind: PodGrower, UID: r.UID}.is)
	if i < 0 || p.Causes[i].Lasting {
		return false
	}
	fresh := p.grownWithin(r, time.Minute) > p.margin()/leastShare
	return !r.pod.serves() || fresh && p.grownWithin(r, stopTime) <= p.margin()/trackedShare
}

// podsBefore counts the pods that the kubelet may evict before the victim: those that have not started and so have no
// figures (RANK-8), and those that come first by the figures that it had of the victim when the shortage began.
func (p policy) podsBefore(victim Ranked, ranking []Ranked, lasted time.Duration) (count int) {
	unseen := p.grownWithin(victim, lasted+layersLag)
	if st, signal := p.stats[victim.UID], p.Threshold.Signal; st != nil {
		inVolumes := diskUsage(victim.pod, st, counted(signal, p.layout)&volumes, signal.Resource())
		unseen = max(unseen, min(p.grownWithin(victim, volumesLag), inVolumes.Value()))
	}
	seen := victim.changedBy(-min(unseen, max(victim.Usage.Value()-1, 0))) // a pod never has nothing
	for _, r := range ranking {
		if st := p.stats[r.UID]; r.UID != victim.UID && (st == nil || len(st.Containers) == 0 || compareUsage(&r, seen) < 0) {
			count++
		}
	}
	return count
}

func (p policy) grownWithin(r Ranked, span time.Duration) int64 {
	return max(0, p.history.last(span).growthOf(PodGrower, r.UID).Grown)
}
