// Package ranking puts the holders of a disk in order, groups them, and ranks pods as the kubelet would. It is pure.
// Its results are only shown: nothing acts on them.
package ranking

import (
	"cmp"
	"slices"

	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/node"
)

// MostNamed is how many holders are named for a disk.
const MostNamed = 3

// Holders are those on a disk, the one with most first.
func Holders(d assessment.Disk, holders []node.Holder) []node.Holder {
	list := slices.DeleteFunc(slices.Clone(holders), func(h node.Holder) bool { return h.Device != d.Device || amount(d, h) == 0 })
	slices.SortFunc(list, func(a, b node.Holder) int {
		return cmp.Or(cmp.Compare(amount(d, b), amount(d, a)), cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
	})
	return list
}

// Top are the holders to name: the major causes, and then the largest, down to a twentieth of what the first of those has.
// A group stands for its pods, and no cause displaces one that has grown more.
func Top(d assessment.Disk, holders []node.Holder, groups ...Group) (out []node.Holder) {
	list := Holders(d, holders)
	add := func(h node.Holder, most int) {
		if len(out) < most && !slices.ContainsFunc(out, func(named node.Holder) bool { return named.ID() == h.ID() }) {
			out = append(out, h)
		}
	}
	for _, c := range d.Causes {
		h, ok := HolderOf(c, list, groups)
		outgrown := func(g Group) bool {
			return g.Device == d.Device && len(g.Pods) > 0 && g.Grew.Of(d.Inodes) > max(c.Grown, h.Grew.Of(d.Inodes))
		}
		if ok && c.Major && !slices.ContainsFunc(groups, outgrown) {
			add(h, MostNamed-1)
		}
	}
	for _, h := range list {
		if amount(d, h) >= amount(d, list[0])/20 {
			add(h, MostNamed)
		}
	}
	return out
}

// HolderOf finds a cause, or its group, among the holders of its disk. A holder that groups have divided stands for it
// only if its part has the growth.
func HolderOf(c assessment.Cause, holders []node.Holder, groups []Group) (_ node.Holder, ok bool) {
	for _, h := range holders {
		i := slices.IndexFunc(groups, func(g Group) bool { return g.ID() == h.ID() })
		if h.OwnerID() == c.Owner && (i < 0 || h.Grew != nil) || i >= 0 && slices.Contains(groups[i].Pods, c.Owner) {
			return h, true
		}
	}
	return node.Holder{}, false
}

// Largest is the holder that has most; ok is false if none is known.
func Largest(d assessment.Disk, holders []node.Holder) (_ node.Holder, ok bool) {
	if list := Holders(d, holders); len(list) > 0 {
		return list[0], true
	}
	return node.Holder{}, false
}

func amount(d assessment.Disk, h node.Holder) uint64 { return d.Pick(h.Bytes, h.Inodes) }
