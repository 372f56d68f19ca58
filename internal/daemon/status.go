package daemon

import (
	"context"
	"os"

	"github.com/cleave-cri/cleave/internal/api/inspect"
	"github.com/cleave-cri/cleave/internal/install"
	"github.com/cleave-cri/cleave/internal/lib/footprint"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/web"
)

// describe adds this process to the status of a node state.
func (p *process) describe(ctx context.Context, s *view.Status, state *node.State) {
	s.Version, s.Mode, s.PID, s.StartedAt, s.Listen = p.opt.Version, p.mode(), os.Getpid(), p.startedAt, p.endpoint()
	s.Runtime, s.Proxy, s.Memory = inspect.RuntimeStatus(ctx, p.upstream, p.cfg.Runtime.Endpoint.String()), p.proxy.Counters(), footprint.Read()
	s.Undone, s.Stopped = p.undone(state), install.ReadDisks(p.cfg).Stopped(ctx)
	if p.opt.NoProxy {
		s.NoProxy = &view.NoProxy{NRI: p.reclaim.NRI()}
	}
	if p.sockets.place != nil {
		s.InPlaceOf = inspect.PlaceStatus(p.sockets.place)
	}
	if p.cfg.Snapshotter.Enabled() {
		s.Snapshotter = inspect.SnapshotterStatus(ctx, p.cfg.Snapshotter.StatusEndpoint)
		s.WithoutRootsAway()
	}
	if p.crio != nil {
		s.CRIO = p.crio.Status(state)
		s.CRIO.Problems, s.CRIO.Correcting = append(s.CRIO.Problems, p.reclaim.Shortfalls()...), p.reclaim.Correcting()
	}
	if p.limits != nil {
		s.Limits = new(p.limits.Status())
	}
}

// values are the present values of the metrics. It does not block.
func (p *process) values() web.Values {
	state := p.observer.State()
	undone := p.undone(state)
	v := p.inspector.Metrics(state, p.proxy.Counters(), undone)
	v.Version, v.HeapBytes, v.Undone = p.opt.Version, new(footprint.Read().HeapBytes), len(undone) > 0
	if p.crio != nil {
		v.Kubelet = p.crio.Status(state).Values()
	}
	return v
}

// undone lists what other programs have taken back of the install.
func (p *process) undone(state *node.State) []string {
	return install.Undone(p.cfg, state.Kubelet.Settings, state.NamedImages)
}
