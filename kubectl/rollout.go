package kubectl

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/cleave-cri/cleave/kube/lease"
)

// Rollout writes which nodes are changing, and which have stopped the roll-out. With resume it
// frees the leases of those.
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
