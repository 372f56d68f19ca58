package daemon

import (
	"context"
	"fmt"
	"maps"
	"path/filepath"

	"google.golang.org/protobuf/proto"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/api/inspect"
	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/crio"
	"github.com/cleave-cri/cleave/internal/daemon/condition"
	"github.com/cleave-cri/cleave/internal/daemon/reclaiming"
	"github.com/cleave-cri/cleave/internal/evict/pins"
	"github.com/cleave-cri/cleave/internal/evict/settle"
	"github.com/cleave-cri/cleave/internal/install"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/cluster"
	"github.com/cleave-cri/cleave/internal/node/kubeletapi"
	"github.com/cleave-cri/cleave/internal/node/needpull"
	"github.com/cleave-cri/cleave/internal/node/nospace"
	"github.com/cleave-cri/cleave/internal/node/peaks"
	imagestore "github.com/cleave-cri/cleave/internal/node/store"
	"github.com/cleave-cri/cleave/internal/snapshotter"
	"github.com/cleave-cri/cleave/internal/snapshotter/limits"
	"github.com/cleave-cri/cleave/proxy"
	"github.com/cleave-cri/cleave/proxy/diskstats"
	"github.com/cleave-cri/cleave/proxy/h2relay"
	"github.com/cleave-cri/cleave/snapshot"
)

// proxyConfig creates the parts that the mode and the configuration ask for, and returns the proxy's
// configuration with their hooks.
func (p *process) proxyConfig() (proxy.Config, error) {
	c := proxy.Config{
		Upstream:     p.cfg.Runtime.Endpoint.Path(),
		Interceptors: map[string]proxy.AnswerFunc{},
		Holds:        map[string]proxy.HoldFunc{},
		Dial:         p.sockets.dialRuntime,
		Log:          p.log.Named("proxy"),
	}
	if p.opt.Passthrough {
		return c, nil
	}
	reader := snapshot.NewReader(p.upstream)
	sockets := crio.KubeletSockets(p.cfg)
	if p.opt.NoProxy {
		sockets = []string{p.cfg.Runtime.Endpoint.Path()}
	}
	kubernetes := cluster.New(p.cfg, sockets, p.log.Named("kubelet"))
	var err error
	if p.observer, err = node.New(p.cfg, p.upstream, reader, kubernetes, p.log.Named("observer")); err != nil {
		return c, err
	}
	store := imagestore.NewCache(reader)
	p.node = node.Live{Source: p.observer, Kubernetes: kubernetes}
	p.openInspector(store)
	c.Pulls, c.Kills = p.observer.Pulling, p.inspector.LastUsage.Killed
	space := nospace.New(func() fsstats.Layout { return p.observer.State().Layout }, p.observer.Statfs)
	c.Space, p.diskLoops = space, append(p.diskLoops, space.Run)
	if p.cfg.Reclaim.Enabled {
		if p.openReclaim(store); p.opt.NoProxy {
			p.reclaim.WithoutProxy(reader)
		} else {
			p.reclaim.Configure(&c)
		}
	}
	if p.opt.NoProxy {
		p.observer.RestDeeply()
		return c, nil
	}
	var facts diskstats.Source = p.observer
	switch p.cfg.Mode {
	case config.ModeObserve:
		return c, nil
	case config.ModeCRIO:
		if reason := crio.ThreeDisks(p.observer.State().Layout); reason != "" {
			return c, fmt.Errorf("serve in mode crio: %s: %s", reason, crio.ThreeDisksRemedy)
		}
		if p.crio, err = crio.Open(crio.Options{Config: p.cfg, Node: p.observer, Runtime: p.upstream, Log: p.log}); err != nil {
			return c, err
		}
		facts, p.inspector.ImagesUnwatched = p.crio.Source(), p.crio.ImagesUnwatched
	case config.ModeCRI:
	}
	apart := install.Apart(p.cfg)
	if p.reclaim == nil && (p.crio != nil || apart) {
		p.reclaim = reclaiming.Passive(p.reclaimOptions(store), &c)
		p.inspector.Passive = p.reclaim
	}
	if apart {
		p.reclaim.AlsoWhileBypassed(reader)
		p.loops = append(p.loops, func(ctx context.Context) { install.DropOverlayCopies(ctx, p.cfg, p.upstream, p.log.Named("images")) })
	}
	for method, fn := range diskstats.Rewrites(facts) {
		c.Interceptors[method] = fn
	}
	if p.crio != nil {
		p.crio.Configure(&c)
	} else {
		p.leaveDisksToKubelet(&c)
	}
	p.openLimits(&c)
	p.openNeedPull(&c)
	p.openReadiness(&c)
	p.openSettler(&c)
	p.openPins(&c)
	return c, nil
}

// leaveDisksToKubelet lets the kubelet have containerd's own answer about its disks, where that names the disk of the writable
// layers. It reads only the filesystem of images, and would rank pods by that. Other callers get both disks.
func (p *process) leaveDisksToKubelet(c *proxy.Config) {
	const method = runtimeapi.ImageService_ImageFsInfo_FullMethodName
	correct := c.Interceptors[method]
	c.Interceptors[method] = func(ctx context.Context, answer []byte) ([]byte, error) {
		if p.cfg.Snapshotter.Enabled() && namesRoot(answer, p.cfg.Snapshotter.ContainerRoot) && p.isKubelet(h2relay.OriginOf(ctx).PID) {
			return nil, nil
		}
		return correct(ctx, answer)
	}
}

// namesRoot reports whether an answer of ImageFsInfo has a folder as the filesystem of images.
func namesRoot(answer []byte, root string) bool {
	var info runtimeapi.ImageFsInfoResponse
	if proto.Unmarshal(answer, &info) != nil || len(info.GetImageFilesystems()) == 0 {
		return false
	}
	return filepath.Clean(info.GetImageFilesystems()[0].GetFsId().GetMountpoint()) == filepath.Clean(root)
}

// isKubelet also knows one that has just started: it keeps its first answer for good. A caller that is not known may be one.
func (p *process) isKubelet(pid int) bool {
	known := p.node.Settings()
	isKnownKubelet := known != nil && known.PID == pid
	return pid == 0 || isKnownKubelet || install.RunsKubelet(pid)
}

// openInspector creates the inspector, and has it run beside the observer.
func (p *process) openInspector(store *snapshot.Cache) {
	p.inspector = inspect.New(inspect.Options{Config: p.cfg, Node: p.node, Observer: p.observer, Runtime: p.upstream, Store: store, StartedAt: p.startedAt, Log: p.log})
	loops, onDisks := p.inspector.Loops()
	p.loops = append(p.loops, loops...)
	p.diskLoops = append(append(p.diskLoops, p.observer.Run), onDisks...)
	p.diskLoops = append(p.diskLoops, p.watchHealth)
	stateDir := ""
	if p.lock != nil {
		stateDir, p.diskLoops = p.cfg.StateDir, append(p.diskLoops, p.inspector.KeepHistory)
	}
	p.inspector.Peaks = peaks.NewWatcher(p.node, stateDir, p.log.Named("peaks"))
	p.diskLoops = append(p.diskLoops, p.inspector.Peaks.Run)
}

// watchHealth has the node checked until ctx ends, and keeps its condition if that is asked for.
func (p *process) watchHealth(ctx context.Context) {
	tell := func(context.Context, finding.Findings) {}
	if p.cfg.Kube.StorageCondition {
		connect := func() (condition.NodeAPI, error) {
			return kubeletapi.Connect(p.cfg.Reclaim.Kubeconfig, p.node.Settings())
		}
		tell = (&condition.Keeper{Connect: connect, Log: p.log.Named("health")}).Update
	}
	p.inspector.WatchHealth(ctx, tell)
}

// openReclaim creates reclaim and eviction, which the inspector shows.
func (p *process) openReclaim(store *snapshot.Cache) {
	p.reclaim = reclaiming.Open(p.reclaimOptions(store))
	p.inspector.Reclaim = p.reclaim
}

func (p *process) reclaimOptions(store *snapshot.Cache) reclaiming.Options {
	in := p.inspector
	return reclaiming.Options{
		Config: p.cfg, Node: p.node, Observer: p.observer, Runtime: p.upstream, Store: store, StateLocked: p.lock != nil, StartedAt: p.startedAt,
		Note: in.Note, ImagesDeleted: in.Unpullable.Refresh, Describer: in, Log: p.log.Named("reclaim"),
		ImagesUnwatched: func() bool { return p.observer.State().ImagesUnwatched() || p.crio != nil && p.crio.ImagesUnwatched() },
	}
}

// openLimits creates the controller of writable layers' limits, where the
// snapshotter supports them and this process may act. It learns of each
// container that is created.
func (p *process) openLimits(c *proxy.Config) {
	if p.cfg.Mode == config.ModeObserve || !p.cfg.Snapshotter.Enabled() || !p.cfg.Snapshotter.ProjectQuota {
		return
	}
	p.limits = limits.New(limits.Options{
		Containers: limits.ContainersOf(runtimeapi.NewRuntimeServiceClient(p.upstream)),
		Layers:     limits.LayersAt(p.cfg.Snapshotter.StatusEndpoint.Path()),
		Namespace:  p.cfg.Runtime.Namespace,
		Source:     p.limitSource,
		Log:        p.log.Named("limits"),
	})
	p.loops = append(p.loops, p.limits.Run)
	const method = runtimeapi.RuntimeService_CreateContainer_FullMethodName
	c.Interceptors[method] = proxy.Chain(c.Interceptors[method], p.limits.Created)
}

// limitSource returns the present limits of containers.
func (p *process) limitSource() limits.Source {
	most := clamp.Uint64(p.cfg.Limits.WritableLayerBytes)
	if !p.cfg.Limits.FromPods {
		return limits.Same(most)
	}
	return limits.OfPods{Pods: p.node.Pods(), Most: most}
}

// openNeedPull has the kubelet pull the images that the split snapshotter can't unpack.
func (p *process) openNeedPull(c *proxy.Config) {
	if !p.cfg.Snapshotter.Enabled() {
		return
	}
	images := needpull.New(p.upstream, p.cfg, p.log.Named("images"))
	images.Configure(c)
	p.loops = append(p.loops, images.Run)
}

// openReadiness makes the node NotReady while the split snapshotter keeps all containers from being created.
func (p *process) openReadiness(c *proxy.Config) {
	s := p.cfg.Snapshotter
	if !s.Enabled() {
		return
	}
	ready := &snapshotter.Readiness{Log: p.log.Named("snapshotter"), Obstacle: func(ctx context.Context) snapshotter.Obstacle {
		if filepath.Clean(p.observer.State().NamedImages) != filepath.Clean(s.ImageRoot) { // containerd does not use it
			return snapshotter.Obstacle{}
		}
		return snapshotter.FetchObstacle(ctx, s.StatusEndpoint.Path())
	}}
	const method = runtimeapi.RuntimeService_Status_FullMethodName
	c.Interceptors[method], p.loops = proxy.Chain(c.Interceptors[method], ready.RuntimeStatus), append(p.loops, ready.Run)
}

// openSettler delays the answers of calls that remove containers until their space has come free.
func (p *process) openSettler(c *proxy.Config) {
	store := snapshot.NewStore(p.upstream, p.cfg.Runtime.Namespace)
	settler := settle.New(store.Collect, p.node.EvictionNear, p.log.Named("settle"))
	maps.Copy(c.Holds, settler.Holds())
	p.loops = append(p.loops, settler.Run)
}

// openPins keeps images from the kubelet's garbage collection.
func (p *process) openPins(c *proxy.Config) {
	pinned := pins.New(p.cfg, p.node, p.inspector.Unpullable, p.reclaim.Deletes)
	pinned.Configure(c)
	p.inspector.Pins, p.diskLoops = pinned, append(p.diskLoops, pinned.Run)
}
