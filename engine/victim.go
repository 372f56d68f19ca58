package engine

import "slices"

// choose picks the pod to evict for d's threshold under HoldFire and OnlyWhoHelps: the first in the ranking that has
// caused the shortage. If it can't be evicted, no other pod goes in its place.
func (c Config) choose(d Decision, s State, g growth, in Input, stats podStats, seen Observations) Decision {
	t, layout := d.Threshold, c.Options.layout(*s.Layout)
	o := c.afterFrees(seen[t.Signal], s, t.Signal, seen, in.Now)
	margin, short := DefaultMargin().of(t.Signal, o.Capacity), c.shortfall(s, t, seen, in.Now)
	if short <= 0 && s.isMet(t) {
		d.NoVictim = "JudgeOwnFilesystem"
		return d
	}
	if seen[t.Signal].Available < c.writerLine(s, g, t.Signal, seen) {
		short = max(short, 0)
	}
	low := c.belowFloor(t, *s.Layout, seen)
	var causes []podGrowth
	causes, d.NoVictim, d.Barred = g.causes(margin, short)
	if len(causes) > 0 && !t.Hard() && metWithout(t, o, causes) {
		causes, d.NoVictim = nil, "OnlyWhoHelps"
	}
	if d.NoVictim == "OnlyWhoHelps" && d.Hold.Holds {
		d.NoVictim = "HoldFire" // and the reason is known
	}
	// Evicting one of these frees nothing, so the others would follow, and write until their turn.
	stays := func(p podGrowth) bool { return p.leavesData(g.since(recentSpan)) && p.fast(margin) }
	together := len(causes) > 0 && stays(causes[0])
	if together {
		causes = slices.DeleteFunc(causes, func(p podGrowth) bool { return !stays(p) })
	}
	for _, p := range causes {
		urgent := !t.Hard() && !d.kubeletTakes(p.UID) // the kubelet would evict other pods when the grace period ends
		if bar := c.barred(s, p.pod, in.Now); bar != nil && (bar.Node || !low && !urgent) {
			if d.Barred = append(d.Barred, *bar); d.Victim == nil {
				d.NoVictim = "BreakStorms"
			}
			return d
		}
		e := c.evict(p.pod, t, stats[p.UID], seen[t.Signal])
		if p.leavesData(g.since(recentSpan)) && p.rate > 0 {
			e.Subject = lastingPrefix + t.Signal.disk(layout)
		}
		if urgent { // its space has to be back by then
			left := s.since(t, in.Now).Add(t.Grace - EvictionLead).Sub(in.Now)
			e.GraceSeconds = min(e.GraceSeconds, max(1, int64(left.Seconds())))
		}
		if d.Victim == nil {
			d.Victim = e
		} else {
			d.Further = append(d.Further, *e)
		}
		if short -= p.now().evictable(); !together && (!c.Options.Batch || short <= 0) {
			return d
		}
		s = s.Evicted(*e, in.Now) // the bounds count it as evicted
	}
	return d
}

// metWithout says that t would be met even if some pods held nothing. What else has filled the disk may be gone
// before the grace period ends.
func metWithout(t Threshold, o Observation, pods []podGrowth) bool {
	for _, p := range pods {
		o.Available += p.now().total()
	}
	return t.met(o, false)
}

// kubeletTakes says that a pod is the first of d's ranking that may be evicted.
func (d Decision) kubeletTakes(uid string) bool {
	i := slices.IndexFunc(d.Ranking, func(r Ranked) bool { return !r.Critical })
	return i >= 0 && d.Ranking[i].UID == uid
}
