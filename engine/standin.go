package engine

import (
	"slices"
)

// tieShare says that pods within a tenth of each other may change places for any kubelet.
const tieShare = 10

// inKubeletsPlace returns the victim under [Config.KubeletLag]: the pod that the kubelet would evict with current
// figures. There is none unless it may pick another with its old ones.
func (p policy) inKubeletsPlace() []Eviction {
	if p.history == nil || p.Own {
		return nil
	}
	ranking := p.config.Options.rank(p.Threshold.Signal, p.layout, p.in.Pods, p.stats)
	ranking = slices.DeleteFunc(ranking, func(r Ranked) bool { return r.Critical })
	// A pod above its own limit goes before all others (SYN-18), and the kubelet has not noticed it.
	over := p.config.overLimit(*p.state.Layout, p.in.Pods, p.stats)
	at := slices.IndexFunc(ranking, func(r Ranked) bool {
		return p.lagged(r, false).Over.Cmp(r.Over) < 0 && slices.ContainsFunc(over, func(e Eviction) bool { return e.UID == r.UID })
	})
	if at < 0 && !p.mayBeMistaken(ranking) {
		return nil
	}
	r := ranking[max(at, 0)]
	e := p.config.evict(r.pod, p.Threshold, p.stats[r.UID], p.observed())
	e.GraceSeconds, e.InPass, e.WithPressure = r.pod.graceWhileKubeletWaits(e.GraceSeconds), true, true
	e.Divert, e.HoldReplacement = true, r.pod.Pinned
	return []Eviction{*e}
}

// mayBeMistaken says that another pod comes first if the kubelet has the lowest recent figure of the first one and of
// those that tie with it, and the highest of each other.
func (p policy) mayBeMistaken(ranking []Ranked) bool {
	var right, wrong []Ranked
	for _, r := range ranking {
		top := ranking[0]
		if r.Exceeds == top.Exceeds && r.Priority == top.Priority && top.Over.Value()-r.Over.Value() <= top.Usage.Value()/tieShare {
			right = append(right, *p.lagged(r, false))
		} else {
			wrong = append(wrong, *p.lagged(r, true))
		}
	}
	order := func(a, b Ranked) int { return compareUsage(&a, &b) }
	return len(wrong) > 0 && order(slices.MinFunc(wrong, order), slices.MinFunc(right, order)) < 0
}

// lagged is a pod's rank by the highest or the lowest figure of its writable layers within the kubelet's lag.
func (p policy) lagged(r Ranked, highest bool) *Ranked {
	st := p.stats[r.UID]
	if st == nil {
		return &r
	}
	var grown, shrunk int64
	now := p.history.now().Pods[r.UID].Evictable
	for _, then := range p.history.last(p.config.KubeletLag) {
		grown, shrunk = max(grown, now-then.Pods[r.UID].Evictable), max(shrunk, then.Pods[r.UID].Evictable-now)
	}
	change := shrunk
	if signal := p.Threshold.Signal; !highest {
		layers := diskUsage(r.pod, st, counted(signal, p.layout)&rootFS, signal.Resource())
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
