package inspect

import (
	"context"
	"slices"
	"time"

	"google.golang.org/grpc"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/lib/process"
	"github.com/cleave-cri/cleave/internal/snapshotter"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/proxy/unixsock"
	"github.com/cleave-cri/cleave/proxy/unixsock/inplace"
)

// snapshotterTimeout bounds the call to the snapshotter, so that one that
// hangs does not delay the page that reports it.
const snapshotterTimeout = 2 * time.Second

// SnapshotterStatus asks the split snapshotter for its problems.
func SnapshotterStatus(ctx context.Context, endpoint config.Endpoint) *view.SnapshotterStatus {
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

// RuntimeStatus asks the runtime for its name and version.
func RuntimeStatus(ctx context.Context, conn grpc.ClientConnInterface, endpoint string) view.RuntimeStatus {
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

// PlaceStatus says whether cleave has the place of the runtime's socket, and which callers bypass it.
func PlaceStatus(k *inplace.Redirector) *view.PlaceStatus {
	state := k.State()
	s := &view.PlaceStatus{Socket: k.Names().Place, Taken: state.Taken, Problem: state.Problem}
	callers, err := unixsock.Callers(inplace.Behind(s.Socket))
	if err != nil && state.Taken {
		s.PastUnknown = err.Error()
	}
	// cleave's other processes call the runtime directly.
	s.Past = slices.DeleteFunc(callers, func(c unixsock.Caller) bool { return process.ProgramOf(c.PID).IsCleave() })
	return s
}
