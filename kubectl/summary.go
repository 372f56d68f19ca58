package kubectl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/internal/api/gateway"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// errNoProxy says that the user may not ask kubelets.
var errNoProxy = errors.New("you may not get nodes/proxy, so only the nodes' conditions are known")

// summary is what a kubelet reports of disks (k8s.io/kubelet/pkg/apis/stats/v1alpha1).
type summary struct {
	Node struct {
		FS      *fsStats
		Runtime struct{ ImageFS, ContainerFS *fsStats }
	}
	Pods []podStats
	// settings are nil if they could not be read.
	settings *kubeletSettings
}

// kubeletSettings are those of its configuration that say when it evicts, by signal, and how much it keeps of logs.
type kubeletSettings struct {
	EvictionHard, EvictionSoft, EvictionSoftGracePeriod map[string]string

	ContainerLogMaxSize  string
	ContainerLogMaxFiles int32
}

type podStats struct {
	PodRef     struct{ Namespace, Name, UID string }
	StartTime  time.Time
	Storage    engine.FSStats `json:"ephemeral-storage"`
	Containers []engine.ContainerStats
	Volumes    []engine.VolumeStats `json:"volume"`
}

type fsStats struct{ AvailableBytes, CapacityBytes, UsedBytes, Inodes, InodesFree uint64 }

func (c *Cluster) summary(ctx context.Context, node string) (s summary, _ error) {
	ask := func(path string, into any) error {
		return get(ctx, c.api.Get().AbsPath("/api/v1/nodes", node, "proxy", path), into)
	}
	switch err := ask("stats/summary", &s); {
	case forbidden(err):
		return s, errNoProxy
	case err != nil && termtext.WithoutRPC(err.Error()) != err.Error():
		return s, errors.New("its kubelet gets no figures from the container runtime: run `cleave` on the node")
	case err != nil:
		return s, fmt.Errorf("its kubelet reports no figures: %w", err)
	case s.Node.FS == nil:
		return s, errors.New("its kubelet reports no figures yet")
	}
	var settings struct{ KubeletConfig *kubeletSettings }
	_ = ask("configz", &settings) //nolint:errcheck // then its thresholds are shown as unknown
	s.settings = settings.KubeletConfig
	return s, nil
}

// kubeletAnswers returns an error if a node's kubelet or containerd is known to be down, or the node is cut off from
// the API server.
func (c *Cluster) kubeletAnswers(ctx context.Context, node *corev1.Node) error {
	err := c.api.Get().AbsPath("/api/v1/nodes", node.Name, "proxy/healthz").Timeout(3 * time.Second).Do(ctx).Error()
	silent := slices.ContainsFunc(node.Status.Conditions, func(c corev1.NodeCondition) bool {
		return c.Type == corev1.NodeReady && c.Status == corev1.ConditionUnknown
	})
	if err != nil && (silent || strings.Contains(err.Error(), "connection refused")) {
		return fmt.Errorf("%w: the node's kubelet does not answer", errNotStarted)
	}
	if slices.ContainsFunc(node.Status.Conditions, func(c corev1.NodeCondition) bool {
		return c.Type == corev1.NodeReady && (strings.Contains(c.Message, "container runtime is down") || strings.Contains(c.Message, "PLEG is not healthy"))
	}) {
		return fmt.Errorf("%w: the node's containerd is down or hangs", errNotStarted)
	}
	return nil
}

func underPressure(node *corev1.Node) bool {
	return slices.ContainsFunc(node.Status.Conditions, func(c corev1.NodeCondition) bool {
		return c.Type == corev1.NodeDiskPressure && c.Status == corev1.ConditionTrue
	})
}

// kubeletsView is the text for a node on which no pod can run; empty if its kubelet can't be asked either.
// notStarted is the error of the plugin's own pod.
func (c *Cluster) kubeletsView(ctx context.Context, node string, notStarted error) string {
	ctx, cancel := context.WithTimeout(ctx, slowStart) // a kubelet waits for a containerd that hangs
	defer cancel()
	object, err := c.node(ctx, node)
	if err != nil {
		object = nil
	}
	pending := c.pendingByNode(ctx)[node]
	if own, ok := errors.AsType[waitError](notStarted); ok {
		pending.waiting = append(pending.waiting, own.wait)
	}
	s, unanswered := c.summary(ctx, node)
	rows := rowsFromOutside(s, object, pending)
	var text strings.Builder
	out := termtext.NewWriter(&text)
	for _, row := range rows {
		for _, f := range row.Findings.Critical() {
			out.Printf("%s\n", gateway.Line{Label: f.Label, Text: f.Summary})
			for _, evidence := range f.Evidence {
				out.Printf("%s\n", gateway.Line{Text: evidence})
			}
		}
	}
	if unanswered != nil {
		return text.String()
	}
	out.Printf("This is only what the kubelet knows:\n")
	pressure := object != nil && underPressure(object)
	_ = Nodes{{Name: node, DiskPressure: pressure, PressureUnknown: object == nil, Disks: rows}}.WriteText(out) //nolint:errcheck // a Builder does not fail
	out.Printf("\n")
	table, flush := out.Table()
	table.Printf("LARGEST\tTHE KUBELET COUNTS\n")
	slices.SortStableFunc(s.Pods, func(a, b podStats) int { return cmp.Compare(orZero(b.Storage.UsedBytes), orZero(a.Storage.UsedBytes)) })
	for _, pod := range s.Pods[:min(len(s.Pods), 3)] {
		table.Printf("%s/%s\t%s\n", pod.PodRef.Namespace, pod.PodRef.Name, termtext.Bytes(orZero(pod.Storage.UsedBytes)))
	}
	if images := s.Node.Runtime.ImageFS; images != nil {
		table.Printf("all layers\t%s\n", termtext.Bytes(images.UsedBytes))
	}
	flush()
	return text.String()
}
