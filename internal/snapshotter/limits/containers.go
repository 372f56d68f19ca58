package limits

import (
	"context"
	"fmt"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/internal/snapshotter"
	"github.com/cleave-cri/cleave/snapshot/split"
)

// The labels by which the kubelet marks a container's pod (k8s.io/kubelet/pkg/types, labels.go).
const (
	labelContainerName = "io.kubernetes.container.name"
	labelPodName       = "io.kubernetes.pod.name"
	labelPodNamespace  = "io.kubernetes.pod.namespace"
	labelPodUID        = "io.kubernetes.pod.uid"
)

// ContainersOf lists a runtime's containers.
func ContainersOf(runtime runtimeapi.RuntimeServiceClient) func(context.Context) ([]Container, error) {
	return func(ctx context.Context) ([]Container, error) {
		answer, err := runtime.ListContainers(ctx, &runtimeapi.ListContainersRequest{})
		if err != nil {
			return nil, fmt.Errorf("list containers: %w", err)
		}
		out := make([]Container, 0, len(answer.GetContainers()))
		for _, c := range answer.GetContainers() {
			labels := c.GetLabels()
			out = append(out, Container{
				ID: c.GetId(), Name: labels[labelContainerName],
				PodUID: labels[labelPodUID], PodName: labels[labelPodName], PodNamespace: labels[labelPodNamespace],
			})
		}
		return out, nil
	}
}

// LayersAt is the snapshotter that answers on a status socket.
type LayersAt string

var _ Layers = LayersAt("")

// Limits implements [Layers].
func (l LayersAt) Limits(ctx context.Context) ([]split.LayerLimit, error) {
	return snapshotter.FetchLimits(ctx, string(l))
}

// SetLimit implements [Layers].
func (l LayersAt) SetLimit(ctx context.Context, r snapshotter.LimitRequest) (snapshotter.LimitAnswer, error) {
	return snapshotter.SetLimit(ctx, string(l), r)
}
