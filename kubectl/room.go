package kubectl

import (
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	resources "k8s.io/component-helpers/resource"

	"github.com/cleave-cri/cleave/internal/assessment/podusage"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/internal/lib/wait"
)

// criticalPriority is the least priority of a critical pod (pkg/apis/scheduling).
const criticalPriority = 2_000_000_000

func critical(p *corev1.Pod) bool {
	return p.Spec.Priority != nil && *p.Spec.Priority >= criticalPriority
}

// overcommitHint is for a node whose memory is all requested.
const overcommitHint = "With --overcommit-memory the pod requests none, and still has its limit; if the node's memory is really used up, the kubelet may then evict pods"

// hasRoom returns nil if a pod, as the API server would store it, displaces no other. The kubelet makes room for a critical
// pod by evicting others (pkg/kubelet/preemption), and refuses any other pod by itself. counted are the node's short-lived pods.
func (c *Cluster) hasRoom(ctx context.Context, node *corev1.Node, pod *corev1.Pod) (counted []string, _ error) {
	for began := time.Now(); ; wait.For(ctx, pollEvery, nil) {
		others, err := c.podsOn(ctx, "", node.Name)
		switch {
		case err != nil && critical(pod):
			return nil, fmt.Errorf("%w: under DiskPressure it has to be a critical pod, which may displace another, so you need the right to list the pods of all namespaces: %w", errNotStarted, err)
		case err != nil:
			return nil, nil //nolint:nilerr // the kubelet decides
		}
		counted = nil
		for _, p := range others {
			if p.Labels[nameLabel] == debugName {
				counted = append(counted, string(p.UID))
			}
		}
		// The pod of the last command, or of the last image that was tried, may be about to go.
		if err := fits(node, pod, others); err == nil || counted == nil || time.Since(began) > removeWithin {
			return counted, err
		}
	}
}

// nameForRoom names the Job of a critical pod. Two commands that have found the same room on a node choose the same name, so
// only one of them gets it.
func nameForRoom(node string, counted []string) string {
	sum := sha256.Sum256(fmt.Append(nil, node, slices.Sorted(slices.Values(counted))))
	return fmt.Sprintf("%s-%x", debugName, sum[:5])
}

func fits(node *corev1.Node, pod *corev1.Pod, others []podusage.Object) error {
	if most := node.Status.Allocatable.Pods().Value(); int64(len(others)) >= most {
		return fmt.Errorf("%w: node %s has no room for it: it has %d of %d pods", errNotStarted, node.Name, len(others), most)
	}
	wanted := requestsOf(&podusage.Object{Pod: *pod})
	for _, name := range slices.Sorted(maps.Keys(wanted)) {
		left, want := node.Status.Allocatable[name].DeepCopy(), wanted[name]
		for i := range others {
			left.Sub(requestsOf(&others[i])[name])
		}
		if !want.IsZero() && left.Cmp(want) < 0 {
			return noRoom(node.Name, name, fmt.Sprintf("it requests %s of %s, and other pods' requests leave %s", amount(name, want), name, amount(name, left)))
		}
	}
	return nil
}

// noRoom is the error for a node that lacks a resource.
func noRoom(node string, lacks corev1.ResourceName, why string) error {
	if lacks == corev1.ResourceMemory {
		why = strings.TrimSuffix(why, ".") + ". " + overcommitHint
	}
	return fmt.Errorf("%w: node %s has no room for it: %s", errNotStarted, node, why)
}

// requestsOf is what the kubelet counts for a pod. Of one that is being resized it is the higher figure.
func requestsOf(p *podusage.Object) corev1.ResourceList {
	counted := resources.PodRequests(&p.Pod, resources.PodResourcesOptions{UseStatusResources: true, InPlacePodLevelResourcesVerticalScalingEnabled: true})
	extra := p.ExtraFor("")
	if extra == nil {
		return counted
	}
	// The status may or may not include what devices add, so that is added to the spec alone.
	specified := resources.PodRequests(&p.Pod, resources.PodResourcesOptions{})
	for name, total := range extra.Requests.DeepCopy() {
		if requestedAtPodLevel(&p.Pod, name) { // such a request includes the devices
			continue
		}
		total.Add(specified[name])
		if total.Cmp(counted[name]) > 0 {
			counted[name] = total
		}
	}
	return counted
}

func requestedAtPodLevel(p *corev1.Pod, name corev1.ResourceName) bool {
	if p.Spec.Resources == nil {
		return false
	}
	_, requested := p.Spec.Resources.Requests[name]
	return requested
}

func amount(of corev1.ResourceName, q resource.Quantity) string {
	if of == corev1.ResourceMemory || of == corev1.ResourceEphemeralStorage {
		return termtext.Bytes(clamp.Uint64(q.Value()))
	}
	return q.String()
}

// virtual says that a node is no machine, as with Fargate and virtual-kubelet.
func virtual(node *corev1.Node) bool {
	return node.Labels["eks.amazonaws.com/compute-type"] == "fargate" || node.Labels["type"] == "virtual-kubelet" ||
		slices.ContainsFunc(node.Spec.Taints, func(t corev1.Taint) bool { return t.Key == "virtual-kubelet.io/provider" })
}
