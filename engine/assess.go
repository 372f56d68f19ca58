package engine

import (
	"slices"
	"time"
)

// Assessment is all that cleave's policy concludes about the bytes or the inodes of one filesystem. The controller
// acts on it, and everything else only prints it. Amounts are in the signal's unit.
type Assessment struct {
	// Threshold is the most urgent one that is due, or else the highest hard one. Own says that it is cleave's, because
	// the kubelet has no hard threshold there.
	Threshold Threshold
	Own       bool `json:",omitempty"`
	// Line is what Threshold wants to be available.
	Line, Available, Capacity int64
	// Rate is how much the filesystem keeps losing in a second.
	Rate int64 `json:",omitempty"`
	// Causes are the owners that have taken the room or hold it, the largest first.
	Causes []Grower `json:",omitempty"`
	// Reclaim is what is deleted before a pod is evicted, in order.
	Reclaim []Reclaim `json:",omitempty"`
	// Victim is evicted once less than its Limit is available, if deleting is not enough.
	Victim *Eviction `json:",omitempty"`
	// NoVictim, Further and Barred are as in [Decision].
	NoVictim string     `json:",omitempty"`
	Further  []Eviction `json:",omitempty"`
	Barred   []Bar      `json:",omitempty"`
}

// Short says that the filesystem is below its line.
func (a Assessment) Short() bool { return a.Available < a.Line }

// Due says that the time has come to evict the victim.
func (a Assessment) Due() bool { return a.Victim != nil && a.Available < a.Victim.Limit.Value() }

// Roomy says that half of the threshold is still free if the kubelet drops a pass.
//
// Deprecated: no pass is dropped for a shortage that may end by itself.
func (a Assessment) Roomy() bool {
	return float64(a.Available)-float64(a.Rate)*(LongestRest+stopTime).Seconds() >= float64(a.Line)/2
}

// Left is how long the room above the line lasts at the present rate; ok is false if the filesystem is not filling.
func (a Assessment) Left() (_ time.Duration, ok bool) {
	return until(a.Threshold, a.observed(), float64(a.Rate)), a.Rate > 0
}

// EvictsAt is the threshold at which the victim goes: Threshold, or a hard one above it.
func (a Assessment) EvictsAt() Threshold {
	if a.Victim == nil || a.Victim.Limit.Value() == a.Line {
		return a.Threshold
	}
	return lineAt(a.Threshold.Signal, a.Victim.Limit.Value())
}

func (a Assessment) observed() Observation {
	return Observation{Available: a.Available, Capacity: a.Capacity}
}

func (a Assessment) margin() int64 { return DefaultMargin().of(a.Threshold.Signal, a.Capacity) }

// Assessed is d's assessment of what a signal is about; nil if it has none. s is the state that Sync returned with d.
func (c Config) Assessed(s State, d Decision, signal Signal) *Assessment {
	for i, a := range d.Disks {
		if s.Layout != nil && a.Threshold.Signal.pool(c.Options.layout(*s.Layout)) == signal.pool(c.Options.layout(*s.Layout)) {
			return &d.Disks[i]
		}
	}
	return nil
}

// assess assesses the bytes and the inodes of each filesystem that has a line.
func (c Config) assess(s State, in Input, stats podStats, seen Observations) (out []Assessment) {
	if !c.Options.onlyCauses() {
		return nil
	}
	layout := c.Options.layout(*s.Layout)
	hard := slices.DeleteFunc(slices.Clone(c.Lines(s, seen)), func(t Threshold) bool { return !t.Hard() })
	for _, signal := range pools(layout) {
		lines := on(s.acting(), signal, layout, seen)
		if len(lines) == 0 {
			lines = on(hard, signal, layout, seen)
		}
		if len(lines) == 0 {
			continue
		}
		t := byUrgency(lines, seen)[0]
		o := seen[t.Signal]
		a := Assessment{
			Threshold: t, Own: !s.isMet(t) && !slices.ContainsFunc(c.Thresholds, t.Same), Line: t.amount(o), Available: o.Available, Capacity: o.Capacity,
			Rate: s.Trend.rate(t.Signal), Reclaim: c.Options.Deletes(t.Signal, *s.Layout),
		}
		h := s.historyAt(signal, layout, in.Now)
		if h != nil {
			a.Causes = h.causes(in.Pods, a.margin(), a.Rate)
		}
		for _, g := range a.Causes {
			a.Rate = max(a.Rate, g.Rate)
		}
		victim := selection{Assessment: &a, config: c, state: s, layout: layout, in: in, stats: stats, seen: seen, history: h}
		victim.choose()
		out = append(out, a)
	}
	return out
}
