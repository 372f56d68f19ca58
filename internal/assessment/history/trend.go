package history

import (
	"maps"
	"slices"
	"time"
)

const (
	// TrendPeriod is how far a Trend goes back.
	TrendPeriod = 6 * time.Hour
	// Recent is the period in which it has recentOwners of each filesystem. Older samples have [KeptOwners].
	Recent, recentOwners = 10 * time.Minute, 100
	// trendStep is the shortest time between two samples. Older ones are thinned out to a twentieth of their age.
	trendStep = 10 * time.Second
)

// Trend has the last hours of each filesystem, by ID, the oldest sample first. It is immutable.
type Trend map[string][]Sample

// Due says whether it would take a sample of a filesystem. The first one with owners is taken at once.
func (t Trend) Due(id string, at time.Time, withOwners bool) bool {
	list := t[id]
	if len(list) == 0 {
		return true
	}
	last := list[len(list)-1]
	return at.Sub(last.At) >= trendStep || at.Before(last.At) || withOwners && len(last.Owners) == 0
}

// With returns the trend with those samples that are due, and without the filesystems that are not among them.
func (t Trend) With(samples []Sample) Trend {
	out := Trend{}
	for _, s := range samples {
		if _, begun := out[s.ID]; !begun {
			out[s.ID] = t[s.ID]
		}
		if list := out[s.ID]; len(list) > 0 && !s.follows(list[len(list)-1]) {
			out[s.ID] = nil
		}
		if out.Due(s.ID, s.At, len(s.Owners) > 0) {
			s.Kinds = nil
			out[s.ID] = append(thinned(out[s.ID], s.At), s.Largest(recentOwners))
		}
	}
	return out
}

// follows says that s is a later sample of the same disk. One from the archive may have had another device before a reboot.
func (s Sample) follows(earlier Sample) bool {
	return !s.At.Before(earlier.At) && (s.Name == earlier.Name || earlier.Step > 0 && s.Capacity.Bytes == earlier.Capacity.Bytes)
}

func thinned(list []Sample, now time.Time) (kept []Sample) {
	for _, s := range list {
		age, last := now.Sub(s.At), len(kept)-1
		switch {
		case age > TrendPeriod:
		case last >= 0 && s.At.Sub(kept[last].At) < age/20 && s.identified() == kept[last].identified():
			kept[last].Unindexed = kept[last].Unindexed.AtMost(s.Unindexed)
		case age > Recent && len(s.Owners) > KeptOwners:
			kept = append(kept, s.Largest(KeptOwners))
		default:
			kept = append(kept, s)
		}
	}
	return kept
}

// Lowered returns the trend with a lower [Sample.Unindexed] in the last sample of a filesystem, which it must have.
func (t Trend) Lowered(id string, unindexed Amount) Trend {
	out, list := maps.Clone(t), slices.Clone(t[id])
	last := &list[len(list)-1]
	out[id], last.Unindexed = list, last.Unindexed.AtMost(unindexed)
	return out
}

// After returns the trend with the samples of an earlier process before its own.
func (t Trend) After(earlier Trend) Trend {
	out := maps.Clone(t)
	for id, list := range t {
		before := slices.DeleteFunc(slices.Clone(earlier[id]), func(s Sample) bool {
			return !list[0].follows(s) || list[len(list)-1].At.Sub(s.At) > TrendPeriod
		})
		out[id] = append(before, list...)
	}
	return out
}
