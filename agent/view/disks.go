package view

import (
	"cmp"
	"slices"

	"github.com/cleave-cri/cleave/agent/view/gateway"
)

// Disks lists each filesystem once, the one that is closest to its threshold first.
func (s Status) Disks() []gateway.Disk {
	out := []gateway.Disk{}
	listed := map[string]bool{}
	for _, r := range rooms(s.Filesystems, s.Kubelet.thresholds()) {
		if listed[r.Device] {
			continue
		}
		listed[r.Device] = true
		f := s.Filesystems[slices.IndexFunc(s.Filesystems, func(f FilesystemStatus) bool { return f.Device.String() == r.Device })]
		d := gateway.Disk{
			Device: cmp.Or(f.Source, r.Device), Holds: contents(f.Roles), Inodes: r.Inodes, Available: r.Available, Capacity: r.Capacity,
			Room: r.distance(), Short: slices.ContainsFunc(s.Short, func(short Short) bool { return short.Device == r.Device }),
		}
		if r.Mark != nil {
			d.Threshold = r.Mark.Least
		}
		if top := r.Top(s.Holders); len(top) > 0 {
			d.Largest = HolderName(top[0])
		}
		out = append(out, d)
	}
	return out
}
