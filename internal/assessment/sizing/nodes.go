package sizing

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/selection"

	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

func allocatable(n *corev1.Node) int64 { return bytesOf(*n.Status.Allocatable.StorageEphemeral()) }

// room is what a node's disk has for pods.
func (c *Cluster) room(n *corev1.Node) int64 {
	if room := c.Usage[n.Name].RoomBytes; room != nil {
		return max(0, min(*room, allocatable(n)))
	}
	return allocatable(n)
}

// overfills says why some nodes' disks have no room for what a workload's pods need, although the scheduler would place them;
// empty if they have. A request for that would only have the kubelet evict their neighbours first.
func (c *Cluster) overfills(w *workload, need int64, nodes []*corev1.Node) string {
	var pods int64
	for _, n := range nodes {
		pods += c.room(n) / max(need, 1)
	}
	if len(nodes) == 0 || pods > 0 && (pods >= int64(w.replicas()) || w.kind == "DaemonSet") {
		return ""
	}
	largest := slices.MaxFunc(nodes, func(a, b *corev1.Node) int { return cmp.Compare(c.room(a), c.room(b)) })
	return fmt.Sprintf("the disks have room for %d of its %d pods of %s: beside the host's own data and the images in use, the largest, on %s, has %s above the kubelet's threshold. Free space there, or move its data to a PersistentVolumeClaim",
		pods, w.replicas(), size(need), termtext.Name(largest.Name), size(c.room(largest)))
}

// overpromised names a node on which a workload was measured, and which has less room than is requested there.
func (c *Cluster) overpromised(w *workload, requested map[string]int64) (notes []string) {
	for _, n := range c.nodesFor(w) {
		if w.nodes[n.Name] && requested[n.Name] > c.room(n) {
			return []string{fmt.Sprintf("requests can't protect it on %s, where they would add up to %s, and the disk has %s above the kubelet's threshold, beside the host's own data and the images in use. Free space there, or reserve the difference with the kubelet's systemReserved",
				termtext.Name(n.Name), size(requested[n.Name]), size(c.room(n)))}
		}
	}
	return nil
}

// nodesFor returns the nodes that a workload's selector, required node affinity and tolerations allow.
func (c *Cluster) nodesFor(w *workload) (out []*corev1.Node) {
	spec := w.spec().Template.Spec
	selectors := []labels.Set{spec.NodeSelector}
	if p := w.newest(); p != nil { // admission adds to both
		spec.Tolerations, selectors = slices.Concat(spec.Tolerations, p.Spec.Tolerations), append(selectors, p.Spec.NodeSelector)
	}
	if w.controller == nil { // the scheduler has set it
		spec.NodeName = ""
	}
	for i := range c.Nodes {
		n := &c.Nodes[i]
		selected := !slices.ContainsFunc(selectors, func(s labels.Set) bool { return !labels.ValidatedSetSelector(s).Matches(labels.Set(n.Labels)) })
		if spec.NodeName == n.Name || spec.NodeName == "" && selected && attracts(spec.Affinity, n) && tolerates(spec.Tolerations, n) {
			out = append(out, n)
		}
	}
	return out
}

func attracts(a *corev1.Affinity, n *corev1.Node) bool {
	if a == nil || a.NodeAffinity == nil || a.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution == nil {
		return true
	}
	return slices.ContainsFunc(a.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution.NodeSelectorTerms, func(t corev1.NodeSelectorTerm) bool {
		return len(t.MatchExpressions)+len(t.MatchFields) > 0 && matches(t.MatchExpressions, n.Labels) && matches(t.MatchFields, labels.Set{"metadata.name": n.Name})
	})
}

func matches(all []corev1.NodeSelectorRequirement, set labels.Set) bool {
	operators := map[corev1.NodeSelectorOperator]selection.Operator{
		corev1.NodeSelectorOpIn: selection.In, corev1.NodeSelectorOpNotIn: selection.NotIn,
		corev1.NodeSelectorOpExists: selection.Exists, corev1.NodeSelectorOpDoesNotExist: selection.DoesNotExist,
		corev1.NodeSelectorOpGt: selection.GreaterThan, corev1.NodeSelectorOpLt: selection.LessThan,
	}
	return !slices.ContainsFunc(all, func(r corev1.NodeSelectorRequirement) bool {
		requirement, err := labels.NewRequirement(r.Key, operators[r.Operator], r.Values)
		return err != nil || !requirement.Matches(set)
	})
}

// tolerates overlooks DiskPressure, which follows each eviction and ends by itself.
func tolerates(tolerations []corev1.Toleration, n *corev1.Node) bool {
	return !slices.ContainsFunc(n.Spec.Taints, func(taint corev1.Taint) bool {
		return taint.Effect != corev1.TaintEffectPreferNoSchedule && !pressure(taint) && !slices.ContainsFunc(tolerations, func(t corev1.Toleration) bool {
			return cmp.Or(t.Key, taint.Key) == taint.Key && cmp.Or(t.Effect, taint.Effect) == taint.Effect && (t.Operator == corev1.TolerationOpExists || t.Value == taint.Value)
		})
	})
}

// pressure says whether a taint is the kubelet's or cleave's for a short disk.
func pressure(t corev1.Taint) bool { return strings.HasSuffix(t.Key, "disk-pressure") }

// tooLarge says why a request fits on none of some nodes even if they are empty; empty if it fits, or if there are none.
func tooLarge(request int64, nodes []*corev1.Node) string {
	if len(nodes) == 0 {
		return ""
	}
	largest := slices.MaxFunc(nodes, func(a, b *corev1.Node) int { return cmp.Compare(allocatable(a), allocatable(b)) })
	if request <= allocatable(largest) {
		return ""
	}
	return fmt.Sprintf("a request of %s would fit no node: the largest that it may run on, %s, has %s allocatable. Move its data to a PersistentVolumeClaim, or add larger nodes",
		size(request), termtext.Name(largest.Name), size(allocatable(largest)))
}

// place replaces a workload's pods, one by one, with pods of a new request, and returns what is then requested of each
// node. A pod without room would stay Pending, or preempt others. nodes is not empty.
//
// The scheduler only filters by ephemeral storage, and scores by what has put the old pod where it is, such as affinities and
// images. So a new pod is expected on the old pod's node if Allocatable allows that.
func (w *workload) place(request int64, nodes []*corev1.Node, requested map[string]int64) (why string, after map[string]int64) {
	after = maps.Clone(requested)
	free := func(n *corev1.Node) int64 { return allocatable(n) - after[n.Name] }
	old := w.running()
	for i := range w.replicas() {
		from, freed, isPinned := "", int64(0), false
		if i < len(old) {
			from = old[i].Spec.NodeName
			freed = RequestOf(old[i])
			// A claim may be local, or bound to a zone.
			isPinned = w.kind == "DaemonSet" || slices.ContainsFunc(old[i].Spec.Volumes, func(v corev1.Volume) bool { return v.PersistentVolumeClaim != nil })
		}
		if !w.surges() {
			after[from], freed = after[from]-freed, 0
		}
		best := slices.MaxFunc(nodes, func(a, b *corev1.Node) int { return cmp.Compare(free(a), free(b)) })
		at := slices.IndexFunc(nodes, func(n *corev1.Node) bool { return n.Name == from })
		if at >= 0 && (isPinned || free(nodes[at]) >= request) {
			best = nodes[at]
		}
		if free(best) < request {
			why = fmt.Sprintf("pod %d of %d would find no room for a request of %s: %s has %s left", i+1, w.replicas(), size(request), termtext.Name(best.Name), size(free(best)))
			if freed > 0 {
				why += " while the old pod runs"
			}
			return why + ". Add nodes or disk space", requested
		}
		after[best.Name] += request
		after[from] -= freed
	}
	return "", after
}
