package ranking

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/assessment/history"
	"github.com/cleave-cri/cleave/internal/assessment/known"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
	"github.com/cleave-cri/cleave/internal/node"
)

// leastGroup is how many of one kind become one line.
const leastGroup = 3

// mostLargest is how many of its largest files or pods a group names.
const mostLargest = 3

// Group is what the verdict names in place of holders: several pods of one kind, or a part of what has no owner. The one
// that is called [node.HolderNone] is the rest of that.
type Group struct {
	node.Holder
	// Pods are the UIDs of its pods; Largest then has the names of the largest.
	Pods []string `json:"pods,omitempty"`
	// Data is what is known of its files by their folder.
	Data *known.Data `json:"data,omitempty"`
}

// PodGroups groups the pods among all holders of a node state, on each of some disks: those that have ended, then those of
// one controller, then those whose names differ only in a generated suffix.
func PodGroups(state *node.State, holders []node.Holder, disks []assessment.Disk) (out []Group) {
	ended, controlled, alike := map[string]string{}, map[string]string{}, map[string]string{} // kinds by UID
	for _, h := range holders {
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
	for _, d := range disks {
		var pods []Group
		for _, h := range Holders(d, holders) {
			if h.UID != "" {
				h.Largest = []node.KnownUsage{{Path: h.Label(), Bytes: h.Bytes, Inodes: h.Inodes}}
				pods = append(pods, Group{Holder: h, Pods: []string{h.UID}})
			}
		}
		for _, kinds := range []map[string]string{ended, controlled, alike} {
			pods = Merge(d, pods, func(g Group) string { return kinds[g.UID] })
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
func Merge(d assessment.Disk, all []Group, kindOf func(Group) string) (out []Group) {
	byKind := map[string][]Group{}
	for _, g := range all {
		byKind[kindOf(g)] = append(byKind[kindOf(g)], g)
	}
	for kind, list := range byKind {
		var small, large []Group
		whole := Sum(d, list).Holder
		for _, g := range list {
			grew := clamp.Uint64(g.Holder.Grew.Of(d.Inodes))
			if amount(d, g.Holder) > amount(d, whole)/2 || grew > max(clamp.Uint64(whole.Grew.Of(d.Inodes))/2, d.Capacity/50) {
				large = append(large, g)
			} else {
				small = append(small, g)
			}
		}
		if kind != "" && len(small) >= leastGroup {
			sum := Sum(d, small)
			sum.Name = fmt.Sprintf("%d %s", len(small), kind)
			list = append(large, sum)
		}
		out = append(out, list...)
	}
	slices.SortFunc(out, func(a, b Group) int { return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.UID, b.UID)) })
	return out
}

// Sum adds up groups. It has the name and the data of the largest.
func Sum(d assessment.Disk, list []Group) Group {
	first := slices.MaxFunc(list, func(a, b Group) int { return cmp.Compare(amount(d, a.Holder), amount(d, b.Holder)) })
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
	sum.Largest = sum.Largest[:min(len(sum.Largest), mostLargest)]
	return sum
}
