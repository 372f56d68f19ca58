package daemon

import (
	"context"
	"os"
	"time"

	"google.golang.org/grpc"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/footprint"
	"github.com/cleave-cri/cleave/internal/install"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/snapshotter"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/internal/wait"
)

// firstSurvey is how long after the start a status waits for the first survey of the node.
const firstSurvey = time.Second

// state is the newest node state. Right after a start or a handover, when the place of images is only
// guessed, it waits a moment for a better one.
func (a *agent) state(ctx context.Context) *node.State {
	state := a.observer.Fresh(ctx, lookWait)
	for state.MeasuredAt.IsZero() && state.Problem == "" && time.Since(a.startedAt) < firstSurvey && wait.For(ctx, firstSurvey/100, nil) {
		state = a.observer.State()
	}
	return state
}

// status is the status of the node and of this process.
func (a *agent) status(ctx context.Context, state *node.State) view.Status {
	s := a.inspector.status(ctx, state)
	s.Version, s.Mode, s.PID, s.StartedAt, s.Listen = a.opt.Version, a.mode(), os.Getpid(), a.startedAt, a.endpoint()
	s.Runtime, s.Proxy, s.Memory = runtimeStatus(ctx, a.upstream, a.cfg.Runtime.Endpoint.String()), a.proxy.Counters(), footprint.Read()
	s.Undone = a.undone(state)
	if a.opt.NoProxy {
		s.NoProxy = a.reclaim.noProxyStatus()
	}
	if a.place != nil {
		s.InPlaceOf = placeStatus(a.place)
	}
	if a.cfg.Snapshotter.Enabled() {
		s.Snapshotter = snapshotterStatus(ctx, a.cfg.Snapshotter.StatusEndpoint)
		s.WithoutRootsAway()
	}
	if a.crio != nil {
		s.CRIO = a.crio.Status(state)
	}
	if a.limits != nil {
		s.Limits = new(a.limits.Status())
	}
	return s
}

// undone lists what other programs have taken back of the install.
func (a *agent) undone(state *node.State) []string {
	return install.Undone(a.cfg, state.Kubelet.Settings, state.NamedImages)
}

// snapshotterTimeout bounds the call to the snapshotter, so that one that
// hangs does not delay the page that reports it.
const snapshotterTimeout = 2 * time.Second

func snapshotterStatus(ctx context.Context, endpoint config.Endpoint) *view.SnapshotterStatus {
	ctx, cancel := context.WithTimeout(ctx, snapshotterTimeout)
	defer cancel()
	s := &view.SnapshotterStatus{Endpoint: endpoint.String()}
	status, err := snapshotter.FetchStatus(ctx, endpoint.Path())
	if err != nil {
		s.Problems = []string{err.Error()}
		return s
	}
	s.Problems = status.Problems()
	for _, r := range status.Store.Fence.Reasons {
		if r.Root != "" { // otherwise the problem concerns no root
			s.Away = append(s.Away, view.RootAway{Path: r.Root, Reason: r.What, Remedy: r.Remedy})
		}
	}
	return s
}

// runtimeTimeout bounds the question for the runtime's version.
const runtimeTimeout = 5 * time.Second

// runtimeStatus asks the runtime for its name and version.
func runtimeStatus(ctx context.Context, conn grpc.ClientConnInterface, endpoint string) view.RuntimeStatus {
	s := view.RuntimeStatus{Endpoint: endpoint}
	ctx, cancel := context.WithTimeout(ctx, runtimeTimeout)
	defer cancel()
	v, err := runtimeapi.NewRuntimeServiceClient(conn).Version(ctx, &runtimeapi.VersionRequest{})
	if err != nil {
		s.Error = err.Error()
		return s
	}
	s.Name, s.Version = v.GetRuntimeName(), v.GetRuntimeVersion()
	return s
}
