package evict

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/proxy/admission"
	"github.com/cleave-cri/cleave/reclaim"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// unfilteredRuntime has one running container for each of two pods, and ignores filters.
type unfilteredRuntime struct {
	runtimeapi.RuntimeServiceClient
	stopped []string
}

func (*unfilteredRuntime) ListContainers(context.Context, *runtimeapi.ListContainersRequest, ...grpc.CallOption) (*runtimeapi.ListContainersResponse, error) {
	var out runtimeapi.ListContainersResponse
	for _, uid := range []string{"writer", "bystander"} {
		out.Containers = append(out.Containers, &runtimeapi.Container{Id: uid, State: runtimeapi.ContainerState_CONTAINER_RUNNING, Labels: map[string]string{inventory.LabelPodUID: uid}})
	}
	return &out, nil
}

func (r *unfilteredRuntime) StopContainer(_ context.Context, q *runtimeapi.StopContainerRequest, _ ...grpc.CallOption) (*runtimeapi.StopContainerResponse, error) {
	r.stopped = append(r.stopped, q.GetContainerId())
	return &runtimeapi.StopContainerResponse{}, nil
}

// A killed pod does not restart before it is deleted, but it does if that fails. No other pod is
// stopped or held.
func TestAKilledPodDoesNotRestart(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		runtime := &unfilteredRuntime{}
		r := &podRuntime{containers: &reclaim.Containers{Runtime: runtime}, killed: map[string]time.Time{}}
		if err := r.Stop(t.Context(), "writer", 0); err != nil || !slices.Equal(runtime.stopped, []string{"writer"}) {
			t.Errorf("stopped %q: %v", runtime.stopped, err)
		}
		if r.refusesRestart(admission.Pod{UID: "writer"}) == "" || r.refusesRestart(admission.Pod{UID: "bystander"}) != "" {
			t.Error("not just the killed pod is refused")
		}
		time.Sleep(noRestart) //nolint:forbidigo // in synctest
		if why := r.refusesRestart(admission.Pod{UID: "writer"}); why != "" {
			t.Errorf("it is refused for ever: %s", why)
		}
	})
}
