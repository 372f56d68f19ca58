package kubectl

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"

	"github.com/cleave-cri/cleave/internal/api/gateway"
)

// chartPods returns the chart's pods that match a field selector, by the node that each is for. A pod that the kubelet has
// refused may stay beside its successor.
func (c *Cluster) chartPods(ctx context.Context, selector string) (map[string]*corev1.Pod, error) {
	on := map[string]*corev1.Pod{}
	err := forEach(ctx, c, listing{api: coreAPI, resource: "pods", namespace: c.namespace, labels: gatewayLabel, fields: selector}, func(p *corev1.Pod) {
		if node := meantFor(p); p.DeletionTimestamp == nil && node != "" && (on[node] == nil || on[node].Status.Phase == corev1.PodFailed) {
			on[node] = p
		}
	})
	if errors.Is(err, errMayNot) {
		return nil, c.mayNot("list pods")
	}
	return on, err
}

// meantFor is the node of a DaemonSet's pod, which its affinity names until it is scheduled.
func meantFor(p *corev1.Pod) string {
	if a := p.Spec.Affinity; p.Spec.NodeName == "" && a != nil && a.NodeAffinity != nil && a.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution != nil {
		for _, term := range a.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution.NodeSelectorTerms {
			for _, f := range term.MatchFields {
				if f.Key == metav1.ObjectNameField && f.Operator == corev1.NodeSelectorOpIn && len(f.Values) == 1 {
					return f.Values[0]
				}
			}
		}
	}
	return p.Spec.NodeName
}

// gateways lists the chart's scheduled pods: that of one node, or without a name all.
func (c *Cluster) gateways(ctx context.Context, node string) (pods []corev1.Pod, _ error) {
	selector := "spec.nodeName!="
	if node != "" {
		selector = fields.OneTermEqualSelector("spec.nodeName", node).String()
	}
	on, err := c.chartPods(ctx, selector)
	if err != nil {
		return nil, err
	}
	for _, name := range slices.Sorted(maps.Keys(on)) {
		pods = append(pods, *on[name])
	}
	return pods, nil
}

// chartPodFor returns the chart's pod for a node, scheduled or not; nil if there is none.
func (c *Cluster) chartPodFor(ctx context.Context, node string) (*corev1.Pod, error) {
	for _, on := range []string{node, ""} {
		if pods, err := c.chartPods(ctx, fields.OneTermEqualSelector("spec.nodeName", on).String()); err != nil || pods[node] != nil {
			return pods[node], err
		}
	}
	return nil, nil //nolint:nilnil // as documented
}

// shortages matches what the scheduler says that a node lacks.
var shortages = regexp.MustCompile(`Too many pods|Insufficient [\w./-]*\w`)

// notServing says why a pod can't answer; nil if it can.
func notServing(p corev1.Pod) error {
	if p.Status.Phase == corev1.PodRunning {
		return nil
	}
	for _, s := range p.Status.InitContainerStatuses { // in older charts rollout is an init container
		if s.State.Running != nil && s.LastTerminationState.Terminated == nil {
			return fmt.Errorf("its pod is waiting for a lease, or changing the node: `kubectl logs -n %s %s -c %s`", p.Namespace, p.Name, s.Name)
		}
	}
	return cmp.Or(faultOf(p), fmt.Errorf("its pod has not started: `kubectl describe pod -n %s %s`", p.Namespace, p.Name))
}

// faultOf says what keeps a pod from running for good; nil if nothing does.
func faultOf(p corev1.Pod) error {
	for _, c := range p.Status.Conditions {
		if c.Type != corev1.PodScheduled || c.Reason != corev1.PodReasonUnschedulable {
			continue
		}
		if lacks := shortages.FindAllString(c.Message, -1); lacks != nil {
			return fmt.Errorf("no room for the chart's pod, which is Pending (%s)", strings.ToLower(strings.Join(lacks, ", ")))
		}
		return errors.New("the chart's pod is Pending: " + c.Message)
	}
	if lacks, ok := strings.CutPrefix(p.Status.Reason, "OutOf"); ok {
		return fmt.Errorf("no room for the chart's pod, which the kubelet has refused (out of %s)", lacks)
	}
	if p.Status.Phase == corev1.PodFailed && p.Status.Reason != "" {
		return fmt.Errorf("the chart's pod has ended (%s): %s", p.Status.Reason, strings.TrimRight(p.Status.Message, ". "))
	}
	for _, s := range slices.Concat(p.Status.InitContainerStatuses, p.Status.ContainerStatuses) {
		if w := s.State.Waiting; w != nil && slices.Contains([]string{"ErrImagePull", "ImagePullBackOff", "InvalidImageName"}, w.Reason) {
			return fmt.Errorf("its pod can't pull %s: `kubectl describe pod -n %s %s`", s.Image, p.Namespace, p.Name)
		}
		if last := cmp.Or(s.State.Terminated, s.LastTerminationState.Terminated); s.State.Running == nil && last != nil && last.ExitCode != 0 {
			return fmt.Errorf("its pod has failed: `kubectl logs -n %s %s -c %s`", p.Namespace, p.Name, s.Name)
		}
	}
	return nil
}

// askGateway decodes the answer of one of the chart's pods.
func (c *Cluster) askGateway(ctx context.Context, pod corev1.Pod, path string, into any) error {
	ctx, cancel := context.WithTimeout(ctx, nodeLimit)
	defer cancel()
	body, err := c.forwardTo(pod).get(ctx, path, nil)
	if err != nil {
		return cmp.Or(faultOf(pod), err)
	}
	return json.Unmarshal(body, into)
}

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
	pod, err := c.chartPodFor(ctx, node)
	switch {
	case errors.Is(err, errMayNot): // the short-lived pod notices if it lacks a configuration
		return nil, "", nil
	case pod == nil || daemonContainer(*pod) == "":
		return pod, "", err
	}
	var m corev1.ConfigMap
	if err := get(ctx, c.api.Get().AbsPath("/api/v1/namespaces", c.namespace, "configmaps/cleave"), &m); err != nil {
		return nil, "", fmt.Errorf("read the chart's configuration, which says what to keep: %w; you need the right to get the ConfigMap %s/cleave", err, c.namespace)
	}
	return pod, m.Data["config.yaml"], nil
}
