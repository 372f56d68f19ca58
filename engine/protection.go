package engine

import (
	"slices"
	"time"
)

// bar says why a cause is not evicted; nil if it may be. ranking has the pods that the kubelet may evict.
func (p policy) bar(g Grower, r Ranked, ranking []Ranked) *Bar {
	bar := &Bar{UID: r.UID, Owner: r.pod.Owner}
	switch {
	case r.Critical:
		bar.Why = CriticalPod
	case (g.Lasting || !p.Threshold.Hard()) && p.state.refuses(r.UID, p.in.Now):
		bar.Why = DisruptionBudget
	case g.Lasting:
		bar.Why = p.lastingProtection(g, r, ranking)
	case ranking[0].UID != r.UID && p.futile(r, ranking):
		bar.Why = FreesTooLittle
	default:
		bar.Why = p.rankProtection(g, r, ranking)
	}
	if bar.Why != "" {
		return bar
	}
	if bar = p.config.barred(p.state, r.pod, p.in.Now); bar == nil {
		return nil
	}
	// An owner's limits hold only where the kubelet would not evict another pod instead, or where evictions are of no use:
	// nothing keeps the next pod away, and each leaves more data.
	harmless := p.Short() && ranking[0].UID == r.UID && !p.config.belowFloor(p.Threshold, *p.state.Layout, p.seen)
	useless := g.Lasting && !r.pod.Pinned && bar.Went > 1
	if bar.Node || harmless || useless {
		return bar
	}
	return nil
}

// outranks says that its request or its priority protects r more than another pod, whatever their sizes.
func (r Ranked) outranks(other Ranked) bool {
	if r.Exceeds != other.Exceeds {
		return other.Exceeds
	}
	return r.Priority > other.Priority
}

// frees is what a pod's eviction frees, which may be more than the kubelet counts.
func (p policy) frees(r Ranked) int64 {
	return max(r.Usage.Value(), p.history.now().Pods[r.UID].Evictable)
}

// futile says that the shortage would stay or return without a pod and the causes that are no better protected. The
// kubelet would then take the first of its ranking as well.
func (p policy) futile(victim Ranked, ranking []Ranked) bool {
	missing := max(p.Line-p.Available, 0) - p.frees(victim)
	for _, g := range p.Causes {
		switch i := slices.IndexFunc(ranking, func(r Ranked) bool { return r.UID == g.UID }); {
		case g.UID == victim.UID:
			missing -= g.within(lookAhead)
		case i >= 0 && !g.Lasting && !ranking[i].outranks(victim):
			missing -= p.frees(ranking[i]) + g.within(lookAhead)
		case g.Kind != RuntimeGrower: // a pull has an end
			missing += g.within(lookAhead)
		}
	}
	return missing > 0
}

// rankProtection spares a cause that a kubelet with true figures would not get to: the pods before it hold what is
// missing, and what it writes while they stop.
func (p policy) rankProtection(g Grower, r Ranked, ranking []Ranked) Bound {
	why, ahead := HigherPriority, g.within(stopTime)
	if !r.Exceeds {
		why, ahead = WithinRequest, min(ahead, -r.Over.Value())
	}
	needed := max(p.Line-p.Available, 1) + ahead
	// Its size counts as it will be at the line. Where the kubelet evicts no pod, it would go on beyond that.
	over := r.Over.Value() + p.frees(r) - r.Usage.Value() + min(more(p.Available, p.Line), g.within(historySpan))
	if !p.watched() {
		over += g.within(time.Minute)
	}
	for _, other := range ranking {
		if !r.outranks(other) {
			if other.Over.Value() <= over {
				break
			}
			why = OthersHoldMore
		}
		if needed -= p.frees(other); needed <= 0 {
			return why
		}
	}
	return ""
}

// lastingProtection spares a cause whose data stays, unless it is an ordinary pod that still takes most of the room.
func (p policy) lastingProtection(g Grower, r Ranked, ranking []Ranked) Bound {
	var others []int32
	for _, other := range ranking {
		if other.UID != r.UID {
			others = append(others, other.Priority)
		}
	}
	var usual int32
	if slices.Sort(others); len(others) > 0 {
		// A storage system's own pods may be most of those on a node.
		usual = min(others[(len(others)-1)/2], max(others[0], 0))
	}
	leads := func(h History) bool { return slices.ContainsFunc(h.leaders(p.in.Pods, 0), g.is) }
	larger := func(o Grower) bool { return o.Kind == PodGrower && o.Grown > g.Grown }
	switch {
	case p.config.SpareLastingData:
		return SparedData
	case r.Priority > usual:
		return HigherPriority
	case g.Rate == 0 || slices.ContainsFunc(p.Causes, larger) || !leads(p.history.lastRoom(p.margin())) && !leads(p.history.last(writingSpan)):
		return FreesNothing
	}
	return ""
}
