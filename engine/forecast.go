package engine

import (
	"cmp"
	"slices"
	"time"
)

// foresee plans the reclaim for a shortage expected soon, if there are figures newer than last: a
// second look at the same figures plans nothing.
func (c Config) foresee(d Decision, s State, seen Observations, last map[Signal]time.Time, in Input) Decision {
	if !c.Options.Forecast {
		return d
	}
	now, news := in.Now, make(Observations, len(seen))
	for signal, o := range seen {
		if o.fresh(last, signal) {
			news[signal] = o
		}
	}
	d.Coming = append(c.ownMet(s, news, now), c.nearlyMet(s, news, now)...)
	d.Coming = append(d.Coming, c.graceEnds(s, news, now)...)
	if len(d.Coming) == 0 {
		d.Coming = c.steadilyNear(d.Disks, s, news, now)
	}
	if len(d.Coming) == 0 || len(d.Coming[0].Reclaim) == 0 {
		return d
	}
	t := d.Coming[0].Threshold
	d.Outcome, d.Rule, d.NoVictim = Foreseen, "Forecast", "Forecast"
	d.Threshold, d.Reclaim = t, d.Coming[0].Reclaim
	if a := c.Assessed(s, d, t.Signal); a != nil && a.NoVictim == "HoldFire" { // no pod will go at the line either
		d.NoVictim, d.Hold = a.NoVictim, c.hold(s, t.Signal, c.Options.layout(*s.Layout), in)
	}
	// What is needed is the shortage at that time: the margin, as long as nothing is short.
	if !s.isMet(t) {
		t.MinReclaim = nil // the kubelet wants it only once the threshold is met
	}
	if need := c.need(nil, t, c.Options.layout(*s.Layout), seen, c.OnItsWay(s, t.Signal, seen, now)); need != nil {
		*need = max(*need, DefaultMargin().of(t.Signal, seen[t.Signal].Capacity))
		d.NeedBytes = need
	}
	return d
}

// nearlyMet are the thresholds that will be met within the horizon. A horizon of seconds is for
// fast writers, which may stop at any moment: a threshold then also has to be less than twice the
// margin away, which bounds what is deleted for nothing.
func (c Config) nearlyMet(s State, seen Observations, now time.Time) []Coming {
	horizon := cmp.Or(c.Horizon, time.Minute)
	coming := c.Coming(s.Trend, s, seen, now, horizon)
	if horizon > LongestRest {
		return coming
	}
	return slices.DeleteFunc(coming, func(next Coming) bool {
		t := next.Threshold
		o := c.afterFrees(seen[t.Signal], s, t.Signal, seen, now)
		o.Available -= 2 * DefaultMargin().of(t.Signal, o.Capacity)
		return !t.met(o, false)
	})
}

// steadilyNear are the lines that will be met within half a minute by a fill that has lasted as long, if they
// are less than half a margin away. Some filesystems take many seconds to give deleted space back.
func (c Config) steadilyNear(disks []Assessment, s State, seen Observations, now time.Time) (out []Coming) {
	const lead = 30 * time.Second
	for _, a := range disks {
		t := a.Threshold
		o, ok := seen[t.Signal]
		h := s.historyAt(t.Signal, c.Options.layout(*s.Layout), now)
		if !ok || h == nil || a.Short() || a.Available-a.Line > a.margin()/2 {
			continue
		}
		recent := h.last(attributionTime)
		earlier := h[:len(h)-len(recent)+1].last(lead)
		rate := min(recent.perSecond(recent.lost()), earlier.perSecond(earlier.lost()))
		if in := until(t, c.afterFrees(o, s, t.Signal, seen, now), rate); in <= lead {
			out = append(out, Coming{Threshold: t, In: in, Reclaim: a.Reclaim})
		}
	}
	return out
}

// graceEnds are the soft thresholds that have been met for so long that pods will be evicted for
// them within a minute.
func (c Config) graceEnds(s State, seen Observations, now time.Time) (out []Coming) {
	layout := c.Options.layout(*s.Layout)
	for _, m := range s.Met {
		o, ok := seen[m.Threshold.Signal]
		if !ok || m.Acting || m.Threshold.Signal.disk(layout) == "" {
			continue
		}
		o = c.afterFrees(o, s, m.Threshold.Signal, seen, now)
		if in := m.Since.Add(m.Threshold.Grace).Sub(now); in <= time.Minute && m.Threshold.met(o, true) {
			out = append(out, Coming{Threshold: m.Threshold, In: in, Reclaim: c.Options.reclaim(m.Threshold.Signal, layout)})
		}
	}
	return out
}

// ownMet are cleave's own lines that are already met.
func (c Config) ownMet(s State, seen Observations, now time.Time) (out []Coming) {
	layout := c.Options.layout(*s.Layout)
	all := c.all(*s.Layout)
	for _, t := range c.reclaimLines(layout, all, seen)[len(all):] {
		o := c.afterFrees(seen[t.Signal], s, t.Signal, seen, now)
		if t.met(o, false) {
			out = append(out, Coming{Threshold: t, Reclaim: c.Options.reclaim(t.Signal, layout)})
		}
	}
	return out
}
