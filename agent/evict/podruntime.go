package evict

import (
	"context"
	"fmt"

	"golang.org/x/sync/errgroup"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/kube/evict"
	"github.com/cleave-cri/cleave/reclaim"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// podRuntime kills and removes the containers of evicted pods.
type podRuntime struct{ containers *reclaim.Containers }

var _ evict.Runtime = podRuntime{}

// Kill implements [evict.Runtime].
func (r podRuntime) Kill(ctx context.Context, uid string) error {
	return r.each(ctx, uid, runtimeapi.ContainerState_CONTAINER_RUNNING, func(id string) error {
		_, err := r.containers.Runtime.StopContainer(ctx, &runtimeapi.StopContainerRequest{ContainerId: id, Timeout: 0})
		return err
	})
}

// Remove implements [evict.Runtime].
func (r podRuntime) Remove(ctx context.Context, uid string) error {
	return r.each(ctx, uid, runtimeapi.ContainerState_CONTAINER_EXITED, func(id string) error { return r.containers.RemoveExited(ctx, id) })
}

// each acts on all containers of a pod that are in a state, at the same time.
func (r podRuntime) each(ctx context.Context, uid string, state runtimeapi.ContainerState, act func(id string) error) error {
	list, err := r.containers.Runtime.ListContainers(ctx, containersOf(uid))
	if err != nil {
		return fmt.Errorf("list containers: %w", err)
	}
	var all errgroup.Group
	for _, c := range list.GetContainers() {
		if c.GetState() != state || c.GetLabels()[inventory.LabelPodUID] != uid {
			continue
		}
		all.Go(func() error {
			if err := act(c.GetId()); err != nil {
				return fmt.Errorf("container %s: %w", c.GetMetadata().GetName(), err)
			}
			return nil
		})
	}
	return all.Wait()
}

// containersOf requests the containers of a pod.
func containersOf(uid string) *runtimeapi.ListContainersRequest {
	return &runtimeapi.ListContainersRequest{Filter: &runtimeapi.ContainerFilter{LabelSelector: map[string]string{inventory.LabelPodUID: uid}}}
}
