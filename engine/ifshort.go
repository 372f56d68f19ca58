package engine

import "slices"

// IfShort returns the decisions that a pass would make if the most urgent threshold of each
// filesystem were due, met or not, and reclaim freed nothing: which pod would be evicted first
// there, and why. They are in the order of the signals. s is the state that Sync returned for in;
// it is not changed, and no pod is evicted.
//
// Under cleave's policy they are those of the [Assessment]s. Otherwise HoldFire and AwaitFreed count only for a
// threshold that is met: before that, the bytes that will be missing can't be attributed.
func (c Config) IfShort(s State, in Input) []Decision {
	if s.Layout == nil || s.Layout.Refused || in.Summary == nil {
		return nil
	}
	layout := c.Options.layout(*s.Layout)
	stats, seen := c.Options.credible(in.Summary), c.Options.believed(in.Summary.Observe())
	disks := map[string][]Threshold{}
	assessed, lines := c.assess(s, in, stats, seen), c.all(*s.Layout)
	if c.Options.onlyCauses() {
		lines = nil
	}
	for _, a := range assessed {
		lines = append(lines, a.Threshold)
	}
	for _, t := range lines {
		if _, ok := seen[t.Signal]; ok && !t.Inert && t.Signal.disk(layout) != "" {
			disk := t.Signal.disk(layout)
			disks[disk] = append(disks[disk], t)
		}
	}
	out := make([]Decision, 0, len(disks))
	for _, list := range disks {
		by, t := c, byUrgency(list, seen)[0]
		if due := met(list, seen, false); len(due) > 0 && c.Options.onlyCauses() {
			t = byUrgency(due, seen)[0]
		} else if !t.Met(seen[t.Signal]) && !c.Options.onlyCauses() {
			by.Options.HoldFire, by.Options.AwaitFreed = false, false
		}
		out = append(out, by.relieve(Decision{Due: []Threshold{t}, Choices: []Threshold{t}, Disks: assessed}, s, in, stats, seen, t))
	}
	slices.SortFunc(out, func(a, b Decision) int { return compareThresholds(a.Threshold, b.Threshold) })
	return out
}
