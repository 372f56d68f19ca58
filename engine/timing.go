package engine

import "slices"

// eviction says when and how a cause is evicted.
func (p policy) eviction(g Grower, r Ranked, ranking []Ranked) Eviction {
	t, retryAt := p.Threshold, p.Line
	at := g.within(stopTime) // below this the disk is full before the pod has stopped
	if g.Lasting {
		highest, _ := Line(p.config.Thresholds, t.Signal, p.layout, p.seen)
		line := max(p.Line, highest-p.margin())
		at += line + min(p.Capacity/reserveShare, p.margin(), g.within(lookAhead))
		retryAt = line + g.within(attributionTime) // with less, a successor that writes on can't be stopped in time
	}
	aboveLine, atLine := at > p.Line && p.config.Options.Forecast, p.watched() && !g.Lasting
	inPass := atLine && !aboveLine && !p.aboutToFill()
	// For a soft threshold the node has had pressure all along.
	returned := t.Hard() && p.hasReturned(r.pod)
	refills := t.Hard() && (g.Lasting || p.mayReturn(g, r, ranking))
	withPressure := atLine && returned
	if aboveLine && !withPressure {
		t = lineAt(t.Signal, at)
	}
	e := p.config.evict(r.pod, t, p.stats[r.UID], p.observed())
	e.InPass, e.WithPressure = inPass || withPressure, withPressure
	if r.pod.Pinned {
		// A DaemonSet's pod is back within a second, whatever the scheduler knows.
		e.RetryAt, e.HoldReplacement = retryAt, refills && atLine && r.pod.ownerKind() == "DaemonSet"
	} else {
		e.Divert = returned || refills && r.pod.Owner != "" && (inPass || g.Lasting)
	}
	e.Deferred = inPass && t.Hard() && !returned && p.defers(r, ranking, e.HoldReplacement)
	if g.Lasting {
		e.Subject = LastingData(t.Signal, p.layout)
	} else {
		e.WithinRequest = !r.Exceeds && r.Over.Sign() < 0
	}
	if ranking[0].UID != r.UID {
		e.GraceSeconds = r.pod.graceWhileKubeletWaits(e.GraceSeconds)
	}
	return *e
}

// watched says that the kubelet evicts at the line.
func (p policy) watched() bool {
	signal := p.Threshold.Signal
	return !p.Own && (p.layout.Together(signal, NodeFSAvailable) || p.layout.Together(signal, ImageFSAvailable))
}

// hasReturned says that a pod of the same owner was evicted within the hour, or any pod within the time for which the
// kubelet would have kept new ones off the node. Pressure can't move a pinned pod, whose replacement is held instead.
func (p policy) hasReturned(pod *Pod) bool {
	return !pod.Pinned && slices.ContainsFunc(p.state.Gone, func(d Departure) bool {
		return d.UID != pod.UID && (pod.Owner != "" && d.Owner == pod.Owner || p.in.Now.Sub(d.At) < p.config.TransitionPeriod)
	})
}

// mayReturn says that others are about to use up what an eviction frees, or that the victim's replacement may.
func (p policy) mayReturn(g Grower, victim Ranked, ranking []Ranked) bool {
	owner, period := victim.pod.Owner, p.config.TransitionPeriod
	siblings := slices.DeleteFunc(slices.Clone(ranking), func(r Ranked) bool { return r.UID == g.UID || owner == "" || r.pod.Owner != owner })
	fills := func(r Ranked) bool { return slices.ContainsFunc(p.Causes, Grower{Kind: PodGrower, UID: r.UID}.is) }
	switch {
	case p.futile(victim, ranking) || slices.ContainsFunc(siblings, fills):
		return true
	case len(siblings) > 0: // one bad pod among good ones
		return false
	}
	writes := max(p.grownWithin(victim, period), g.within(period))
	return 2*writes >= p.frees(victim)+p.Available-p.Line // others write too
}

// crossing is the end of the history from the last sample above the line.
func (p policy) crossing() History {
	return p.history.from(func(u UsageSample) bool { return u.Available >= p.Line })
}

// aboutToFill says that the disk is full, or will be before an eviction that begins any later has ended. A flood is
// below the line before it has a rate; the write that has crossed the line may be one file, and does not count.
func (p policy) aboutToFill() bool {
	below := p.crossing()[1:].last(stopTime)
	rate := max(float64(p.Rate), below.perSecond(below.lost()))
	return float64(p.Available-p.margin()/trackedShare) < rate*EvictionLead.Seconds()
}

// unsettled says that the line was crossed a moment ago. The files may be temporary, and writes that have no owner
// yet may be those of a larger cause. Only a victim that has crossed the line itself can be too urgent for that.
func (p policy) unsettled() bool {
	h := p.crossing()
	lasted := max(p.in.Now.Sub(h[1].At), p.in.Now.Sub(p.state.since(p.Threshold, p.in.Now))) // an own line has only the history
	young := p.Short() && h[0].Available >= p.Line && lasted < attributionTime
	if !young || float64(p.Available) < float64(p.Rate)*stopTime.Seconds() {
		return false
	}
	urgent := p.Victim != nil && (p.Victim.LeavesData() || p.aboutToFill())
	return !urgent || !slices.ContainsFunc(h.leaders(p.in.Pods, 0), Grower{Kind: PodGrower, UID: p.Victim.UID}.is)
}

// graceWhileKubeletWaits shortens the grace period of a pod that has to end before the kubelet evicts another.
func (p *Pod) graceWhileKubeletWaits(seconds int64) int64 {
	if !p.serves() {
		return min(seconds, 1) // it must not exit with 0 and count as done
	}
	return min(seconds, waitedGraceSeconds)
}
