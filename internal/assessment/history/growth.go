package history

import (
	"slices"
	"time"
)

// Growth is a change between Since and now.
type Growth struct {
	Bytes  int64     `json:"bytes"`
	Inodes int64     `json:"inodes"`
	Since  time.Time `json:"since"`
}

// Of picks the inodes or the bytes. g may be nil.
func (g *Growth) Of(inodes bool) int64 {
	if g == nil {
		return 0
	}
	return Amount{g.Bytes, g.Inodes}.Of(inodes)
}

// identified says that a sample has its owners from the ledger, and not from the archive.
func (s Sample) identified() bool { return len(s.Owners) > 0 && s.Owners[0].ID != "" }

// had is what an owner has in a sample.
func (s Sample) had(owner Part) (_ Part, listed bool) {
	if i := slices.IndexFunc(s.Owners, owner.is); i >= 0 {
		return s.Owners[i], true
	}
	return Part{}, false
}

// Growth is by how much an owner of a filesystem has grown within a window before now; nil if that is not known. One that
// was not there has grown from nothing.
func (t Trend) Growth(now Sample, owner Part, window time.Duration) *Growth {
	list := t[now.ID]
	for i, s := range list {
		if now.At.Sub(s.At) > window || !s.identified() {
			continue
		}
		had, listed := s.had(owner)
		if had.AtLeast {
			continue
		}
		if !listed {
			had.Amount = s.Unlisted.AtMost(owner.Amount)
		}
		by := owner.Minus(had.Amount)
		if owner.Traced {
			least := s.Unindexed
			for _, later := range list[i:] {
				least = least.AtMost(later.Unindexed)
			}
			by = by.AtMost(now.Unindexed.Minus(least))
		}
		return &Growth{Bytes: by.Bytes, Inodes: by.Inodes, Since: s.At}
	}
	return nil
}

// Had is what an owner has had within a window before now, the oldest first; nil if the samples do not reach back so far.
func (t Trend) Had(now Sample, owner Part, window time.Duration) (all []Amount) {
	for _, s := range slices.Backward(t[now.ID]) {
		had, listed := s.had(owner)
		if all = slices.Insert(all, 0, had.Amount); listed && now.At.Sub(s.At) >= window {
			return all
		}
	}
	return nil
}
