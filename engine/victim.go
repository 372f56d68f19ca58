package engine

import (
	"slices"
	"time"
)

const (
	// stopTime is how long an evicted pod goes on writing (SYN-31).
	stopTime = 2 * time.Second
	// lookAhead is how long a pod that still writes is taken to go on.
	lookAhead = 10 * time.Minute
	// reserveShare says that 0.5 % of a filesystem, up to the margin, is kept from data that stays.
	reserveShare = 200
	// waitedGraceSeconds is the longest grace period that fits into the kubelet's wait.
	waitedGraceSeconds = 8
)

// within is how much an owner writes in a time.
func (g Grower) within(d time.Duration) int64 { return truncate(float64(g.Rate) * d.Seconds()) }

// policy picks the victim of an assessment among its causes. docs/internals/engine.md has the rules in words.
type policy struct {
	*Assessment
	config  Config
	state   State
	layout  Layout
	in      Input
	stats   podStats
	seen    Observations
	history History
}

// choose sets the victim, or the reason why there is none.
func (p policy) choose() {
	pick := p.candidates
	if p.config.KubeletLag > 0 {
		pick = p.inKubeletsPlace
	}
	victims := pick()
	if len(victims) > 0 {
		p.Victim = &victims[0]
	}
	switch {
	case (p.Short() || p.Due()) && p.config.awaited(p.state, p.EvictsAt(), p.seen, p.in.Now) > 0:
		p.NoVictim = "AwaitFreed"
	case len(p.in.Pods) == 0:
		p.NoVictim = "SYN-24"
	case p.history == nil:
		p.NoVictim = "SYN-43"
	case p.unsettled():
		p.NoVictim = Measuring
	case slices.ContainsFunc(p.Barred, func(b Bar) bool { return b.Went > 0 }): // no other pod goes in its place
		p.NoVictim = "BreakStorms"
	case p.Victim != nil:
		p.Further = p.batch(victims)
		return
	case p.config.KubeletLag > 0:
		p.NoVictim = LeftToKubelet
	case len(p.Barred) > 0:
		p.NoVictim = "Protected"
	case len(p.Causes) > 0 && p.Causes[0].Kind == HostGrower:
		p.NoVictim = "HoldFire"
	default:
		p.NoVictim = "OnlyWhoHelps"
	}
	p.Victim = nil
}

// candidates are the causes that may be evicted, in the order in which they go. It notes what protects the others.
func (p policy) candidates() (out []Eviction) {
	if !slices.ContainsFunc(p.Causes, func(g Grower) bool { return g.Kind == PodGrower }) {
		return nil
	}
	ranking := p.config.Options.rank(p.Threshold.Signal, p.layout, p.in.Pods, p.stats)
	evictable := slices.DeleteFunc(slices.Clone(ranking), func(r Ranked) bool { return r.Critical })
	for _, r := range ranking {
		i := slices.IndexFunc(p.Causes, Grower{Kind: PodGrower, UID: r.UID}.is)
		if i < 0 {
			continue
		}
		if bar := p.bar(p.Causes[i], r, evictable); bar != nil {
			p.Barred, p.Causes[i].Protection = append(p.Barred, *bar), bar.Why
		} else {
			out = append(out, p.eviction(p.Causes[i], r, evictable))
		}
	}
	slices.SortStableFunc(out, func(a, b Eviction) int {
		if p.Short() { // only an eviction that frees space ends the shortage
			return first(!a.LeavesData(), !b.LeavesData())
		}
		return compare(&b.Limit, &a.Limit)
	})
	return out
}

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
	case ranking[0].UID != r.UID && p.futile(ranking):
		bar.Why = FreesTooLittle
	default:
		bar.Why = p.rankProtection(g, r, ranking)
	}
	if bar.Why != "" {
		return bar
	}
	// An owner's limits hold only where the kubelet would not evict another pod instead.
	bar = p.config.barred(p.state, r.pod, p.in.Now)
	if bar != nil && (bar.Node || p.Short() && ranking[0].UID == r.UID && !p.config.belowFloor(p.Threshold, *p.state.Layout, p.seen)) {
		return bar
	}
	return nil
}

// futile says that the shortage would stay or return without all causes that an eviction removes. The kubelet would
// then take the first of its ranking as well.
func (p policy) futile(ranking []Ranked) bool {
	missing := max(p.Line-p.Available, 0)
	for _, g := range p.Causes {
		if !g.Lasting && slices.ContainsFunc(ranking, func(r Ranked) bool { return r.UID == g.UID }) {
			missing -= p.history.now().Pods[g.UID].Evictable + g.within(lookAhead)
		} else if g.Kind != RuntimeGrower { // pulls are stopped at the line
			missing += g.within(lookAhead)
		}
	}
	return missing > 0
}

// rankProtection spares a cause for its request or its priority, unless the kubelet would get to it anyway: the less
// protected pods hold less than what is missing and what it is going to write.
func (p policy) rankProtection(g Grower, r Ranked, ranking []Ranked) Bound {
	why, ahead := HigherPriority, g.within(lookAhead)
	if !r.Exceeds {
		why, ahead = WithinRequest, min(ahead, -r.Over.Value())
	}
	needed := max(p.Line-p.Available, 1) + ahead
	for _, other := range ranking {
		if other.Exceeds == r.Exceeds && other.Priority == r.Priority {
			break
		}
		if needed -= max(other.Usage.Value(), p.history.now().Pods[other.UID].Evictable); needed <= 0 {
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
	if at > p.Line && p.config.Options.Forecast {
		t = lineAt(t.Signal, at)
	}
	e := p.config.evict(r.pod, t, p.stats[r.UID], p.observed())
	if r.pod.Pinned {
		e.RetryAt = retryAt
	}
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

// graceWhileKubeletWaits shortens the grace period of a pod that has to end before the kubelet evicts another.
func (p *Pod) graceWhileKubeletWaits(seconds int64) int64 {
	if !p.serves() {
		return min(seconds, 1) // it must not exit with 0 and count as done
	}
	return min(seconds, waitedGraceSeconds)
}

// unsettled says that the line was crossed a moment ago, and not by the victim. Writes that have no owner yet may
// be those of a larger cause, and those of another pod may be temporary.
func (p policy) unsettled() bool {
	below := p.history.from(func(u UsageSample) bool { return u.Available >= p.Line })
	young := p.Short() && below[0].Available >= p.Line && p.in.Now.Sub(below[1].At) < attributionTime
	if !young || float64(p.Available) < float64(p.Rate)*stopTime.Seconds() {
		return false
	}
	if p.Victim != nil && p.config.KubeletLag > 0 { // the call that waits may be a scrape, which no spike must cost a pod
		return true
	}
	crossed := below.leaders(p.in.Pods, 0)
	if p.Victim == nil { // the files of a pod that is not listed yet count for the runtime
		return slices.ContainsFunc(crossed, func(g Grower) bool { return g.Kind != PodGrower })
	}
	return !slices.ContainsFunc(crossed, Grower{Kind: PodGrower, UID: p.Victim.UID}.is)
}

// batch are the victims after the first that it takes to make up the shortage, under the option Batch.
func (p policy) batch(victims []Eviction) (further []Eviction) {
	s, missing := p.state, p.Line-p.Available
	for i := 1; p.config.Options.Batch && i < len(victims); i++ {
		s, missing = s.Evicted(victims[i-1], p.in.Now), missing-p.history.now().Pods[victims[i-1].UID].Evictable
		if missing <= 0 || p.config.barred(s, &Pod{Owner: victims[i].Owner}, p.in.Now) != nil {
			break
		}
		further = append(further, victims[i])
	}
	return further
}
