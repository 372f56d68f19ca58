package evict

import (
	"context"
	"slices"
	"strconv"
	"strings"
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

// exitedRuntime has an instance of the container "main" for each exit code, which is also its ID.
type exitedRuntime struct {
	runtimeapi.RuntimeServiceClient
	codes []string
}

func (r exitedRuntime) ListContainers(context.Context, *runtimeapi.ListContainersRequest, ...grpc.CallOption) (*runtimeapi.ListContainersResponse, error) {
	var out runtimeapi.ListContainersResponse
	for i, code := range r.codes {
		out.Containers = append(out.Containers, &runtimeapi.Container{
			Id: code, Metadata: &runtimeapi.ContainerMetadata{Name: "main", Attempt: uint32(i)},
			State: runtimeapi.ContainerState_CONTAINER_EXITED, Labels: map[string]string{inventory.LabelPodUID: "u"},
		})
	}
	return &out, nil
}

func (exitedRuntime) ContainerStatus(_ context.Context, q *runtimeapi.ContainerStatusRequest, _ ...grpc.CallOption) (*runtimeapi.ContainerStatusResponse, error) {
	code, err := strconv.ParseInt(q.GetContainerId(), 10, 32)
	return &runtimeapi.ContainerStatusResponse{Status: &runtimeapi.ContainerStatus{ExitCode: int32(code)}}, err
}

func TestTheLatestInstanceOfAContainerCounts(t *testing.T) {
	t.Parallel()
	for codes, want := range map[string]bool{"0": true, "1 0": true, "137": false, "0 137": false, "unknown": false, "": false} {
		r := &podRuntime{containers: &reclaim.Containers{Runtime: exitedRuntime{codes: strings.Fields(codes)}}}
		if r.Succeeded(t.Context(), "u", "main") != want || r.Succeeded(t.Context(), "u", "other") {
			t.Errorf("after the exit codes %q: want %t, and only for that container", codes, want)
		}
	}
}
