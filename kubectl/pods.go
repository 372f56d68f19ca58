package kubectl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/internal/api/gateway"
	"github.com/cleave-cri/cleave/internal/assessment/podusage"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// PodUsage is the disk usage of a pod on a node.
type PodUsage struct {
	podusage.Pod
	Node string `json:"node"`
}

// nodePods is the question to one node, and its answer.
type nodePods struct {
	name string
	// gateway is nil if the chart has no pod there.
	gateway *corev1.Pod
	// wanted are the pods to show; nil for all.
	wanted []podSpec

	pods      []podusage.Pod
	byKubelet bool
	err       error
}

// Pods returns the usage of the pods that match a label selector, in one namespace or without one in all. It asks the chart's
// pod on each of their nodes, or else the kubelet. It fails if no node answers.
func (c *Cluster) Pods(ctx context.Context, namespace, selector string) (PodUsages, error) {
	gateways, noChart := c.chartPods(ctx, "")
	if noChart != nil && !errors.Is(noChart, errMayNot) {
		return nil, noChart
	}
	specs, err := c.podSpecs(ctx, namespace, selector)
	if errors.Is(err, errMayNot) && len(gateways) > 0 && selector == "" { // the role cleave-viewer is enough
		specs = map[string][]podSpec{}
		for node := range gateways {
			specs[node] = nil
		}
	} else if err != nil {
		return nil, err
	}
	var nodes []*nodePods
	var group errgroup.Group
	group.SetLimit(nodesAtOnce)
	for _, name := range slices.Sorted(maps.Keys(specs)) {
		n := &nodePods{name: name, gateway: gateways[name], wanted: specs[name]}
		nodes = append(nodes, n)
		group.Go(func() error { c.askPods(ctx, n); return ctx.Err() })
	}
	if err := group.Wait(); err != nil {
		return nil, err
	}
	if len(nodes) > 0 && !slices.ContainsFunc(nodes, func(n *nodePods) bool { return n.err == nil || n.byKubelet }) {
		return nil, errors.Join(noChart, fmt.Errorf("no node answers: %s: %w", nodes[0].name, nodes[0].err))
	}
	return c.mergePods(nodes, namespace), nil
}

// mergePods joins the nodes' answers, and tells the user what they lack.
func (c *Cluster) mergePods(nodes []*nodePods, namespace string) PodUsages {
	out, kubelets := PodUsages{}, 0
	for _, n := range nodes {
		if n.err != nil {
			fmt.Fprintf(c.Debug.Notice, "! %s: %s\n", n.name, n.err)
		}
		if n.byKubelet {
			kubelets++
		}
		for _, p := range n.shown() {
			if namespace == "" || p.Namespace == namespace {
				out = append(out, PodUsage{p, n.name})
			}
		}
	}
	if kubelets > 0 {
		fmt.Fprintf(c.Debug.Notice, "For %s these are the kubelet's figures, which may be two minutes old. HELD and CLAIMS need cleave's chart.\n", termtext.Count(kubelets, "node"))
	}
	return out
}

// shown are the wanted pods. One that has ended is left out unless it still holds space.
func (n *nodePods) shown() (out []podusage.Pod) {
	if n.wanted == nil {
		return n.pods
	}
	for _, spec := range n.wanted {
		p := podusage.Of(spec.Pod, engine.PodStats{}, podusage.Kubelet{})
		if i := slices.IndexFunc(n.pods, func(o podusage.Pod) bool { return o.UID == p.UID && o.Name == p.Name }); i >= 0 {
			request, limit := p.RequestBytes, p.LimitBytes
			if p = n.pods[i]; !p.SpecKnown { // the node's cleave has not heard from the API server
				p.RequestBytes, p.LimitBytes = request, limit
			}
		}
		if p.AddClaims(spec.claims...); !spec.ended || p.HeldBytes != nil {
			out = append(out, p)
		}
	}
	return out
}

func (c *Cluster) askPods(ctx context.Context, n *nodePods) {
	if n.gateway != nil {
		if n.err = c.askGateway(ctx, *n.gateway, gateway.PodsPath, &n.pods); n.err == nil || n.wanted == nil {
			return
		}
	}
	var err error
	n.pods, err = c.podsByKubelet(ctx, n.name, n.wanted)
	n.byKubelet, n.err = err == nil, cmp.Or(n.err, err)
}

// podSummary asks a kubelet in place of the chart's pod.
func (c *Cluster) podSummary(ctx context.Context, node string) (summary, error) {
	ctx, cancel := context.WithTimeout(ctx, nodeLimit)
	defer cancel()
	s, err := c.summary(ctx, node)
	if errors.Is(err, errNoProxy) {
		err = errors.New("without cleave's chart, you need a cluster role that may get nodes/proxy")
	}
	return s, err
}

// podsByKubelet leaves claims unknown: for one that shares its filesystem, the kubelet reports nothing or the whole disk.
func (c *Cluster) podsByKubelet(ctx context.Context, node string, specs []podSpec) (pods []podusage.Pod, _ error) {
	s, err := c.podSummary(ctx, node)
	if err != nil {
		return nil, err
	}
	on, _ := s.filesystems()
	kubelet := podusage.Kubelet{Isolation: true, ImagesApart: on[imageFS] != nodeFS} // without isolation there is no summary (OBS-12)
	for _, p := range s.Pods {
		if i := slices.IndexFunc(specs, func(spec podSpec) bool { return spec.UID == p.PodRef.UID }); i >= 0 {
			pods = append(pods, podusage.Of(specs[i].Pod, engine.PodStats{EphemeralStorage: &p.Storage, Containers: p.Containers, Volumes: p.Volumes}, kubelet))
		}
	}
	return pods, nil
}
