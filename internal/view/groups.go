package view

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/cleave-cri/cleave/internal/assessment/history"
	"github.com/cleave-cri/cleave/internal/assessment/known"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
	"github.com/cleave-cri/cleave/internal/node"
)

// leastGroup is how many of one kind become one line.
const leastGroup = 3

// Group is what the verdict names in place of holders: several pods of one kind, or a part of what has no owner. The one
// that is called [node.HolderNone] is the rest of that.
type Group struct {
	node.Holder
	// Pods are the UIDs of its pods; Largest then has the names of the largest.
	Pods []string `json:"pods,omitempty"`
	// Data is what is known of its files by their folder.
	Data *known.Data `json:"data,omitempty"`
}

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
func (s Status) GroupOf(h node.Holder) Group {
	if i := slices.IndexFunc(s.Groups, func(g Group) bool { return g.ID() == h.ID() }); i >= 0 {
		return s.Groups[i]
	}
	return Group{}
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

// PodGroups groups the pods of a status that has all holders of a node state: those that have ended, then those of
// one controller, then those whose names differ only in a generated suffix.
func (s Status) PodGroups(state *node.State) (out []Group) {
	ended, controlled, alike := map[string]string{}, map[string]string{}, map[string]string{} // kinds by UID
	for _, h := range s.Holders {
		if h.UID == "" {
			continue
		}
		w := state.Workloads.Of(h.UID)
		if !slices.ContainsFunc(w.Sandboxes, func(s node.Sandbox) bool { return s.Ready }) && !slices.ContainsFunc(w.Containers, func(c node.Container) bool { return c.Running }) {
			ended[h.UID] = "stopped pods" // after a reboot they start again
		}
		if k, ok := state.KubePods.Pod(h.UID, h.Namespace, h.Name); ok && (k.Pod.Phase == "Succeeded" || k.Pod.Phase == "Failed") {
			ended[h.UID] = "finished pods"
		}
		if workload := state.WorkloadOf(h.UID, h.Namespace, h.Name); workload != "" {
			controlled[h.UID] = "pods of " + workload
		}
		if stem := stemOf(h.Name); stem != h.Name {
			alike[h.UID] = "pods " + h.Namespace + "/" + stem + "-*"
		}
	}
	for _, f := range s.Filesystems {
		by := s.Measure(f.Device.String())
		var pods []Group
		for _, h := range by.Rank(s.Holders) {
			if h.UID != "" {
				h.Largest = []node.KnownUsage{{Path: h.Label(), Bytes: h.Bytes, Inodes: h.Inodes}}
				pods = append(pods, Group{Holder: h, Pods: []string{h.UID}})
			}
		}
		for _, kinds := range []map[string]string{ended, controlled, alike} {
			pods = by.Merge(pods, func(g Group) string { return kinds[g.UID] })
		}
		out = append(out, slices.DeleteFunc(pods, func(g Group) bool { return g.UID != "" })...)
	}
	return out
}

// stemOf is the name of a pod without the numbers and random words at its end. Those of Kubernetes have no vowels.
func stemOf(name string) string {
	for {
		i := strings.LastIndexByte(name, '-')
		last := name[i+1:]
		if i <= 0 || !strings.ContainsAny(last, "0123456789") && (len(last) < 5 || strings.ContainsAny(last, "aeiouy")) {
			return name
		}
		name = name[:i]
	}
}

// Merge makes one group of those that have the same kind, which is a plural. One that has more than the others of its
// kind together, or that has grown more, keeps its own line.
func (d Disk) Merge(all []Group, kindOf func(Group) string) (out []Group) {
	byKind := map[string][]Group{}
	for _, g := range all {
		byKind[kindOf(g)] = append(byKind[kindOf(g)], g)
	}
	for kind, list := range byKind {
		var small, large []Group
		whole := d.Sum(list).Holder
		for _, g := range list {
			grew := clamp.Uint64(g.Holder.Grew.Of(d.Inodes))
			if d.amountOf(g.Holder) > d.amountOf(whole)/2 || grew > max(clamp.Uint64(whole.Grew.Of(d.Inodes))/2, d.Capacity/50) {
				large = append(large, g)
			} else {
				small = append(small, g)
			}
		}
		if kind != "" && len(small) >= leastGroup {
			sum := d.Sum(small)
			sum.Name = fmt.Sprintf("%d %s", len(small), kind)
			list = append(large, sum)
		}
		out = append(out, list...)
	}
	slices.SortFunc(out, func(a, b Group) int { return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.UID, b.UID)) })
	return out
}

// Sum adds up groups. It has the name and the data of the largest.
func (d Disk) Sum(list []Group) Group {
	first := slices.MaxFunc(list, func(a, b Group) int { return cmp.Compare(d.amountOf(a.Holder), d.amountOf(b.Holder)) })
	sum := Group{Holder: node.Holder{Name: first.Name, Device: d.Device}, Data: first.Data}
	for _, g := range list {
		sum.Bytes, sum.Inodes, sum.AtLeast = sum.Bytes+g.Bytes, sum.Inodes+g.Inodes, sum.AtLeast || g.AtLeast
		sum.Pods, sum.Largest = append(sum.Pods, g.Pods...), append(sum.Largest, g.Largest...)
		for _, p := range g.Parts {
			i := slices.IndexFunc(sum.Parts, func(other node.HeldPart) bool { return other.Class == p.Class })
			if i < 0 {
				i, sum.Parts = len(sum.Parts), append(sum.Parts, node.HeldPart{Class: p.Class})
			}
			to := &sum.Parts[i]
			to.Bytes, to.Inodes, to.Count = to.Bytes+p.Bytes, to.Inodes+p.Inodes, to.Count+p.Count
		}
		if g.Grew != nil {
			sum.Grew = cmp.Or(sum.Grew, &history.Growth{Since: g.Grew.Since})
			sum.Grew.Bytes, sum.Grew.Inodes = sum.Grew.Bytes+g.Grew.Bytes, sum.Grew.Inodes+g.Grew.Inodes
		}
	}
	slices.SortStableFunc(sum.Parts, func(a, b node.HeldPart) int { return cmp.Compare(d.Pick(b.Bytes, b.Inodes), d.Pick(a.Bytes, a.Inodes)) })
	slices.SortStableFunc(sum.Largest, func(a, b node.KnownUsage) int {
		return cmp.Compare(d.Pick(b.Bytes, b.Inodes), d.Pick(a.Bytes, a.Inodes))
	})
	sum.Largest = sum.Largest[:min(len(sum.Largest), shown)]
	return sum
}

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
