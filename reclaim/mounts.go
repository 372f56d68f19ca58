package reclaim

import (
	"context"
	"fmt"
	"sync"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// mountCache remembers names that containers have mounted. They do not change during a container's
// life.
type mountCache struct {
	names sync.Map // []string by container ID
}

// of returns, by container, the names that pick finds in its mounts. Containers that are not listed
// are forgotten.
func (m *mountCache) of(ctx context.Context, runtime runtimeapi.RuntimeServiceClient, containers []*runtimeapi.Container, pick func(*runtimeapi.Mount) []string) (map[string][]string, error) {
	out := make(map[string][]string, len(containers))
	for _, c := range containers {
		known, _ := m.names.Load(c.GetId())
		names, ok := known.([]string)
		if !ok {
			asking, cancel := context.WithTimeout(ctx, askTimeout)
			answer, err := runtime.ContainerStatus(asking, &runtimeapi.ContainerStatusRequest{ContainerId: c.GetId()})
			cancel()
			if status.Code(err) == codes.NotFound {
				continue // removed meanwhile
			}
			if err != nil {
				return nil, fmt.Errorf("get the status of container %s: %w", c.GetId(), err)
			}
			for _, mount := range answer.GetStatus().GetMounts() {
				names = append(names, pick(mount)...)
			}
			m.names.Store(c.GetId(), names)
		}
		out[c.GetId()] = names
	}
	for id := range m.names.Range {
		if _, listed := out[fmt.Sprint(id)]; !listed {
			m.names.Delete(id)
		}
	}
	return out, nil
}
