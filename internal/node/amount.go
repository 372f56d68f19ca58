package node

import (
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
)

// amount is space and inodes.
type amount struct{ bytes, inodes int64 }

func (a amount) plus(b amount) amount { return amount{a.bytes + b.bytes, a.inodes + b.inodes} }

func (a amount) minus(b amount) amount { return amount{a.bytes - b.bytes, a.inodes - b.inodes} }

func (a amount) atMost(b amount) amount {
	return amount{min(a.bytes, b.bytes), min(a.inodes, b.inodes)}
}

func (a amount) atLeast(b amount) amount {
	return amount{max(a.bytes, b.bytes), max(a.inodes, b.inodes)}
}

// exceeds says whether a is at least a step above b, in either unit.
func (a amount) exceeds(b, step amount) bool {
	return a.bytes-b.bytes >= step.bytes || a.inodes-b.inodes >= step.inodes
}

func (a amount) differs(b, step amount) bool { return a.exceeds(b, step) || b.exceeds(a, step) }

// usedOf is what is used of a filesystem, with no inodes where the kernel counts none.
func usedOf(f fsstats.Filesystem) amount {
	inodes, _ := f.InodesUsed()
	return amount{clamp.Int64(f.UsedBytes), clamp.Int64(inodes)}
}

// usedBeyond is what some owners leave of that.
func usedBeyond(f fsstats.Filesystem, owned amount) amount {
	if _, counted := f.InodesUsed(); !counted {
		owned.inodes = 0
	}
	return usedOf(f).minus(owned)
}

// stepOf is the least change of a filesystem that counts: a two-hundredth of it, up to a limit.
func stepOf(f fsstats.Filesystem) amount {
	step := amount{max(min(clamp.Int64(f.CapacityBytes/200), 16<<20), 64<<10), 2000}
	if f.InodesTotal != nil {
		step.inodes = max(min(clamp.Int64(*f.InodesTotal/200), step.inodes), 16)
	}
	return step
}

// unindexed is what is used of a filesystem outside of the index's folders.
func unindexed(f fsstats.Filesystem, a Account) amount {
	var indexed amount
	for _, c := range a.Classes {
		if c.Class != ClassHostPath && c.Class != ClassHost && c.Class != ClassHostOpen {
			indexed = indexed.plus(amount{clamp.Int64(c.Bytes), clamp.Int64(c.Inodes)})
		}
	}
	return usedBeyond(f, indexed)
}
