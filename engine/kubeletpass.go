package engine

import (
	"cmp"
	"time"

	"github.com/cleave-cri/cleave/internal/policy"
)

// This file has the kubelet's exact policy, with the options that change it one by one. It is for the oracle, the simulator
// and other programs. `cleave serve` decides by passOfCleave.

// passOfKubelet ends a pass that has found the due thresholds.
func (c Config) passOfKubelet(d Decision, s State, in Input, stats podStats, seen Observations, last map[Signal]time.Time) Decision {
	d.Choices = c.Options.choices(d.Due, seen)
	if len(d.Choices) == 0 {
		return c.calm(d, s, seen, last, in)
	}
	decide := func(t Threshold) Decision { return c.relieveAsKubelet(d, s, in, stats, seen, t) }
	first := decide(d.Choices[0])
	if !c.Options.MostUrgentFirst {
		return first
	}
	return c.orOtherDisk(first, s, seen, decide)
}

// relieveAsKubelet plans how to resolve one of the due thresholds.
func (c Config) relieveAsKubelet(d Decision, s State, in Input, stats podStats, seen Observations, t Threshold) Decision {
	d, ok := c.plan(d, s, in, stats, seen, t)
	if !ok {
		return d
	}
	low := c.belowFloor(t, *s.Layout, seen)
	switch {
	case d.AwaitedBytes > 0:
		d.NoVictim = string(policy.Releasing)
	case d.Hold == nil && c.Options.HoldFire:
		d.NoVictim = string(policy.NoHistory)
	case d.Hold != nil && d.Hold.Holds && !low:
		d.NoVictim = string(policy.HostIsCause)
	default:
		return c.firstRanked(d, s, in, stats, seen, low)
	}
	return d
}

// firstRanked picks the first pod of d's ranking that may be evicted, as the kubelet does.
func (c Config) firstRanked(d Decision, s State, in Input, stats podStats, seen Observations, low bool) Decision {
	t := d.Threshold
	short := t.short(seen[t.Signal])
	for i := range d.Ranking {
		r := &d.Ranking[i]
		helps := r.Usage.Sign() > 0
		if r.Critical || d.Victim != nil && !helps {
			continue
		}
		if c.Options.OnlyWhoHelps && !helps {
			d.NoVictim = cmp.Or(d.NoVictim, string(policy.NoCause))
			continue
		}
		bar := c.barred(s, r.pod, in.Now)
		if bar != nil && d.Victim != nil {
			continue
		}
		if bar != nil {
			d.Barred = append(d.Barred, *bar)
			d.NoVictim = string(policy.EvictionLimit)
			nextMayGo := low && !bar.Node
			if nextMayGo {
				continue
			}
			return d
		}
		e := c.evict(r.pod, t, stats[r.UID], seen[t.Signal])
		if d.Victim == nil {
			d.Victim, d.NoVictim = e, ""
		} else {
			d.Further = append(d.Further, *e)
		}
		if helps {
			short.Sub(r.Usage)
		}
		if !c.Options.Batch || short.Sign() <= 0 {
			return d
		}
		s = s.Evicted(*e, in.Now) // the bounds count it as evicted
	}
	if d.Victim == nil && d.NoVictim == "" {
		d.NoVictim = string(policy.AllCritical)
	}
	return d
}

// Alternatives are the decisions that the kubelet could have made instead of d, including d: one
// for each of its Choices. s and in are the state that Sync returned with d and the input that it
// was given.
func (c Config) Alternatives(s State, in Input, d Decision) []Decision {
	switch len(d.Choices) {
	case 0:
		return nil
	case 1:
		return []Decision{d}
	}
	stats, seen := c.Options.credible(in.Summary), c.Options.believed(in.Summary.Observe())
	out := make([]Decision, len(d.Choices))
	for i, t := range d.Choices {
		out[i] = c.relieve(Decision{Overwritten: d.Overwritten, Due: d.Due, Choices: d.Choices}, s, in, stats, seen, t)
	}
	return out
}
