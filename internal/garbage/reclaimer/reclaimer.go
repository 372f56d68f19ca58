// Package reclaimer sets up a [reclaim.Reclaimer] for a node, so that the daemon, `cleave plan` and
// `cleave prune` find the same garbage and protect the same folders.
package reclaimer

import (
	"time"

	"google.golang.org/grpc"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/internal/garbage/orphans"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/proxy/imagelock"
	"github.com/cleave-cri/cleave/reclaim"
	"github.com/cleave-cri/cleave/snapshot"
)

// New returns a reclaimer of containers, images, logs, orphans and files of the host, without a memory of images.
func New(cfg config.Config, n node.Live, conn *grpc.ClientConn, store *snapshot.Cache, locks *imagelock.Locks) *reclaim.Reclaimer {
	runtime := runtimeapi.NewRuntimeServiceClient(conn)
	r := &reclaim.Reclaimer{
		Node: n, Store: store, Namespace: cfg.Runtime.Namespace, NodeFS: cfg.Filesystems.NodeFS,
		Images: &reclaim.Images{
			CRI: runtimeapi.NewImageServiceClient(conn), Runtime: runtime, Lock: locks, Keep: cfg.Images.Keep,
			Store: reclaim.NewImageStore(conn, cfg.Runtime.Namespace, Snapshotter(cfg)),
		},
		Containers: &reclaim.Containers{Runtime: runtime, Pods: n, LogDir: n.LogDir},
		Logs:       &reclaim.Logs{Runtime: runtime, Pods: n, Dir: n.LogDir},
		Messages:   &reclaim.Messages{Runtime: runtime},
		HostFiles:  newHostFiles(cfg, n),
	}
	r.Registries, r.FailingPulls = Registries(cfg, conn, registryWait, answersLast), func() reclaim.FailingPulls { return failingPulls(n.Pods()) }
	r.Orphans.Find = orphans.Finder{Conn: conn, Runtime: cfg.Runtime, Cache: store, Kubelet: n.Settings}.ToDelete
	return r
}

// Snapshotter is containerd's name for the snapshotter that pods get.
func Snapshotter(cfg config.Config) string {
	if cfg.Snapshotter.Enabled() {
		return snapshot.Split
	}
	return "overlayfs"
}

// Dry returns a reclaimer that is only for planning: in a process that does not reclaim, as if it had done so for long.
func Dry(cfg config.Config, n node.Live, conn *grpc.ClientConn, store *snapshot.Cache) *reclaim.Reclaimer {
	locks := imagelock.New()
	locks.Restore(nil, true)
	r := New(cfg, n, conn, store, locks)
	r.PlanOnly, r.Node, r.Images.Memory = true, withDefaults{n}, longKnown{}
	return r
}

// withDefaults is a node that has the kubelet's default settings while no kubelet is known.
type withDefaults struct{ node.Live }

func (n withDefaults) Settings() *kubelet.Settings {
	if s := n.Live.Settings(); s != nil {
		return s
	}
	var defaults kubelet.Settings
	defaults.ImageGCHighPercent.Value, defaults.ImageGCLowPercent.Value = 85, 80
	defaults.MaxDeadPerContainer.Value, defaults.MaxDeadContainers.Value = 1, -1
	return &defaults
}

// longKnown is a memory of images in which none is too young to be deleted.
type longKnown struct{}

func (longKnown) Look(list []garbage.Listed, users []garbage.ImageUser, _, now time.Time) (garbage.Images, map[string]bool) {
	return garbage.Images{}.Look(list, users, now.AddDate(-1, 0, 0), now)
}
