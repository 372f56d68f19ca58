package evict

import (
	"context"
	"os"
	"testing"
	"time"

	"google.golang.org/grpc"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/reclaim"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// endingPod is a node with one pod, whose container "main" has exited.
type endingPod struct {
	runtimeapi.RuntimeServiceClient
	emptyCluster

	pod     kube.Pod
	code    int32
	ago     time.Duration
	sidecar bool
	err     error
}

func (n *endingPod) Pods() kube.View {
	return kube.Merge(kube.Snapshot{Source: "test", AsOf: time.Now(), Pods: []*kube.Pod{&n.pod}})
}

func (n *endingPod) ListContainers(context.Context, *runtimeapi.ListContainersRequest, ...grpc.CallOption) (*runtimeapi.ListContainersResponse, error) {
	labels := map[string]string{inventory.LabelPodUID: n.pod.UID}
	all := []*runtimeapi.Container{{Id: "main", State: runtimeapi.ContainerState_CONTAINER_EXITED, Labels: labels}}
	if n.sidecar {
		all = append(all, &runtimeapi.Container{Id: "sidecar", State: runtimeapi.ContainerState_CONTAINER_RUNNING, Labels: labels})
	}
	return &runtimeapi.ListContainersResponse{Containers: all}, nil
}

func (n *endingPod) ContainerStatus(context.Context, *runtimeapi.ContainerStatusRequest, ...grpc.CallOption) (*runtimeapi.ContainerStatusResponse, error) {
	return &runtimeapi.ContainerStatusResponse{Status: &runtimeapi.ContainerStatus{ExitCode: n.code, FinishedAt: time.Now().Add(-n.ago).UnixNano()}}, n.err
}

func TestWhichPodIsCompleting(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		change func(*endingPod)
		want   bool
	}{
		"it has just exited":     {func(*endingPod) {}, true},
		"before it was reported": {func(n *endingPod) { n.pod.Phase = "Pending" }, true},
		"the kubelet knows":      {func(n *endingPod) { n.pod.Phase = "Succeeded" }, false},
		"that was some time ago": {func(n *endingPod) { n.ago = completionLag }, false},
		"it has failed":          {func(n *endingPod) { n.code = 1 }, false},
		"it is restarted":        {func(n *endingPod) { n.pod.RestartPolicy = "Always" }, false},
		"it is being deleted":    {func(n *endingPod) { n.pod.Terminating = true }, false},
		"it still has figures":   {func(n *endingPod) { n.sidecar = true }, false},
		"its status is unknown":  {func(n *endingPod) { n.err = os.ErrDeadlineExceeded }, false},
	} {
		n := &endingPod{pod: kube.Pod{UID: "1", Namespace: "batch", Name: "sum", Phase: "Running", RestartPolicy: "Never"}}
		tc.change(n)
		p := &PodEvictor{kubernetes: n, runtime: &podRuntime{containers: &reclaim.Containers{Runtime: n}}}
		if got := p.Completing(t.Context()); got != tc.want {
			t.Errorf("%s: got %t, want %t", name, got, tc.want)
		}
	}
}
