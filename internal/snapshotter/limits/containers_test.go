package limits

import (
	"context"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// listing is a runtime that lists containers.
type listing struct {
	runtimeapi.RuntimeServiceClient

	answer *runtimeapi.ListContainersResponse
}

func (l listing) ListContainers(context.Context, *runtimeapi.ListContainersRequest, ...grpc.CallOption) (*runtimeapi.ListContainersResponse, error) {
	return l.answer, nil
}

func TestContainersOfPods(t *testing.T) {
	t.Parallel()
	got, err := ContainersOf(listing{answer: &runtimeapi.ListContainersResponse{Containers: []*runtimeapi.Container{
		{Id: "1", Labels: map[string]string{
			"io.kubernetes.container.name": "web", "io.kubernetes.pod.name": "shop", "io.kubernetes.pod.namespace": "prod", "io.kubernetes.pod.uid": "u",
		}},
		{Id: "2"}, // made by hand
	}}})(t.Context())
	want := []Container{{ID: "1", Name: "web", PodUID: "u", PodName: "shop", PodNamespace: "prod"}, {ID: "2"}}
	if diff := cmp.Diff(want, got); diff != "" || err != nil {
		t.Errorf("%v (-want +got):\n%s", err, diff)
	}
}
