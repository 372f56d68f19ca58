package kubectl

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/types"

	"github.com/cleave-cri/cleave/internal/gateway"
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
	if len(all) == 0 {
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
	c.writeAttention(ctx, w, all)
	switch stopped := slices.ContainsFunc(all, func(l lease.Lease) bool { return l.Failed != "" }); {
	case stopped && resume:
		fmt.Fprintln(w, "The roll-out goes on within five minutes. A node that has failed tries again only for other values, or another rollout.attempt.")
	case stopped:
		fmt.Fprintln(w, "The roll-out is stopped. When the cause is mended: kubectl cleave rollout --resume")
	default:
		fmt.Fprintln(w, "The roll-out is not stopped.")
	}
	return nil
}

// writeAttention names the nodes that are blocked, undone or unfit, by the last event of each pod that the chart has now.
func (c *Cluster) writeAttention(ctx context.Context, w io.Writer, leases []lease.Lease) {
	var events corev1.EventList
	pods, err := c.gateways(ctx, "")
	if err == nil {
		err = get(ctx, c.api.Get().AbsPath("/api/v1/namespaces", c.namespace, "events").Param("fieldSelector", "source="+gateway.EventSource), &events)
	}
	if err != nil {
		fmt.Fprintf(w, "The states of the other nodes are unknown: %v\n", err)
		return
	}
	slices.SortStableFunc(events.Items, func(a, b corev1.Event) int { return a.LastTimestamp.Compare(b.LastTimestamp.Time) })
	last := map[types.UID]corev1.Event{}
	for _, e := range events.Items {
		last[e.InvolvedObject.UID] = e
	}
	slices.SortFunc(pods, func(a, b corev1.Pod) int { return strings.Compare(a.Spec.NodeName, b.Spec.NodeName) })
	for _, p := range pods {
		if slices.ContainsFunc(leases, func(l lease.Lease) bool { return l.Node == p.Spec.NodeName }) {
			continue // it was named already
		}
		e := last[p.UID]
		if s := gateway.State(e.Reason); s == gateway.Blocked || s == gateway.Undone || s == gateway.Unfit {
			fmt.Fprintf(w, "%s is %s:\n  %s\n", p.Spec.NodeName, strings.ToLower(e.Reason), strings.ReplaceAll(e.Message, "\n", "\n  "))
		}
	}
}
