package index

import (
	"cmp"
	"slices"
	"time"
)

// Known is a part of the unattributed usage that can be named: the filesystem's own metadata, other
// folders.
type Known struct {
	Name  string
	Bytes int64
}

// Attribution says which owners use a filesystem. Always
//
//	OwnedBytes + UnattributedBytes = UsedBytes
//
// and the same of inodes where the kernel counts them.
type Attribution struct {
	FS FS
	// At is when the kernel reported the usage; figures of parts have their own times, the oldest
	// is Oldest.
	At        time.Time
	UsedBytes int64
	// OwnedBytes is the sum of all parts that have a figure.
	OwnedBytes int64
	// UnattributedBytes are used but belong to no known owner. It is negative if parts count more
	// than is used: because of files that share their blocks (reflinks), or of figures that include
	// files deleted since.
	UnattributedBytes int64
	// OvercountedBytes is how far UnattributedBytes is below zero.
	OvercountedBytes int64
	// KnownBytes are parts of UnattributedBytes, the largest first.
	KnownBytes []Known

	// UsedInodes and UnattributedInodes are nil where the kernel does not count inodes.
	UsedInodes         *int64
	OwnedInodes        int64
	UnattributedInodes *int64

	// Kinds are the sums by kind, in the order of kinds.
	Kinds []KindSum
	// Unmeasured is how many parts have no figure yet; their usage is in UnattributedBytes. Partial
	// is how many have a lower bound only.
	Unmeasured, Partial int
	// Oldest is when the measurement of the oldest figure began, zero without any figure. For an
	// updated figure that is when everything was last measured.
	Oldest time.Time
	// Problem says why At is not now.
	Problem string
}

// KindSum is the usage of all owners of a kind.
type KindSum struct {
	Kind   Kind
	Bytes  int64
	Inodes int64
}

// add counts a part, whose figure is nil while unknown. Parts come in the order of their kinds.
func (a *Attribution) add(kind Kind, f *Figure) {
	if f == nil {
		a.Unmeasured++
		return
	}
	if n := len(a.Kinds); n == 0 || a.Kinds[n-1].Kind != kind {
		a.Kinds = append(a.Kinds, KindSum{Kind: kind})
	}
	sum := &a.Kinds[len(a.Kinds)-1]
	sum.Bytes += f.Bytes
	sum.Inodes += f.Inodes
	a.OwnedBytes += f.Bytes
	a.OwnedInodes += f.Inodes
	if f.Partial {
		a.Partial++
	}
	if proven := f.ProvenAt(); a.Oldest.IsZero() || proven.Before(a.Oldest) {
		a.Oldest = proven
	}
}

// close sets the filesystem's usage, and what the parts leave of it.
func (a *Attribution) close(s Space, known []Known) {
	a.FS, a.At, a.UsedBytes, a.UsedInodes = s.FS, s.At, s.UsedBytes, s.UsedInodes
	a.UnattributedBytes = a.UsedBytes - a.OwnedBytes
	a.OvercountedBytes = max(-a.UnattributedBytes, 0)
	if s.UsedInodes != nil {
		rest := *s.UsedInodes - a.OwnedInodes
		a.UnattributedInodes = &rest
	}
	a.KnownBytes = slices.SortedFunc(slices.Values(known), func(x, y Known) int {
		return cmp.Or(cmp.Compare(y.Bytes, x.Bytes), cmp.Compare(x.Name, y.Name))
	})
}
