package engine

import (
	"slices"
	"time"
)

const (
	// causeShare says that a quarter of a fill makes a cause.
	causeShare = 4
	// logShare says that the logs of a pod may grow by a sixteenth of the margin before they are rotated.
	logShare = 16
	// fastWithin is the time in which a fast writer uses up the margin.
	fastWithin = 10 * time.Minute
	// floodWithin is that time for a writer that is a cause even on a disk that others have filled.
	floodWithin = time.Minute
	// lately is the time in which a pod of lower priority has to have written to come first.
	lately = 2 * time.Minute
	// kubeletDelay is the time within which the kubelet notices that a threshold is met.
	kubeletDelay = 10 * time.Second
)

// writers are the pods that keep filling the filesystem, in the order of the ranking.
// A writer is at least half as fast as the fastest pod. It is either fast, or it is large and its rate
// explains a fair share of the last hour: every pod writes a little. While others have taken the room, a job may
// write up to a margin: else each one on such a disk would be evicted in turn. So may any pod while the host or a
// protected pod has taken it, unless it needs only floodWithin for that.
func (g growth) writers(margin int64) (list []podGrowth) {
	all := g.rate()
	if all == 0 {
		return nil
	}
	recent, most := g.since(recentSpan), g.most()
	fair := float64(max(g.lost(0), most)) / causeShare
	unstoppable := g.outside(0) == most || slices.ContainsFunc(g.pods, func(p podGrowth) bool { return p.grown(0) == most && g.protected(p, margin) != nil })
	pods := slices.DeleteFunc(slices.Clone(g.pods), func(p podGrowth) bool {
		modest := unstoppable && p.rate*floodWithin.Seconds() < float64(margin)
		return (modest || !p.pod.serves() && !p.leavesData(recent)) && p.grown(0) < min(margin, most/causeShare)
	})
	var fastest float64
	for _, p := range pods {
		fastest = max(fastest, p.rate)
	}
	var written int64
	for _, p := range pods {
		beyondLogs := p.leavesData(recent) || p.grown(0) >= margin/logShare
		large := p.now().total() >= margin && p.rate*g.seconds(0) >= fair && beyondLogs
		if p.rate >= fastest/2 && (p.fast(margin) || large) {
			list, written = append(list, p), written+p.grown(recent)
		}
	}
	if max(float64(written), all*g.seconds(recent)) < float64(g.written(recent))/causeShare {
		return nil // a pull or the host is filling it
	}
	return list
}

func (p podGrowth) fast(margin int64) bool { return p.rate*fastWithin.Seconds() >= float64(margin) }

// most is the largest growth of any pod or the host.
func (g growth) most() int64 {
	most := g.outside(0)
	for _, p := range g.pods {
		most = max(most, p.grown(0))
	}
	return most
}

// rate is that of all pods together.
func (g growth) rate() (all float64) {
	for _, p := range g.pods {
		all += p.rate
	}
	return all
}

// fillers are the pods that have taken the room, in the order of the ranking. Within the last hour each has grown
// at least half as much as any pod or the host, and together by a fair share of what the filesystem has lost.
func (g growth) fillers(margin, short int64) (list []podGrowth) {
	least, missing := max(g.most()/2, margin/causeShare), max(g.lost(0), short)/causeShare
	for _, p := range g.pods {
		if !p.leavesData(0) && p.grown(0) >= least {
			list, missing = append(list, p), missing-p.grown(0)
		}
	}
	if missing > 0 {
		return nil
	}
	return list
}

// spike says that the shortage is only there because of what others than its causes have written since the kubelet
// may last have looked. It may pass unnoticed, and then costs no pod.
func (g growth) spike(causes []podGrowth, margin, short int64) bool {
	first := g.since(kubeletDelay)
	others := grownSince(g.pods, first) - grownSince(causes, first)
	for from := first; from < len(g.disk); from++ { // an earlier burst of a cause must not hide a later one
		others = max(others, g.written(from)-grownSince(causes, from), g.outside(from))
	}
	trickle := float64(margin) * g.seconds(first) / historySpan.Seconds()
	return float64(others) > trickle && others >= short
}

// grownSince is by how much those of some pods that have grown since a sample have done so.
func grownSince(pods []podGrowth, from int) (sum int64) {
	for _, p := range pods {
		sum += max(0, p.grown(from))
	}
	return sum
}

// outranks says that a pod of lower priority than p has lately taken all that is short, and a fair share of what p
// writes. The kubelet would evict such pods first, and that would be enough. Against a fast writer one that has
// stopped does not count: its space would last only moments.
func (g growth) outranks(p podGrowth, margin, short int64) bool {
	from := g.since(lately)
	least := max(short, min(p.grown(from), truncate(p.rate*lately.Seconds()))/causeShare, margin/trackedShare)
	return slices.ContainsFunc(g.pods, func(other podGrowth) bool {
		return other.Priority < p.Priority && other.Exceeds && !other.leavesData(from) && other.grown(from) >= least &&
			(other.rate > 0 || !p.fast(margin))
	})
}

// protected says why a pod that fills a filesystem is not evicted for it; nil if it may be. A request does not
// cover data that outlasts the pod, nor a writer for which the disk has no room.
func (g growth) protected(p podGrowth, margin int64) *Bar {
	switch {
	case p.Critical:
		return &Bar{UID: p.UID, Owner: p.pod.Owner, Why: CriticalPod}
	case !p.Exceeds && !p.leavesData(g.since(recentSpan)) && !g.overbooked(p, margin):
		return &Bar{UID: p.UID, Owner: p.pod.Owner, Why: WithinRequest}
	}
	return nil
}

// overbooked says that p is a fast writer, and that the rest of its request would not fit even if the kubelet evicted
// all pods that are above theirs. A burst does not count: p has lately written the margin, or for most of that time.
// Nor does a pod that may never need the rest: one that shrinks now and then, or has mostly logs. These are rotated,
// often between two samples.
func (g growth) overbooked(p podGrowth, margin int64) bool {
	if p.logs > p.now().total()/2 {
		return false
	}
	for i := g.since(lately) + 1; i < len(p.usage); i++ {
		if before := p.usage[i-1].total(); before-p.usage[i].total() > before/causeShare {
			return false
		}
	}
	rest := -p.Over.AsApproximateFloat64()
	for _, other := range g.pods {
		if other.Exceeds && !other.Critical {
			rest -= float64(other.now().evictable())
		}
	}
	return rest > 0 && p.fast(margin) && p.grown(g.since(lately)) >= min(margin, truncate(p.rate*lately.Seconds()*3/4))
}

// causes returns the pods that may be evicted for a shortage, or else why there are none, with the causes that are
// protected. short is how much is missing of the line; it is negative while that is still ahead.
func (g growth) causes(margin, short int64) (list []podGrowth, none string, protected []Bar) {
	list = g.writers(margin)
	writing := len(list) > 0
	if !writing {
		list = g.fillers(margin, short)
	}
	list = slices.DeleteFunc(list, func(p podGrowth) bool {
		bar := g.protected(p, margin)
		if bar != nil {
			protected = append(protected, *bar)
		}
		return bar != nil
	})
	switch {
	case len(list) == 0 && len(protected) > 0:
		return nil, "Protected", protected
	case len(list) == 0:
		return nil, "OnlyWhoHelps", nil
	case writing && 2*g.rate()*EvictionLead.Seconds() < float64(-short): // a pull or the host would have to do the rest
		return nil, "Forecast", nil
	case !writing && short < 0 && g.written(g.since(kubeletDelay)) > margin/causeShare: // its one large file may fit
		return nil, "Forecast", nil
	case writing && list[0].leavesData(g.since(recentSpan)): // its data stays, so neither a spike nor a priority spares it
	case !(writing && list[0].fast(margin)) && g.spike(list, margin, short):
		return nil, "Spike", nil
	case g.outranks(list[0], margin, short):
		return nil, "Priority", nil
	}
	return list, "", nil
}
