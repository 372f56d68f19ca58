package kubectl

import (
	"context"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/cleave-cri/cleave/internal/gateway"
)

// daemonContainer names the container of a pod that runs cleave without the proxy; empty if there is none. Such a pod's node
// has neither the program nor its configuration.
func daemonContainer(p corev1.Pod) string {
	for _, c := range p.Spec.Containers {
		if slices.Contains(c.Args, gateway.DaemonCommand) {
			return c.Name
		}
	}
	return ""
}

// chartOn returns the chart's pod on a node, and its configuration unless the node has that itself. The pod is nil if there is
// none that the user may see.
func (c *Cluster) chartOn(ctx context.Context, node string) (_ *corev1.Pod, config string, _ error) {
	pods, err := c.gateways(ctx, node)
	switch {
	case errors.Is(err, errMayNot): // the short-lived pod notices if it lacks a configuration
		return nil, "", nil
	case len(pods) == 0:
		return nil, "", err
	case daemonContainer(pods[0]) == "":
		return &pods[0], "", nil
	}
	var m corev1.ConfigMap
	if err := get(ctx, c.api.Get().AbsPath("/api/v1/namespaces", c.namespace, "configmaps/cleave"), &m); err != nil {
		return nil, "", fmt.Errorf("read the chart's configuration, which says what to keep: %w; you need the right to get the ConfigMap %s/cleave", err, c.namespace)
	}
	return &pods[0], m.Data["config.yaml"], nil
}
