package archive

import (
	"cmp"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/internal/assessment/history"
)

// Growth is how a filesystem has changed.
type Growth struct {
	// Name is its device.
	Name string `json:"name"`
	// Since is the time of the sample that it is compared with.
	Since time.Time `json:"since"`
	// Used is the change of what is used.
	Used     history.Amount `json:"used"`
	Capacity history.Amount `json:"capacity"`
	// Available is what is available now, Least what was at the fullest moment, LeastAt.
	Available history.Amount `json:"available"`
	Least     history.Amount `json:"least"`
	LeastAt   time.Time      `json:"leastAt"`
	// Owners and Kinds are those that grew, the most first.
	Owners []Change `json:"owners,omitempty"`
	Kinds  []Change `json:"kinds,omitempty"`
}

// Change is by how much an owner or a kind of data grew.
type Change struct {
	history.Part
	Now history.Amount `json:"now"`
	// AtLeast says that it is a lower bound: the owner was new, or too small to be kept.
	AtLeast bool `json:"atLeast,omitempty"`
}

// Growth compares a filesystem with its oldest sample that has owners; ok is false without one.
func (h History) Growth(now history.Sample) (g Growth, ok bool) {
	samples := h.compared(now)
	if len(samples) == 0 {
		return g, false
	}
	then, fullest := samples[0], now
	for _, s := range samples {
		if s.Fuller(fullest) {
			fullest = s
		}
	}
	return Growth{
		Name: now.Name, Since: then.At, Used: now.Used.Minus(then.Used), Capacity: now.Capacity,
		Available: now.Available, Least: fullest.Available, LeastAt: fullest.At,
		Owners: grown(then.Owners, now.Owners, then.Unlisted, now.Capacity),
		Kinds:  grown(then.Kinds, now.Kinds, history.Amount{}, now.Capacity),
	}, true
}

// compared are the samples of a filesystem from the first that has owners. Those of another disk that had
// its role before are left out.
func (h History) compared(now history.Sample) []history.Sample {
	samples := slices.DeleteFunc(h.Of(now.ID), func(s history.Sample) bool { return s.Name != now.Name && s.Capacity.Bytes != now.Capacity.Bytes })
	if first := slices.IndexFunc(samples, func(s history.Sample) bool { return len(s.Owners) > 0 }); first >= 0 {
		return samples[first:]
	}
	return nil
}

// GrowthOf is by how much some kinds of data have grown together, in the period of [History.Growth].
func (h History) GrowthOf(now history.Sample, kinds []string) (by history.Amount) {
	if samples := h.compared(now); len(samples) > 0 {
		for _, kind := range kinds {
			has, _ := history.Find(now.Kinds, kind)
			had, _ := history.Find(samples[0].Kinds, kind)
			by = by.Plus(has.Minus(had))
		}
	}
	return history.Amount{Bytes: max(by.Bytes, 0), Inodes: max(by.Inodes, 0)}
}

// Limited returns the growth with that of the named owners and kinds limited to an amount.
func (g Growth) Limited(names []string, most history.Amount) Growth {
	limit := func(all []Change) (out []Change) {
		for _, c := range all {
			if slices.Contains(names, c.Name) {
				c.Amount = history.Amount{Bytes: min(c.Bytes, most.Bytes), Inodes: min(c.Inodes, most.Inodes)}
			}
			if c.Amount != (history.Amount{}) {
				out = append(out, c)
			}
		}
		return mostFirst(out, g.Capacity)
	}
	g.Owners, g.Kinds = limit(g.Owners), limit(g.Kinds)
	return g
}

func grown(then, now []history.Part, unlisted, capacity history.Amount) (out []Change) {
	for _, p := range now {
		had, listed := history.Find(then, p.Name)
		if !listed {
			had = unlisted
		}
		by := p.Minus(had)
		if by = (history.Amount{Bytes: max(by.Bytes, 0), Inodes: max(by.Inodes, 0)}); by != (history.Amount{}) {
			out = append(out, Change{Part: history.Part{Name: p.Name, Amount: by}, Now: p.Amount, AtLeast: !listed && had != history.Amount{}})
		}
	}
	return mostFirst(out, capacity)
}

func mostFirst(out []Change, capacity history.Amount) []Change {
	slices.SortFunc(out, func(a, b Change) int {
		return cmp.Or(cmp.Compare(b.Share(capacity), a.Share(capacity)), cmp.Compare(a.Name, b.Name))
	})
	return out
}
