package view

import (
	"slices"
	"strings"

	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/ranking"
)

// Owners are the holders, with groups in place of what these stand for, and with [Unmeasured] apart from what has no owner.
func (s Status) Owners() (out []node.Holder) {
	grouped := slices.Clone(s.Holders)
	for _, g := range s.Groups {
		grouped = append(slices.DeleteFunc(grouped, func(h node.Holder) bool {
			return h.ID() == g.ID() || h.Device == g.Device && slices.Contains(g.Pods, h.UID)
		}), g.Holder)
	}
	for _, h := range grouped {
		out = append(out, splitUnmeasured(h)...)
	}
	return out
}

// GroupOf is the group that one of the owners is; zero if it is a holder.
func (s Status) GroupOf(h node.Holder) ranking.Group {
	if i := slices.IndexFunc(s.Groups, func(g ranking.Group) bool { return g.ID() == h.ID() }); i >= 0 {
		return s.Groups[i]
	}
	return ranking.Group{}
}

// Measure says whether the owners of a device are compared by space or by inodes.
func (s Status) Measure(device string) Disk {
	for _, short := range s.Described() {
		if short.Device == device {
			return short
		}
	}
	return Disk{s.Assessment.Get(device, false)}
}

// Named are the owners that WHO names on a disk.
func (s Status) Named(r Disk) []node.Holder { return ranking.Top(r.Disk, s.Owners(), s.Groups...) }

// PodGroups are the groups of pods in a status that has all holders of a node state.
func (s Status) PodGroups(state *node.State) []ranking.Group {
	var disks []assessment.Disk
	for _, f := range s.Filesystems {
		disks = append(disks, s.Measure(f.Device.String()).Disk)
	}
	return ranking.PodGroups(state, s.Holders, disks)
}

func (d Disk) amountOf(h node.Holder) uint64 { return d.Pick(h.Bytes, h.Inodes) }

// places is [place] for the pods of a group.
func places(p node.HeldPart) string {
	switch p.Class {
	case node.ClassContainers, node.ClassDead:
		return place(p)
	case node.ClassLocal:
		return "persistent volumes"
	case node.ClassHostPath:
		return "hostPaths"
	}
	return strings.Replace(p.Class, "pods' ", "their ", 1)
}
