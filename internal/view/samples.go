package view

import (
	"cmp"
	"math"
	"time"

	"github.com/cleave-cri/cleave/internal/history"
	"github.com/cleave-cri/cleave/internal/node"
)

// Samples are the filesystems of a status as the history keeps them. One that does not answer is
// left out: its figures are old.
func (s Status) Samples(now time.Time) (out []history.Sample) {
	for _, f := range s.Filesystems {
		if !s.IsStuck(f) {
			out = append(out, s.Sample(f, now))
		}
	}
	return out
}

// historyID names a filesystem in the history.
func (f FilesystemStatus) historyID() string {
	role := cmp.Or(f.Roles...)
	if role.Further() { // several may have that role
		return string(role) + " " + cmp.Or(f.FSID, f.Mountpoint)
	}
	return string(role)
}

// Sample is one of the filesystems of a status as the history keeps it.
func (s Status) Sample(f FilesystemStatus, now time.Time) history.Sample {
	var total, free uint64
	used, limited := f.InodesUsed()
	if limited {
		total, free = *f.InodesTotal, *f.InodesFree
	}
	out := history.Sample{
		At: now, ID: f.historyID(), Name: f.source(),
		Capacity: Amount(f.CapacityBytes, total), Used: Amount(f.UsedBytes, used), Available: Amount(f.AvailableBytes, free),
	}
	for _, role := range f.Roles {
		out.Roles = append(out.Roles, string(role))
	}
	threshold := func(by string, thresholds Thresholds) {
		space, _ := room(f, thresholds, false)
		inodes, _ := room(f, thresholds, true)
		out.Thresholds = append(out.Thresholds, history.Threshold{By: by, Amount: Amount(space.least(), inodes.least())})
	}
	lines := f.Lines
	if s.Kubelet.found() && s.Kubelet.watches(f) {
		f.Lines = node.Lines{}
		threshold(ByKubelet, s.Kubelet.Thresholds)
	}
	if f.Lines = lines; s.reclaims() {
		threshold(ByCleave, s.Reclaim.Thresholds)
	} else if out.Thresholds == nil && s.Kubelet.found() {
		threshold(ByCleave, s.Kubelet.Thresholds)
	}
	device := f.Device.String()
	for _, h := range s.Holders {
		if h.Device == device {
			out.Owners = append(out.Owners, history.Part{Name: HolderName(h), Amount: Amount(h.Bytes, h.Inodes)})
		}
	}
	if out.Owners = history.Sum(out.Owners); len(out.Owners) == 0 {
		return out
	}
	for _, c := range f.Classes {
		out.Kinds = append(out.Kinds, history.Part{Name: c.Class, Amount: Amount(c.Bytes, c.Inodes)})
	}
	if rest, ok := history.Find(out.Owners, node.HolderNone); ok {
		out.Kinds = append(out.Kinds, history.Part{Name: node.HolderNone, Amount: rest})
	}
	return out
}

// Amount converts the kernel's unsigned figures.
func Amount(bytes, inodes uint64) history.Amount {
	return history.Amount{Bytes: int64(min(bytes, math.MaxInt64)), Inodes: int64(min(inodes, math.MaxInt64))}
}
