package engine

import (
	"slices"
	"time"

	"github.com/cleave-cri/cleave/internal/policy"
)

const (
	// stopTime is how long an evicted pod goes on writing (SYN-31).
	stopTime = 2 * time.Second
	// lookAhead is how long a pod that still writes is taken to go on.
	lookAhead = 10 * time.Minute
)

// within is how much an owner writes in a time.
func (g Grower) within(d time.Duration) int64 { return truncate(float64(g.Rate) * d.Seconds()) }

// selection picks the victim of an assessment among its causes. docs/policy.md has the rules in words.
type selection struct {
	*Assessment
	config  Config
	state   State
	layout  Layout
	in      Input
	stats   podStats
	seen    Observations
	history History
	// ranking has the pods that the kubelet may evict, in its order. candidates sets it.
	ranking []Ranked
}

// choose sets the victim, or the reason why there is none.
func (s *selection) choose() {
	victims := s.candidates()
	if len(victims) > 0 {
		s.Victim = &victims[0]
	}
	if reason := s.whyNoVictim(); reason != "" {
		s.Victim = nil
		s.NoVictim = string(reason)
		return
	}
	s.Further = s.batch(victims)
}

// whyNoVictim is empty if s.Victim may go.
func (s *selection) whyNoVictim() policy.Reason {
	needsSpace := s.Short() || s.Due()
	switch {
	case needsSpace && s.config.awaited(s.state, s.EvictsAt(), s.seen, s.in.Now) > 0:
		return policy.Releasing
	case len(s.in.Pods) == 0:
		return policy.NoPods
	case s.history == nil:
		return policy.NoHistory
	case s.isTooRecent():
		return policy.Measuring
	case slices.ContainsFunc(s.Barred, func(b Bar) bool { return b.Node }):
		return policy.EvictionLimit
	case s.Victim != nil:
		return ""
	case s.config.KubeletLag > 0:
		return policy.KubeletIsRight
	case len(s.Barred) > 0:
		return policy.CauseProtected
	case len(s.Causes) > 0 && s.Causes[0].Kind == HostGrower:
		return policy.HostIsCause
	default:
		return policy.NoCause
	}
}

// candidates are the pods that may be evicted, in the order in which they go. It notes what protects the other causes.
func (s *selection) candidates() (out []Eviction) {
	if s.history == nil {
		return nil
	}
	narrowed := s.config.KubeletLag > 0
	if len(s.Causes) == 0 && !s.Short() && !narrowed {
		return nil
	}
	all := s.config.Options.rank(s.Threshold.Signal, s.layout, s.in.Pods, s.stats)
	s.ranking = slices.DeleteFunc(slices.Clone(all), func(r Ranked) bool { return r.Critical })
	if narrowed {
		return s.missedByKubelet()
	}
	for _, pod := range all {
		if i := s.causeIndex(pod.UID); i >= 0 {
			out = append(out, s.unlessProtected(&s.Causes[i], pod)...)
		}
	}
	if len(out) == 0 {
		out = s.largestHolder()
	}
	slices.SortStableFunc(out, func(a, b Eviction) int {
		if s.Short() { // only an eviction that frees space ends the shortage
			return first(!a.LeavesData(), !b.LeavesData())
		}
		return compare(&b.Limit, &a.Limit)
	})
	return out
}

// causeIndex is the index of a pod in s.Causes; -1 if it is no cause.
func (s *selection) causeIndex(uid string) int {
	return slices.IndexFunc(s.Causes, Grower{Kind: PodGrower, UID: uid}.is)
}

// unlessProtected returns the eviction of a cause, or notes what protects the cause and returns none.
func (s *selection) unlessProtected(cause *Grower, pod Ranked) []Eviction {
	bar := s.bar(*cause, pod)
	if bar == nil {
		return []Eviction{s.eviction(*cause, pod)}
	}
	s.Barred = append(s.Barred, *bar)
	cause.Protection = bar.Why
	return nil
}

// largestHolder makes a cause of the first pod that holds the space, however old its data is.
func (s *selection) largestHolder() []Eviction {
	i := slices.IndexFunc(s.ranking, s.holdsTheSpace)
	if i < 0 || s.causeIndex(s.ranking[i].UID) >= 0 {
		return nil
	}
	pod := s.ranking[i]
	cause := s.history.growthOf(PodGrower, pod.UID)
	cause.Grown = max(cause.Grown, 0)
	cause.Lasting = false
	cause.AboveRequest = pod.Over.Value()
	s.Causes = slices.Insert(s.Causes, 0, cause)
	return s.unlessProtected(&s.Causes[0], pod)
}

// holdsTheSpace reports whether a pod has more above its request than any cause has grown. A cause that is spared
// for larger pods does not count.
func (s *selection) holdsTheSpace(pod Ranked) bool {
	over := pod.Over.Value()
	if over <= s.margin()/leastShare {
		return false
	}
	return !slices.ContainsFunc(s.Causes, func(g Grower) bool { return g.Grown > over && g.Protection != OthersHoldMore })
}

// sinceCrossing is the end of the history from the last sample above the threshold.
func (s *selection) sinceCrossing() History {
	return s.history.from(func(u UsageSample) bool { return u.Available >= s.Line })
}

// isTooRecent reports whether the threshold was crossed too recently to know the cause. The files may be temporary,
// and writes that have no owner yet may be those of a larger cause.
func (s *selection) isTooRecent() bool {
	h := s.sinceCrossing()
	if !s.Short() || h[0].Available < s.Line {
		return false
	}
	sinceSample := s.in.Now.Sub(h[1].At) // a threshold of cleave's own has only the history
	sinceMet := s.in.Now.Sub(s.state.since(s.Threshold, s.in.Now))
	if max(sinceSample, sinceMet) >= attributionTime {
		return false
	}
	fullBeforeStop := float64(s.Available) < float64(s.Rate)*stopTime.Seconds()
	if fullBeforeStop {
		return false
	}
	if s.Victim == nil {
		return true
	}
	urgent := s.Victim.LeavesData() || s.isAboutToFill()
	crossedItself := slices.ContainsFunc(h.leaders(s.in.Pods, 0), Grower{Kind: PodGrower, UID: s.Victim.UID}.is)
	return !urgent || !crossedItself
}

// batch are the victims after the first that it takes to make up the shortage, under the option Batch.
func (s *selection) batch(victims []Eviction) (further []Eviction) {
	if !s.config.Options.Batch {
		return nil
	}
	state := s.state
	missing := s.Line - s.Available
	for i, victim := range victims[:len(victims)-1] {
		state = state.Evicted(victim, s.in.Now)
		missing -= s.history.now().Pods[victim.UID].Evictable
		if missing <= 0 || s.config.nodeLimit(state, victim.UID, victim.Owner) != nil {
			break
		}
		further = append(further, victims[i+1])
	}
	return further
}
