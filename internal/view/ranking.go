package view

import (
	"cmp"
	"slices"

	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/node"
)

// Rank are the holders on the disk, the one with most first.
func (d Disk) Rank(holders []node.Holder) []node.Holder {
	list := slices.DeleteFunc(slices.Clone(holders), func(h node.Holder) bool { return h.Device != d.Device || d.amountOf(h) == 0 })
	slices.SortFunc(list, func(a, b node.Holder) int {
		return cmp.Or(cmp.Compare(d.amountOf(b), d.amountOf(a)), cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
	})
	return list
}

// Top are the holders to name: the major causes, and then the largest, down to a twentieth of what the first of those has.
// A group stands for its pods, and no cause displaces one that has grown more.
func (d Disk) Top(holders []node.Holder, groups ...Group) (out []node.Holder) {
	list := d.Rank(holders)
	add := func(h node.Holder, most int) {
		if len(out) < most && !slices.ContainsFunc(out, func(named node.Holder) bool { return named.ID() == h.ID() }) {
			out = append(out, h)
		}
	}
	for _, c := range d.Causes {
		h, ok := holderOf(c, list, groups)
		outgrown := func(g Group) bool {
			return g.Device == d.Device && len(g.Pods) > 0 && g.Grew.Of(d.Inodes) > max(c.Grown, h.Grew.Of(d.Inodes))
		}
		if ok && c.Major && !slices.ContainsFunc(groups, outgrown) {
			add(h, shownHolders-1)
		}
	}
	for _, h := range list {
		if d.amountOf(h) >= d.amountOf(list[0])/20 {
			add(h, shownHolders)
		}
	}
	return out
}

// Named are the owners that WHO names on a disk.
func (s Status) Named(r Disk) []node.Holder { return r.Top(s.Owners(), s.Groups...) }

// holderOf finds a cause, or its group, among the holders of its disk. A holder that groups have divided stands for it
// only if its part has the growth.
func holderOf(c assessment.Cause, holders []node.Holder, groups []Group) (_ node.Holder, ok bool) {
	for _, h := range holders {
		i := slices.IndexFunc(groups, func(g Group) bool { return g.ID() == h.ID() })
		if h.OwnerID() == c.Owner && (i < 0 || h.Grew != nil) || i >= 0 && slices.Contains(groups[i].Pods, c.Owner) {
			return h, true
		}
	}
	return node.Holder{}, false
}

// largest is the holder that has most; ok is false if none is known.
func (d Disk) largest(holders []node.Holder) (_ node.Holder, ok bool) {
	if list := d.Rank(holders); len(list) > 0 {
		return list[0], true
	}
	return node.Holder{}, false
}

func (d Disk) amountOf(h node.Holder) uint64 { return d.Pick(h.Bytes, h.Inodes) }
