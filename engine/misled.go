package engine

import (
	"slices"
)

// tieShare says that pods within a tenth of each other may change places for any kubelet.
const tieShare = 10

// missedByKubelet narrows the choice under [Config.KubeletLag] to one pod: the one that the kubelet would evict with
// current figures. There is none unless the kubelet may pick another with its old ones.
func (s *selection) missedByKubelet() []Eviction {
	if !s.isWatched() {
		return nil
	}
	first := s.unnoticedOverLimit()
	if first < 0 {
		if !s.mayBeMistaken() {
			return nil
		}
		first = 0
	}
	pod := s.ranking[first]
	return []Eviction{s.eviction(Grower{Kind: PodGrower, UID: pod.UID}, pod)}
}

// unnoticedOverLimit is the rank of a pod that has just outgrown its own limit, and so goes before all others (SYN-18);
// -1 if there is none.
func (s *selection) unnoticedOverLimit() int {
	over := s.config.overLimit(*s.state.Layout, s.in.Pods, s.stats)
	return slices.IndexFunc(s.ranking, func(r Ranked) bool {
		hasGrown := s.lagged(r, false).Over.Cmp(r.Over) < 0
		return hasGrown && slices.ContainsFunc(over, func(e Eviction) bool { return e.UID == r.UID })
	})
}

// mayBeMistaken reports whether another pod comes first if the kubelet has the lowest recent figure of the first pod and
// of those that tie with it, and the highest of each other pod.
func (s *selection) mayBeMistaken() bool {
	var right, wrong []Ranked
	for _, r := range s.ranking {
		if s.ranking[0].tiesWith(r) {
			right = append(right, *s.lagged(r, false))
		} else {
			wrong = append(wrong, *s.lagged(r, true))
		}
	}
	if len(wrong) == 0 {
		return false
	}
	order := func(a, b Ranked) int { return compareUsage(&a, &b) }
	return order(slices.MinFunc(wrong, order), slices.MinFunc(right, order)) < 0
}

// tiesWith reports whether a pod of lower rank may change places with r for any kubelet.
func (r Ranked) tiesWith(lower Ranked) bool {
	sameClass := r.Exceeds == lower.Exceeds && r.Priority == lower.Priority
	return sameClass && r.Over.Value()-lower.Over.Value() <= r.Usage.Value()/tieShare
}

// lagged is a pod's rank by the highest or the lowest figure of its writable layers within the kubelet's lag.
func (s *selection) lagged(r Ranked, highest bool) *Ranked {
	st := s.stats[r.UID]
	if st == nil {
		return &r
	}
	var grown, shrunk int64
	now := s.history.now().Pods[r.UID].Evictable
	for _, then := range s.history.last(s.config.KubeletLag) {
		grown, shrunk = max(grown, now-then.Pods[r.UID].Evictable), max(shrunk, then.Pods[r.UID].Evictable-now)
	}
	change := shrunk
	if signal := s.Threshold.Signal; !highest {
		layers := diskUsage(r.pod, st, counted(signal, s.layout)&rootFS, signal.Resource())
		change = -min(grown, max(layers.Value()-1, 0)) // a layer is never empty
	}
	return r.changedBy(change)
}

// changedBy is the rank of a pod if it used so much more.
func (r Ranked) changedBy(change int64) *Ranked {
	r.Over = *quantity(r.Over.Value() + change)
	r.Exceeds = r.Over.Sign() > 0
	return &r
}
