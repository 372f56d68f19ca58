package engine

import (
	"cmp"
	"slices"
	"time"
)

// EvictionLead is how long before a threshold a pod may be evicted. It has a grace period of 2 s (SYN-31), the
// API server and the kubelet take up to a second, and the last burst of its writes may come just before the end.
// With less the kubelet would see the threshold met meanwhile, and evict another pod.
const EvictionLead = 5 * time.Second

const (
	// lastingLead is how long before a threshold a pod may be evicted whose data stays.
	lastingLead = time.Hour
	// slowLead is that for any other writer, as long as it costs at most a slowShare of the margin. What a slow
	// writer uses within EvictionLead is less than one burst of its own, or of a neighbour.
	slowLead, slowShare = 30 * time.Second, 10
	// softLead is how long before the grace of a soft threshold ends a pod that still writes may be evicted, at most a
	// softShare of the grace. It is not enough that the pod stops: its space has to be back by then.
	softLead, softShare = 30 * time.Second, 3
)

// reclaimLines are the thresholds that trigger reclaim: all configured ones, and a line of cleave's
// own on a disk without a hard threshold. Managed clusters configure nodefs alone, so that a
// separate disk for images fills up completely.
func (c Config) reclaimLines(layout Layout, all []Threshold, seen Observations) []Threshold {
	if !c.Options.Forecast {
		return all
	}
	out := slices.Clone(all)
	for _, own := range ownLines(layout, all, seen) {
		if own.Value = (Value{Share: 0.1}); own.Signal.Resource() == Inodes {
			own.Value.Share = 0.05
		}
		out = append(out, own)
	}
	return out
}

// ownLines are where a writer is evicted on the disks without a hard threshold: at half of the margin.
func ownLines(layout Layout, all []Threshold, seen Observations) (out []Threshold) {
	for _, signal := range pools(layout) {
		o, ok := seen[signal]
		if ok && !slices.ContainsFunc(all, func(t Threshold) bool { return t.Hard() && !t.Inert && t.Signal.pool(layout) == signal.pool(layout) }) {
			out = append(out, Threshold{Signal: signal, Value: Value{Quantity: quantity(DefaultMargin().of(signal, o.Capacity) / 2)}})
		}
	}
	return out
}

// Lines are the thresholds, and cleave's own on each disk that has no hard one.
func (c Config) Lines(s State, seen Observations) []Threshold {
	if s.Layout == nil || !c.Options.Forecast || !c.Options.onlyCauses() {
		return c.Thresholds
	}
	return slices.Concat(c.Thresholds, ownLines(c.Options.layout(*s.Layout), c.all(*s.Layout), seen))
}

// hardLine is the highest of the hard lines on the filesystem of a signal.
func (c Config) hardLine(s State, signal Signal, seen Observations) (t Threshold, amount int64, ok bool) {
	layout := c.Options.layout(*s.Layout)
	for _, line := range c.Lines(s, seen) {
		o, observed := seen[line.Signal]
		if !observed || line.Inert || !line.Hard() || line.Signal.pool(layout) != signal.pool(layout) {
			continue
		}
		if at := line.Value.Of(o.Capacity); !ok || at.Value() > amount {
			t, amount, ok = line, at.Value(), true
		}
	}
	return t, amount, ok
}

// writerLine is where the first writer on a filesystem is evicted; 0 if there is none. If its data stays, the
// space does not come back, so the other pods need room above all thresholds: what the writer would use within
// lastingLead, up to the margin.
func (c Config) writerLine(s State, g growth, signal Signal, seen Observations) int64 {
	margin := DefaultMargin().of(signal, seen[signal].Capacity)
	writers := g.writers(margin)
	if len(writers) == 0 {
		return 0
	}
	rate := writers[0].rate
	if !writers[0].leavesData(g.since(recentSpan)) {
		_, line, _ := c.hardLine(s, signal, seen)
		earlier := writers[0].grown(0) - writers[0].grown(g.since(slowLead)) // else it may be one large file
		return line + max(0, min(truncate(rate*slowLead.Seconds()), margin/slowShare, earlier))
	}
	line, has := Line(c.Thresholds, signal, c.Options.layout(*s.Layout), seen)
	if !has {
		line += margin / 2
	}
	var ahead float64
	for _, p := range writers {
		ahead += p.rate * EvictionLead.Seconds()
	}
	return line + truncate(min(0, rate*lastingLead.Seconds()-float64(margin))+min(ahead, float64(seen[signal].Capacity)))
}

// beforeDue decides while no threshold is due. Only an eviction needs EvictionLead: reclaim alone
// begins later, and deletes less. If the writer is no pod or can't be evicted, the decision says so from then on.
func (c Config) beforeDue(d Decision, s State, in Input, stats podStats, seen Observations, last map[Signal]time.Time) Decision {
	blank, layout := d, c.Options.layout(*s.Layout)
	d.Outcome, d.Rule = Calm, "SYN-19"
	d = c.foresee(d, s, seen, last, in.Now)
	for _, t := range c.soonMet(s, in, stats, seen, last) {
		blank.Due, blank.Choices = []Threshold{t}, []Threshold{t}
		switch early := c.relieve(blank, s, in, stats, seen, t); {
		case early.Victim != nil:
			return early
		case (early.NoVictim == "HoldFire" || early.NoVictim == "Protected") && d.Outcome == Foreseen && d.Threshold.Signal.pool(layout) == t.Signal.pool(layout):
			early.NeedBytes = d.NeedBytes
			d = early
		}
	}
	return d
}

// soonMet returns the hard lines that will be met in moments at the present speed, each raised as far as is
// needed to avoid that, and the soft thresholds whose grace ends in moments, when the kubelet would evict a pod
// of its own choice. Only under the option Forecast, and only if there are new figures.
func (c Config) soonMet(s State, in Input, stats podStats, seen Observations, last map[Signal]time.Time) (out []Threshold) {
	if !c.Options.Forecast {
		return nil
	}
	layout := c.Options.layout(*s.Layout)
	growthOf := func(signal Signal) (g growth) {
		if c.Options.onlyCauses() {
			g, _ = s.growthOn(signal, layout, seen[signal], in, c.Options.rank(signal, layout, in.Pods, stats), stats)
		}
		return g
	}
	for _, signal := range pools(layout) {
		t, line, ok := c.hardLine(s, signal, seen)
		o, trend := seen[t.Signal], s.Trend[t.Signal]
		if !ok || !o.fresh(last, t.Signal) || len(trend) == 0 || trend[len(trend)-1].Available != o.Available {
			continue
		}
		highest, _ := Line(c.Thresholds, t.Signal, layout, seen)
		near := o.Available < line+DefaultMargin().of(t.Signal, o.Capacity)/slowShare
		if ahead := s.Trend.Ahead(t.Signal); ahead > 0 {
			line += ahead + 1
		}
		if near || o.Available < highest+max(line, o.Capacity/20) && hasLasting(stats) {
			line = max(line, c.writerLine(s, growthOf(t.Signal), t.Signal, seen))
		}
		if c.afterFrees(o, s, t.Signal, seen, in.Now).Available < line {
			// The kubelet wants a minimum reclaim only once the threshold is met.
			out = append(out, Threshold{Signal: t.Signal, Value: Value{Quantity: quantity(line)}})
		}
	}
	for _, next := range c.graceEnds(s, seen, in.Now) {
		t, o := next.Threshold, seen[next.Threshold.Signal]
		early := next.In <= min(softLead, t.Grace/softShare) && len(growthOf(t.Signal).writers(DefaultMargin().of(t.Signal, o.Capacity))) > 0
		if (early || next.In <= EvictionLead) && o.fresh(last, t.Signal) {
			out = append(out, t)
		}
	}
	return out
}

// shortfall is how much is missing of t, or of the hard line that t was raised from, when all that is being freed
// has arrived. It is negative while that line is still ahead. The minimum reclaim counts once the kubelet must
// have seen t met.
func (c Config) shortfall(s State, t Threshold, seen Observations, now time.Time) int64 {
	o := c.afterFrees(seen[t.Signal], s, t.Signal, seen, now)
	if _, line, ok := c.hardLine(s, t.Signal, seen); ok && !s.isMet(t) && t.Hard() {
		return line - o.Available
	}
	if now.Sub(s.since(t, now)) < kubeletDelay {
		t.MinReclaim = nil
	}
	short := c.short(t, o)
	return truncate(short.AsApproximateFloat64())
}

// belowFloor says whether so little is left that nothing holds any more: less than Config.HoldFloor
// of the hard threshold of the signal, or of t if there is none.
func (c Config) belowFloor(t Threshold, detected Detected, seen Observations) bool {
	o, ok := seen[t.Signal]
	if !ok {
		return false
	}
	floor := cmp.Or(c.HoldFloor, 0.5)
	if floor >= 1 && t.Hard() {
		return t.met(o, false) // or it will be in moments
	}
	for _, other := range c.all(detected) {
		if other.Signal == t.Signal && other.Hard() && !other.Inert {
			t = other
		}
	}
	line := t.Value.Of(o.Capacity)
	return float64(o.Available) < floor*line.AsApproximateFloat64()
}
