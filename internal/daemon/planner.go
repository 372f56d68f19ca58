package daemon

import (
	"context"
	"errors"
	"strings"
	"time"

	"google.golang.org/grpc"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/internal/evict"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/plan"
	imagestore "github.com/cleave-cri/cleave/internal/store"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/proxy/imagelock"
	"github.com/cleave-cri/cleave/reclaim"
	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// planner says what would be reclaimed. It deletes nothing.
type planner struct {
	cfg   config.Config
	node  node.Live
	store *snapshot.Cache
	// step is [reclaim.Reclaimer.Plan].
	step func(context.Context, control.Target) (record.Step, error)
	// hostFiles is nil without reclaim.hostFiles.
	hostFiles *reclaim.HostFiles
}

// newReclaimer returns a reclaimer of containers, images, logs, orphans and files of the host, without a memory of images.
func newReclaimer(cfg config.Config, n node.Live, conn *grpc.ClientConn, store *snapshot.Cache, locks *imagelock.Locks) (*reclaim.Reclaimer, planner) {
	runtime := runtimeapi.NewRuntimeServiceClient(conn)
	r := &reclaim.Reclaimer{
		Node: n, Store: store, Namespace: cfg.Runtime.Namespace, NodeFS: cfg.Filesystems.NodeFS,
		Images: &reclaim.Images{
			CRI: runtimeapi.NewImageServiceClient(conn), Runtime: runtime, Lock: locks, Keep: cfg.Images.Keep,
			Store: reclaim.NewImageStore(conn, cfg.Runtime.Namespace, snapshotterOf(cfg)),
		},
		Containers: &reclaim.Containers{Runtime: runtime, Pods: n, LogDir: n.LogDir},
		Logs:       &reclaim.Logs{Runtime: runtime, Pods: n, Dir: n.LogDir},
		Messages:   &reclaim.Messages{Runtime: runtime},
		HostFiles:  newHostFiles(cfg, n),
	}
	r.Orphans.Find = imagestore.Finder{Conn: conn, Runtime: cfg.Runtime, Cache: store, Kubelet: n.Settings}.ToDelete
	return r, planner{cfg: cfg, node: n, store: store, step: r.Plan, hostFiles: r.HostFiles}
}

// dryPlanner plans for a process that does not reclaim, as if it had done so for long.
func dryPlanner(cfg config.Config, n node.Live, conn *grpc.ClientConn, store *snapshot.Cache) planner {
	locks := imagelock.New()
	locks.Restore(nil, true)
	r, p := newReclaimer(cfg, n, conn, store, locks)
	r.Node, r.Images.Memory = asIfProxied{n}, longKnown{}
	return p
}

// asIfProxied is a node whose kubelet runs and uses cleave.
type asIfProxied struct{ node.Live }

func (asIfProxied) Proxied(kubelet.Settings) bool { return true }

func (n asIfProxied) Settings() *kubelet.Settings {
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

// plan says for each signal of bytes what would be reclaimed now. paused and hypothetical are as in [view.Planned].
func (r planner) plan(ctx context.Context, s evict.Status, paused string, hypothetical bool) (view.Plan, error) {
	detected := node.Detected(r.node.State().Layout)
	if detected == nil {
		return nil, errors.New("the filesystem layout is unknown")
	}
	s.Settings.HostFiles = r.hostFiles != nil
	out := plan.Of(s, *detected, func(t control.Target) (record.Step, []view.Skipped, error) {
		if t.Kind == engine.HostFiles {
			return r.listHostFiles(ctx, t.Signal)
		}
		step, err := r.step(ctx, t)
		return step, nil, err
	})
	for i, p := range out {
		out[i].Names, out[i].Paused, out[i].Hypothetical = r.namesIn(ctx, p.Steps), paused, hypothetical
	}
	return out, nil
}

// namesIn are the names of the images, containers and sandboxes in a plan, by ID.
func (r planner) namesIn(ctx context.Context, steps []record.Step) map[string]string {
	names := map[string]string{}
	w := r.node.State().Workloads
	for _, s := range w.Sandboxes {
		names[s.ID], names[s.UID] = "sandbox of "+s.Namespace+"/"+s.Name, s.Namespace+"/"+s.Name
		for _, c := range w.Containers {
			if c.SandboxID == s.ID {
				names[c.ID] = "container " + c.Name + " of " + s.Namespace + "/" + s.Name
			}
		}
	}
	picture, err := r.store.Picture(ctx, reclaim.PictureMaxAge, nil)
	out := map[string]string{}
	for _, s := range steps {
		for _, i := range s.Items {
			if name := names[i.ID]; name != "" {
				out[i.ID] = name
			}
			if uid, container, _ := strings.Cut(i.ID, "/containers/"); s.Kind == reclaim.OldMessages && names[uid] != "" {
				out[i.ID] = "container " + container + " of " + names[uid]
			}
		}
		if s.Images == nil || err != nil {
			continue // then they keep their IDs
		}
		for id := range s.Images.Known {
			if image, ok := picture.Image(inventory.Key{Namespace: r.cfg.Runtime.Namespace, ID: id}); ok && len(image.Names) > 0 {
				out[id] = image.Names[0]
			}
		}
	}
	return out
}
