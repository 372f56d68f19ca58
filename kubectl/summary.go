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
	"github.com/cleave-cri/cleave/internal/clamp"
	"github.com/cleave-cri/cleave/internal/gateway"
	"github.com/cleave-cri/cleave/internal/page"
)

// errNoProxy says that the user may not ask kubelets.
var errNoProxy = errors.New("you may not get nodes/proxy, so only the nodes' conditions are known")

// summary is what a kubelet reports of disks (k8s.io/kubelet/pkg/apis/stats/v1alpha1).
type summary struct {
	Node struct {
		FS      *fsStats
		Runtime struct{ ImageFS *fsStats }
	}
	Pods []podStats
	// thresholds are its hard ones, by signal.
	thresholds map[string]string
}

type podStats struct {
	PodRef     struct{ Namespace, Name, UID string }
	Storage    engine.FSStats `json:"ephemeral-storage"`
	Containers []engine.ContainerStats
	Volumes    []engine.VolumeStats `json:"volume"`
}

type fsStats struct{ AvailableBytes, CapacityBytes, UsedBytes, Inodes, InodesFree uint64 }

// askKubelet returns a node's disks as its kubelet sees them, the fullest first. That needs no pod.
func (c *Cluster) askKubelet(ctx context.Context, node string) ([]gateway.Disk, error) {
	s, err := c.summary(ctx, node)
	if err != nil {
		return nil, err
	}
	return s.disks(), nil
}

func (c *Cluster) summary(ctx context.Context, node string) (s summary, _ error) {
	ask := func(path string, into any) error {
		return get(ctx, c.api.Get().AbsPath("/api/v1/nodes", node, "proxy", path), into)
	}
	switch err := ask("stats/summary", &s); {
	case forbidden(err):
		return s, errNoProxy
	case err != nil && page.WithoutRPC(err.Error()) != err.Error():
		return s, errors.New("its kubelet gets no figures from the container runtime: run `cleave` on the node")
	case err != nil:
		return s, fmt.Errorf("its kubelet reports no figures: %w", err)
	case s.Node.FS == nil:
		return s, errors.New("its kubelet reports no figures yet")
	}
	var settings struct {
		KubeletConfig struct{ EvictionHard map[string]string }
	}
	_ = ask("configz", &settings) //nolint:errcheck // then no threshold is shown
	s.thresholds = settings.KubeletConfig.EvictionHard
	return s, nil
}

func (s summary) disks() []gateway.Disk {
	nodefs, imagefs, thresholds := *s.Node.FS, s.Node.Runtime.ImageFS, s.thresholds
	var out []gateway.Disk
	// The summary names no devices. Two filesystems of the same size are told apart by what is available, which was read
	// at another moment.
	if imagefs == nil || imagefs.CapacityBytes == nodefs.CapacityBytes && max(imagefs.AvailableBytes, nodefs.AvailableBytes)-min(imagefs.AvailableBytes, nodefs.AvailableBytes) < nodefs.CapacityBytes/50 {
		out = []gateway.Disk{diskOf(nodefs, "volumes, images, writable layers, logs", thresholds, "nodefs", "imagefs")}
	} else {
		out = []gateway.Disk{diskOf(nodefs, "volumes, logs", thresholds, "nodefs"), diskOf(*imagefs, "images, writable layers", thresholds, "imagefs")}
	}
	var most, all uint64
	for _, pod := range s.Pods {
		all += orZero(pod.Storage.UsedBytes)
		if used := orZero(pod.Storage.UsedBytes); used > most {
			most, out[0].Largest = used, pod.PodRef.Namespace+"/"+pod.PodRef.Name
		}
	}
	// The kubelet adds up a pod's usage on all disks, and what is no pod's may all have one owner.
	if used := nodefs.CapacityBytes - min(nodefs.AvailableBytes, nodefs.CapacityBytes); len(out) > 1 || most+all < used || out[0].Inodes {
		out[0].Largest = ""
	}
	slices.SortStableFunc(out, func(a, b gateway.Disk) int { return cmp.Compare(a.Room, b.Room) })
	return out
}

// diskOf is a filesystem by space or by inodes, whichever is closer to the highest threshold of its roles.
func diskOf(f fsStats, holds string, thresholds map[string]string, roles ...string) gateway.Disk {
	by := func(signal string, available, capacity uint64) gateway.Disk {
		d := gateway.Disk{Device: roles[0], Holds: holds, Inodes: signal == "inodesFree", Available: available, Capacity: capacity}
		for _, role := range roles {
			name := role + "." + signal
			d.Threshold = max(d.Threshold, thresholdOf(name, thresholds[name], capacity))
		}
		d.Room, d.Short = (float64(available)-float64(d.Threshold))/float64(max(capacity, 1)), available < d.Threshold || available == 0
		return d
	}
	space, inodes := by("available", f.AvailableBytes, f.CapacityBytes), by("inodesFree", f.InodesFree, f.Inodes)
	if f.Inodes > 0 && inodes.Room < space.Room {
		return inodes
	}
	return space
}

// thresholdOf is what a hard threshold wants to be available; 0 if it is missing, switched off or unreadable.
func thresholdOf(signal, text string, capacity uint64) uint64 {
	list, err := engine.Parse(engine.Settings{Hard: map[string]string{signal: text}})
	if err != nil || len(list) == 0 {
		return 0
	}
	least := list[0].Value.Of(clamp.Int64(capacity))
	return clamp.Uint64(least.Value())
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
func (c *Cluster) kubeletsView(ctx context.Context, node string) string {
	ctx, cancel := context.WithTimeout(ctx, slowStart) // a kubelet waits for a containerd that hangs
	defer cancel()
	s, err := c.summary(ctx, node)
	if err != nil {
		return ""
	}
	var text strings.Builder
	out := page.NewWriter(&text)
	out.Printf("This is only what the kubelet knows:\n")
	_ = Nodes{{Name: node, Disks: s.disks()}}.WriteText(out) //nolint:errcheck // a Builder does not fail
	out.Printf("\n")
	table, flush := out.Table()
	table.Printf("LARGEST\tTHE KUBELET COUNTS\n")
	slices.SortStableFunc(s.Pods, func(a, b podStats) int { return cmp.Compare(orZero(b.Storage.UsedBytes), orZero(a.Storage.UsedBytes)) })
	for _, pod := range s.Pods[:min(len(s.Pods), 3)] {
		table.Printf("%s/%s\t%s\n", pod.PodRef.Namespace, pod.PodRef.Name, page.Bytes(orZero(pod.Storage.UsedBytes)))
	}
	if images := s.Node.Runtime.ImageFS; images != nil {
		table.Printf("all layers\t%s\n", page.Bytes(images.UsedBytes))
	}
	flush()
	return text.String()
}
