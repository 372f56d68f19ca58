package engine

import (
	"cmp"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/internal/policy"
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
	d.Coming = append(c.nearlyMet(s, news, now), c.metAlready(s, news, now)...)
	slices.SortStableFunc(d.Coming, soonerFirst)
	if len(d.Coming) == 0 {
		d.Coming = c.steadilyNear(d.Disks, s, news, now)
	}
	if len(d.Coming) == 0 || len(d.Coming[0].Reclaim) == 0 {
		return d
	}
	t := d.Coming[0].Threshold
	d.Outcome, d.Rule, d.NoVictim = Foreseen, "Forecast", string(policy.Forecast)
	d.Threshold, d.Reclaim = t, d.Coming[0].Reclaim
	if a := c.Assessed(s, d, t.Signal); a != nil && policy.Reason(a.NoVictim) == policy.HostIsCause { // no pod will go at the line either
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
		o := c.afterFrees(s, t.Signal, seen, now)
		o.Available -= 2 * DefaultMargin().of(t.Signal, o.Capacity)
		return !t.met(o, false)
	})
}

// steadilyNear are the lines that will be met within half a minute by a fill that has lasted as long, from half a margin
// before a pod would be evicted. Some filesystems take many seconds to give deleted space back.
func (c Config) steadilyNear(disks []Assessment, s State, seen Observations, now time.Time) (out []Coming) {
	const lead = 30 * time.Second
	for _, a := range disks {
		t := a.Threshold
		_, ok := seen[t.Signal]
		h := s.historyAt(t.Signal, c.Options.layout(*s.Layout), now)
		if !ok || h == nil || a.Short() || a.Available-a.EvictsAt().amount(a.observed()) > a.margin()/2 {
			continue
		}
		recent := h.last(attributionTime)
		earlier := h[:len(h)-len(recent)+1].last(lead)
		rate := min(recent.perSecond(recent.lost()), earlier.perSecond(earlier.lost()))
		if in := until(t, c.afterFrees(s, t.Signal, seen, now), rate); in <= lead {
			out = append(out, Coming{Threshold: t, In: in, Reclaim: a.Reclaim})
		}
	}
	return out
}

// metAlready are the lines that call for a reclaim although they are not due: cleave's own, and soft thresholds
// whose grace ends within a minute.
func (c Config) metAlready(s State, seen Observations, now time.Time) (out []Coming) {
	layout, all := c.Options.layout(*s.Layout), c.all(*s.Layout)
	for i, t := range c.reclaimLines(layout, all, seen) {
		_, ok := seen[t.Signal]
		in := s.since(t, now).Add(t.Grace).Sub(now)
		own, graceEnds := i >= len(all), s.isMet(t) && in > 0 && in <= time.Minute
		if ok && (own || graceEnds) && t.Signal.disk(layout) != "" && t.met(c.afterFrees(s, t.Signal, seen, now), true) {
			out = append(out, Coming{Threshold: t, In: in, Reclaim: c.Options.Deletes(t.Signal, *s.Layout)})
		}
	}
	return out
}
