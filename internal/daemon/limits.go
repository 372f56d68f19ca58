package daemon

import (
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/clamp"
	"github.com/cleave-cri/cleave/internal/snapshotter/limits"
	"github.com/cleave-cri/cleave/proxy"
)

// openLimits creates the controller of writable layers' limits, where the
// snapshotter supports them and this process may act. It learns of each
// container that is created.
func (a *agent) openLimits(c *proxy.Config) {
	if a.cfg.Mode == config.ModeObserve || !a.cfg.Snapshotter.Enabled() || !a.cfg.Snapshotter.ProjectQuota {
		return
	}
	a.limits = limits.New(limits.Options{
		Containers: limits.ContainersOf(runtimeapi.NewRuntimeServiceClient(a.upstream)),
		Layers:     limits.LayersAt(a.cfg.Snapshotter.StatusEndpoint.Path()),
		Namespace:  a.cfg.Runtime.Namespace,
		Source:     a.limitSource,
		Log:        a.log.Named("limits"),
	})
	a.loops = append(a.loops, a.limits.Run)
	const method = runtimeapi.RuntimeService_CreateContainer_FullMethodName
	c.Interceptors[method] = proxy.Chain(c.Interceptors[method], a.limits.Created)
}

// limitSource returns the present limits of containers.
func (a *agent) limitSource() limits.Source {
	most := clamp.Uint64(a.cfg.Limits.WritableLayerBytes)
	if !a.cfg.Limits.FromPods {
		return limits.Same(most)
	}
	return limits.OfPods{Pods: a.inspector.node.Pods(), Most: most}
}
