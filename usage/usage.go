// Package usage has the type for what something uses of a filesystem: a writable layer, a volume,
// all images. It imports nothing else of this module.
//
// A measurement is an index.Figure (fsstats/index), with its method and duration. A Usage is what
// the rest of cleave needs of it.
package usage

import (
	"cmp"
	"math"
	"time"
)

// Usage is what something uses of a filesystem. A nil *Usage is unknown, which is not zero.
type Usage struct {
	// Device identifies the filesystem. It is empty for a sum over several, and where the context
	// says which one it is.
	Device string `json:"device"`
	// Bytes are allocated blocks, Inodes files, folders and everything else that has an inode. An
	// inode with several names counts once.
	Bytes  uint64 `json:"bytes"`
	Inodes uint64 `json:"inodes"`
	// At is when it was measured; for a sum, when the latest part was.
	At time.Time `json:"at"`
}

// Add adds more to u. An unknown usage adds nothing.
func (u *Usage) Add(more *Usage) {
	if more == nil {
		return
	}
	u.Bytes = Plus(u.Bytes, more.Bytes)
	u.Inodes = Plus(u.Inodes, more.Inodes)
	if more.At.After(u.At) {
		u.At = more.At
	}
}

// Sum adds two usages. It is nil if both are unknown.
func Sum(a, b *Usage) *Usage {
	if a == nil || b == nil {
		return cmp.Or(a, b)
	}
	sum := *a
	sum.Add(b)
	return &sum
}

// Plus adds two numbers of bytes or inodes. The sum does not wrap, whatever a broken filesystem
// reports.
func Plus(a, b uint64) uint64 {
	if b > math.MaxUint64-a {
		return math.MaxUint64
	}
	return a + b
}
