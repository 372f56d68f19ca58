// Package kubectl is `kubectl cleave`: it asks the gateway pods of the Helm chart through
// port-forwards, with the user's own rights. It builds for Linux, macOS and Windows, so of this
// module it imports only agent/page, agent/view/gateway and kube/lease.
package kubectl

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/client-go/rest"

	"github.com/cleave-cri/cleave/kube/lease"
)

const (
	// gatewayLabel selects the chart's pods.
	gatewayLabel = "app.kubernetes.io/name=cleave"
	callLimit    = time.Minute
)

// Cluster is a cluster with the chart.
type Cluster struct {
	config *rest.Config
	api    rest.Interface
	// namespace is the chart's.
	namespace string
}

// Connect prepares the client of a cluster that has the chart in a namespace.
func Connect(config *rest.Config, namespace string) (*Cluster, error) {
	api, err := lease.REST(config)
	return &Cluster{config: config, api: api, namespace: namespace}, err
}

func get(ctx context.Context, r *rest.Request, into any) error {
	answer := r.Timeout(callLimit).Do(ctx)
	if err := answer.Error(); err != nil {
		return err
	}
	body, err := answer.Raw()
	if err != nil {
		return err
	}
	return json.Unmarshal(body, into)
}

// refused says which right is missing, if that is what an error is about.
func (c *Cluster) refused(what string, err error) error {
	// A refused port-forward has the server's words, but not its status.
	if apierrors.IsForbidden(err) || strings.Contains(err.Error(), " is forbidden: ") {
		return fmt.Errorf("you may not %s in namespace %s: ask for the role cleave-viewer there, or name the chart's namespace with --cleave-namespace", what, c.namespace)
	}
	return fmt.Errorf("%s in namespace %s: %w", what, c.namespace, err)
}

// gateways lists the chart's pods: that of one node, or without a name all.
func (c *Cluster) gateways(ctx context.Context, node string) ([]corev1.Pod, error) {
	r := c.api.Get().AbsPath("/api/v1/namespaces", c.namespace, "pods").Param("labelSelector", gatewayLabel)
	if node != "" {
		r = r.Param("fieldSelector", fields.OneTermEqualSelector("spec.nodeName", node).String())
	}
	var list corev1.PodList
	if err := get(ctx, r, &list); err != nil {
		return nil, c.refused("list pods", err)
	}
	pods := slices.DeleteFunc(list.Items, func(p corev1.Pod) bool { return p.DeletionTimestamp != nil || p.Spec.NodeName == "" })
	switch {
	case len(pods) > 0:
		return pods, nil
	case node != "":
		return nil, fmt.Errorf("no pod of cleave in namespace %s runs on a node %q: `kubectl cleave` lists the nodes", c.namespace, node)
	}
	return nil, fmt.Errorf("namespace %s has no pod of cleave: name the chart's namespace with --cleave-namespace", c.namespace)
}

// nodeOf finds the node of a pod.
func (c *Cluster) nodeOf(ctx context.Context, namespace, name string) (string, error) {
	var p corev1.Pod
	err := get(ctx, c.api.Get().Prefix("api", "v1").Namespace(namespace).Resource("pods").Name(name), &p)
	switch {
	case apierrors.IsNotFound(err):
		return "", fmt.Errorf("namespace %s has no pod %s: name its namespace with -n, or the node of a pod that is gone with --node", namespace, name)
	case apierrors.IsForbidden(err):
		return "", fmt.Errorf("you may not get pods in namespace %s: name the pod's node with --node", namespace)
	case err != nil:
		return "", fmt.Errorf("find the node of pod %s/%s: %w", namespace, name, err)
	case p.Spec.NodeName == "":
		return "", fmt.Errorf("pod %s/%s is on no node yet", namespace, name)
	}
	return p.Spec.NodeName, nil
}

// notServing says why a gateway pod can't answer; nil if it can.
func notServing(p corev1.Pod) error {
	if p.Status.Phase == corev1.PodRunning {
		return nil
	}
	logs := fmt.Sprintf("kubectl logs -n %s %s -c rollout", p.Namespace, p.Name)
	for _, s := range p.Status.InitContainerStatuses {
		switch last := cmp.Or(s.State.Terminated, s.LastTerminationState.Terminated); {
		case s.State.Running != nil && last == nil:
			return errors.New("its pod is waiting for a lease, or changing the node: " + logs)
		case last != nil && last.ExitCode != 0:
			return errors.New("its pod has failed: " + logs)
		}
	}
	return fmt.Errorf("its pod has not started: kubectl describe pod -n %s %s", p.Namespace, p.Name)
}
