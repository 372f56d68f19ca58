package engine

import (
	"cmp"
	"slices"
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
			out = append(out, lineAt(signal, DefaultMargin().of(signal, o.Capacity)/2))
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

// lineAt is a hard threshold at an amount.
func lineAt(signal Signal, amount int64) Threshold {
	return Threshold{Signal: signal, Value: Value{Quantity: quantity(amount)}}
}

// amount is how much t wants to be available.
func (t Threshold) amount(o Observation) int64 {
	q := t.Value.Of(o.Capacity)
	return q.Value()
}

// on are the thresholds of a list that are observed, and about the same as a signal.
func on(list []Threshold, signal Signal, layout Layout, seen Observations) (out []Threshold) {
	for _, t := range list {
		if _, ok := seen[t.Signal]; ok && !t.Inert && t.Signal.pool(layout) == signal.pool(layout) {
			out = append(out, t)
		}
	}
	return out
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
		return t.met(o, false)
	}
	for _, other := range c.all(detected) {
		if other.Signal == t.Signal && other.Hard() && !other.Inert {
			t = other
		}
	}
	line := t.Value.Of(o.Capacity)
	return float64(o.Available) < floor*line.AsApproximateFloat64()
}
