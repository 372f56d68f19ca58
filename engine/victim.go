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
	if p.history == nil || len(p.Causes) == 0 && !p.Short() {
		return nil
	}
	ranking := p.config.Options.rank(p.Threshold.Signal, p.layout, p.in.Pods, p.stats)
	evictable := slices.DeleteFunc(slices.Clone(ranking), func(r Ranked) bool { return r.Critical })
	consider := func(g *Grower, r Ranked) {
		if bar := p.bar(*g, r, evictable); bar != nil {
			p.Barred, g.Protection = append(p.Barred, *bar), bar.Why
		} else {
			out = append(out, p.eviction(*g, r, evictable))
		}
	}
	for _, r := range ranking {
		if i := slices.IndexFunc(p.Causes, Grower{Kind: PodGrower, UID: r.UID}.is); i >= 0 {
			consider(&p.Causes[i], r)
		}
	}
	if i := slices.IndexFunc(evictable, p.holdsTheRoom); len(out) == 0 && i >= 0 && !p.futile(evictable[i], evictable) {
		g := p.history.growthOf(PodGrower, evictable[i].UID)
		g.Grown, g.Lasting, g.AboveRequest = max(g.Grown, 0), false, evictable[i].Over.Value()
		if !slices.ContainsFunc(p.Causes, g.is) {
			p.Causes = slices.Insert(p.Causes, 0, g)
			consider(&p.Causes[0], evictable[i])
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

// holdsTheRoom says that a pod has more above its request than any cause has grown, however old its data is. Growth
// without an owner may be that of a larger pod.
func (p policy) holdsTheRoom(r Ranked) bool {
	over := r.Over.Value()
	return over > p.margin()/leastShare && !slices.ContainsFunc(p.Causes, func(g Grower) bool { return g.Grown > over && g.Protection != OthersHoldMore })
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
