package kubectl

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"

	"github.com/cleave-cri/cleave/internal/api/gateway"
	"github.com/cleave-cri/cleave/kube/lease"
)

// Rollout writes which nodes are changing, which need attention, and which have stopped the roll-out.
// With resume it frees the leases of the latter.
func (c *Cluster) Rollout(ctx context.Context, w io.Writer, resume bool) error {
	leases := lease.Leases{API: c.api, Namespace: c.namespace}
	all, err := leases.List(ctx)
	if apierrors.IsForbidden(err) {
		return c.refused("list leases", err)
	}
	if err != nil {
		return err
	}
	pods, unlisted := c.chartPods(ctx, "")
	if len(all) == 0 && len(pods) == 0 {
		return fmt.Errorf("namespace %s has no lease of cleave: name the chart's namespace with --cleave-namespace", c.namespace)
	}
	for _, l := range all {
		switch {
		case l.Failed != "":
			fmt.Fprintf(w, "%s failed:\n  %s\n", l.Node, strings.ReplaceAll(l.Failed, "\n", "\n  "))
		case l.Node != "":
			fmt.Fprintf(w, "%s has been changing for %s\n", l.Node, time.Since(l.Since).Round(time.Second))
		}
		if l.Failed != "" && resume {
			if err := leases.Free(ctx, l); apierrors.IsForbidden(err) {
				return fmt.Errorf("you may not update leases in namespace %s: ask the operator who has installed the chart", c.namespace)
			} else if err != nil {
				return err
			}
		}
	}
	if unlisted == nil && len(pods) == 0 {
		fmt.Fprintf(w, "The chart has no pod on any node: `kubectl describe -n %s daemonset/cleave`\n", c.namespace)
	}
	if unlisted == nil {
		unlisted = c.writeAttention(ctx, w, all, pods)
	}
	if unlisted != nil {
		fmt.Fprintf(w, "The states of the other nodes are unknown: %v\n", unlisted)
	}
	switch stopped := slices.ContainsFunc(all, func(l lease.Lease) bool { return l.Failed != "" }); {
	case stopped && resume:
		fmt.Fprintln(w, "The roll-out goes on within five minutes. A node that has failed tries again only for other values, or another rollout.attempt.")
	case stopped:
		fmt.Fprintln(w, "The roll-out is stopped. When the cause is mended: "+c.command("rollout --resume"))
	default:
		fmt.Fprintln(w, "The roll-out is not stopped.")
	}
	return nil
}

// writeAttention names the nodes whose pod can't run, and those that are blocked, undone, unfit or unmanaged by its last event.
func (c *Cluster) writeAttention(ctx context.Context, w io.Writer, leases []lease.Lease, pods map[string]*corev1.Pod) error {
	var events corev1.EventList
	err := get(ctx, c.api.Get().AbsPath("/api/v1/namespaces", c.namespace, "events").Param("fieldSelector", "source="+gateway.EventSource), &events)
	slices.SortStableFunc(events.Items, func(a, b corev1.Event) int { return a.LastTimestamp.Compare(b.LastTimestamp.Time) })
	last := map[types.UID]corev1.Event{}
	for _, e := range events.Items {
		last[e.InvolvedObject.UID] = e
	}
	for _, node := range slices.Sorted(maps.Keys(pods)) {
		e, fault := last[pods[node].UID], faultOf(*pods[node])
		switch s := gateway.State(e.Reason); {
		case slices.ContainsFunc(leases, func(l lease.Lease) bool { return l.Node == node }): // it was named already
		case fault != nil:
			fmt.Fprintf(w, "%s: %s\n", node, fault)
		case pods[node].Status.Phase == corev1.PodPending && time.Since(pods[node].CreationTimestamp.Time) > startWithin:
			fmt.Fprintf(w, "%s: %s\n", node, notServing(*pods[node]))
		case slices.Contains([]gateway.State{gateway.Blocked, gateway.Undone, gateway.Unfit, gateway.Unmanaged}, s):
			fmt.Fprintf(w, "%s is %s:\n  %s\n", node, strings.ToLower(e.Reason), strings.ReplaceAll(e.Message, "\n", "\n  "))
		}
	}
	return err
}
