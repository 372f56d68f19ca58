package engine

import (
	"maps"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/internal/policy"
)

// Input is what one pass sees.
type Input struct {
	// Now is when the pass takes place.
	Now time.Time
	// Layout is how filesystems are shared; nil if the detection failed. It is read only while
	// State has none (LAY-8).
	Layout *Detected
	// Pods are the active ones, Pending and terminating ones included (SYN-4).
	Pods []Pod
	// Summary is what was measured; nil if any part of it failed (OBS-7).
	Summary *Summary
	// Unattributed is usage that belongs to no known pod or image, for the option HoldFire; a
	// missing signal is unknown.
	Unattributed []Unattributed `json:",omitempty"`
}

// Sync is one pass of the eviction loop: it returns what to remember and what to do.
func (c Config) Sync(s State, in Input) (State, Decision) {
	if len(c.Thresholds) == 0 && !c.LimitIsolation {
		return s, Decision{Outcome: Off, Rule: "SYN-2"}
	}
	var d Decision
	detectedNow := s.Layout == nil
	if detectedNow || c.Options.guards().FollowLayout {
		if in.Layout == nil {
			return s, Decision{Outcome: LayoutUnknown, Rule: "LAY-8"}
		}
		layout := *in.Layout
		layout.Refused = c.NoSeparateDiskGC && layout.ContainerApart
		if s.Layout != nil && c.Options.layout(layout) != c.Options.layout(*s.Layout) {
			detectedNow = true
			s.Met = withoutContainerFS(s.Met)
		}
		s.Layout = &layout
		if layout.Refused {
			return s, Decision{Outcome: Refused, Rule: "LAY-14"}
		}
		if detectedNow {
			_, d.Overwritten = WithContainerFS(c.Thresholds, c.Options.layout(layout))
		}
	}
	if in.Summary == nil {
		d.Outcome, d.Rule = Blind, "OBS-7"
		return s, d
	}
	seen := c.Options.believed(in.Summary.Observe())
	last := s.Observed
	s = c.watch(s, seen, c.effective(*s.Layout, detectedNow), in.Now)
	for _, t := range s.acting() {
		if o, ok := seen[t.Signal]; ok && o.fresh(last, t.Signal) { // SYN-16
			d.Due = append(d.Due, t)
		}
	}

	stats := c.Options.credible(in.Summary)
	s = c.remember(s, seen, in, stats)
	if c.LimitIsolation {
		d.Limits, d.Barred = c.withinBounds(s, c.overLimit(*s.Layout, in.Pods, stats), in.Now)
		if len(d.Limits) > 0 {
			d.Outcome, d.Rule = OverLimit, "SYN-18"
			return s, d
		}
	}
	if c.Options.onlyCauses() {
		return s, c.passOfCleave(d, s, in, stats, seen, last)
	}
	return s, c.passOfKubelet(d, s, in, stats, seen, last)
}

// calm ends a pass in which no threshold is handled.
func (c Config) calm(d Decision, s State, seen Observations, last map[Signal]time.Time, in Input) Decision {
	d.Outcome = Calm
	d.Rule = "SYN-19"
	if len(d.Due) > 0 {
		d.Rule = "DisksOnly"
	}
	return c.foresee(d, s, seen, last, in)
}

// plan begins the decision for a due threshold: what is deleted, and the ranking. ok is false if no pod can be ranked.
func (c Config) plan(d Decision, s State, in Input, stats podStats, seen Observations, t Threshold) (_ Decision, ok bool) {
	layout := c.Options.layout(*s.Layout)
	d.Outcome = Pressure
	d.Rule = "SYN-21"
	d.Threshold = t
	d.Reclaim = c.Options.Deletes(t.Signal, *s.Layout)
	d.NeedBytes = c.need(d.Due, t, layout, seen, c.OnItsWay(s.withoutEnded(), t.Signal, seen, in.Now))
	if !ranked(t.Signal, layout) || len(in.Pods) == 0 {
		d.NoVictim = string(policy.NoPods)
		return d, false
	}
	d.Ranking = c.Options.rank(t.Signal, layout, in.Pods, stats)
	d.Hold = c.hold(s, t.Signal, layout, in)
	d.AwaitedBytes = c.awaited(s, t, seen, in.Now)
	return d, true
}

// orOtherDisk returns the first decision that has a victim: first, or that for the next most urgent disk. A disk that no
// eviction can help keeps no other waiting. decide makes the decision for one threshold.
func (c Config) orOtherDisk(first Decision, s State, seen Observations, decide func(Threshold) Decision) Decision {
	if first.Victim != nil {
		return first
	}
	layout := c.Options.layout(*s.Layout)
	before := first
	for _, t := range byUrgency(first.Due, seen) {
		if t.Signal.disk(layout) == "" || t.Signal.pool(layout) == first.Threshold.Signal.pool(layout) {
			continue
		}
		other := decide(t)
		other.Choices = []Threshold{t}
		other.Reclaim, other.NeedBytes = both(before, other)
		if other.Victim != nil {
			return other
		}
		before = other
	}
	return first
}

// Elsewhere returns a config and a state for shortages on filesystems other than that of d's
// threshold, to reclaim there in the same pass; it decides nothing about d's. ok is false if
// nothing else is short.
func (c Config) Elsewhere(s State, d Decision) (_ Config, _ State, ok bool) {
	if s.Layout == nil || d.Outcome != Pressure {
		return c, s, false
	}
	layout := c.Options.layout(*s.Layout)
	same := func(t Threshold) bool {
		return t.Signal.disk(layout) == "" || layout.Together(t.Signal, d.Threshold.Signal)
	}
	for _, t := range d.Due {
		ok = ok || !same(t)
	}
	c.Thresholds = slices.DeleteFunc(slices.Clone(c.Thresholds), same)
	s.Met = slices.DeleteFunc(slices.Clone(s.Met), func(m MetThreshold) bool { return same(m.Threshold) })
	return c, s, ok && len(c.Thresholds) > 0
}

// both is the reclaim of a decision without a victim, then that of the next one: a victim elsewhere
// must not displace what is more urgent. Each kind is done once, and as much of it as either needs;
// without a need, as much as possible.
func both(before, next Decision) (list []Reclaim, needBytes *int64) {
	list = slices.Clone(before.Reclaim)
	for _, r := range next.Reclaim {
		if !slices.Contains(list, r) {
			list = append(list, r)
		}
	}
	switch {
	case len(before.Reclaim) == 0:
		return list, next.NeedBytes
	case len(next.Reclaim) == 0:
		return list, before.NeedBytes
	case before.NeedBytes == nil || next.NeedBytes == nil:
		return list, nil
	}
	return list, new(max(*before.NeedBytes, *next.NeedBytes))
}

// watch advances the state by the observations (SYN-7 … SYN-15).
func (c Config) watch(s State, seen Observations, thresholds []Threshold, now time.Time) State {
	next := State{
		Layout: s.Layout, Trend: s.Trend, History: s.History, Growth: s.Growth, Gone: s.Gone, Freed: s.Freed, Refused: s.Refused,
		ConditionSeen: make(map[Condition]time.Time, len(conditions)),
		Observed:      make(map[Signal]time.Time, len(seen)),
	}
	below := merge(met(thresholds, seen, false), met(s.acting(), seen, c.Options.evictsForMinReclaim()))
	for _, t := range below {
		since := s.since(t, now)
		next.Met = append(next.Met, MetThreshold{Threshold: t, Since: since, Acting: now.Sub(since) >= t.Grace})
	}
	slices.SortStableFunc(next.Met, func(a, b MetThreshold) int { return compareThresholds(a.Threshold, b.Threshold) })

	maps.Copy(next.ConditionSeen, s.ConditionSeen)
	for _, t := range below {
		next.ConditionSeen[t.Signal.Condition()] = now // SYN-11: grace does not matter here
	}
	for _, condition := range conditions {
		if at, ok := next.ConditionSeen[condition]; ok && now.Sub(at) < c.TransitionPeriod {
			next.Conditions = append(next.Conditions, condition)
		}
	}
	for signal, o := range seen {
		next.Observed[signal] = o.Time
	}
	if !c.Options.guards().DoubtImpossible {
		return next
	}
	for signal, at := range s.Observed { // an observation is new only once, whatever came in between
		if at.After(now) { // the clock was set back: measurements from now on count as new
			at = now
		}
		if next.Observed[signal].Before(at) {
			next.Observed[signal] = at
		}
	}
	return next
}

// EvictionOf is how another pod of d's ranking would be evicted: when Victim has ended already, or
// when the kubelet took another pod of its group. It is nil for a pod that is not in the ranking or
// is never evicted.
func (c Config) EvictionOf(in Input, d Decision, uid string) *Eviction {
	for i := range d.Ranking {
		if r := &d.Ranking[i]; r.UID == uid && !r.Critical {
			return c.evict(r.pod, d.Threshold, in.Summary.podStats()[uid], in.Summary.Observe()[d.Threshold.Signal])
		}
	}
	return nil
}

// evict says why pod is evicted for t, with the node's observation o and the pod's figures st.
func (c Config) evict(pod *Pod, t Threshold, st *PodStats, o Observation) *Eviction {
	e := &Eviction{
		UID: pod.UID, Namespace: pod.Namespace, Name: pod.Name, Owner: pod.Owner,
		Cause: Cause(t.Signal), GraceSeconds: 1,
		Limit: t.Value.Of(o.Capacity), Available: o.Available,
		Disrupts: true,
	}
	if !t.Hard() { // SYN-29
		e.GraceSeconds = c.MaxPodGraceSeconds
		if pod.GraceSeconds != nil {
			e.GraceSeconds = min(e.GraceSeconds, *pod.GraceSeconds)
		}
	}
	if st != nil {
		e.Explained = true
		e.PodOffends, e.Offenders = offenders(pod, st, t.Signal.Resource())
	}
	return e
}
