package engine

import "slices"

// IfShort returns the decisions that a pass would make if the most urgent threshold of each
// filesystem were due, met or not, and reclaim freed nothing: which pod would be evicted first
// there, and why. They are in the order of the signals. s is the state that Sync returned for in;
// it is not changed, and no pod is evicted.
//
// HoldFire and AwaitFreed count only for a threshold that is met: before that, the bytes that will
// be missing can't be attributed. If no pod is known to fill the filesystem by then, the victim is the first of
// the ranking.
func (c Config) IfShort(s State, in Input) []Decision {
	if s.Layout == nil || s.Layout.Refused || in.Summary == nil {
		return nil
	}
	layout := c.Options.layout(*s.Layout)
	stats, seen := c.Options.credible(in.Summary), c.Options.believed(in.Summary.Observe())
	disks := map[string][]Threshold{}
	for _, t := range c.all(*s.Layout) {
		if _, ok := seen[t.Signal]; ok && !t.Inert && t.Signal.disk(layout) != "" {
			disk := t.Signal.disk(layout)
			disks[disk] = append(disks[disk], t)
		}
	}
	out := make([]Decision, 0, len(disks))
	for _, list := range disks {
		t := byUrgency(list, seen)[0]
		out = append(out, c.ifShort(s, in, stats, seen, t))
	}
	slices.SortFunc(out, func(a, b Decision) int { return compareThresholds(a.Threshold, b.Threshold) })
	return out
}

func (c Config) ifShort(s State, in Input, stats podStats, seen Observations, t Threshold) Decision {
	due, o := Decision{Due: []Threshold{t}, Choices: []Threshold{t}}, seen[t.Signal]
	if t.met(o, false) {
		return c.relieve(due, s, in, stats, seen, t)
	}
	onlyCauses := c.Options.onlyCauses()
	c.Options.HoldFire, c.Options.AwaitFreed = false, false
	d := c.relieve(due, s, in, stats, seen, t)
	if !onlyCauses {
		return d
	}
	g, _ := s.growthOn(t.Signal, c.Options.layout(*s.Layout), o, in, d.Ranking, stats)
	margin := DefaultMargin().of(t.Signal, o.Capacity)
	for _, p := range g.writers(margin) {
		if g.protected(p, margin) == nil {
			d.Victim, d.NoVictim, d.Barred = c.evict(p.pod, t, stats[p.UID], o), "", nil
			break
		}
	}
	return d
}
