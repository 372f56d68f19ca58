package evict

import (
	"context"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/kube/evict"
	"github.com/cleave-cri/cleave/reclaim"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// podRuntime stops and removes the containers of evicted pods.
type podRuntime struct{ containers *reclaim.Containers }

var _ evict.Runtime = podRuntime{}

// Runs implements [evict.Runtime].
func (r podRuntime) Runs(ctx context.Context, uid string) (bool, error) {
	list, err := r.list(ctx, uid, runtimeapi.ContainerState_CONTAINER_RUNNING)
	return len(list) > 0, err
}

// Stop implements [evict.Runtime].
func (r podRuntime) Stop(ctx context.Context, uid string, graceSeconds int64) error {
	return r.each(ctx, uid, runtimeapi.ContainerState_CONTAINER_RUNNING, func(id string) error {
		_, err := r.containers.Runtime.StopContainer(ctx, &runtimeapi.StopContainerRequest{ContainerId: id, Timeout: graceSeconds})
		return err
	})
}

// Remove implements [evict.Runtime].
func (r podRuntime) Remove(ctx context.Context, uid string) error {
	return r.each(ctx, uid, runtimeapi.ContainerState_CONTAINER_EXITED, func(id string) error { return r.containers.RemoveExited(ctx, id) })
}

// each acts on all containers of a pod that are in a state, at the same time.
func (r podRuntime) each(ctx context.Context, uid string, state runtimeapi.ContainerState, act func(id string) error) error {
	list, err := r.list(ctx, uid, state)
	if err != nil {
		return err
	}
	var all errgroup.Group
	for _, c := range list {
		all.Go(func() error {
			if err := act(c.GetId()); err != nil {
				return fmt.Errorf("container %s: %w", c.GetMetadata().GetName(), err)
			}
			return nil
		})
	}
	return all.Wait()
}

// list returns the containers of a pod that are in a state. It does not rely on the runtime's filter.
func (r podRuntime) list(ctx context.Context, uid string, state runtimeapi.ContainerState) ([]*runtimeapi.Container, error) {
	answer, err := r.containers.Runtime.ListContainers(ctx, containersOf(uid))
	if err != nil {
		return nil, fmt.Errorf("list containers: %w", err)
	}
	return slices.DeleteFunc(answer.GetContainers(), func(c *runtimeapi.Container) bool {
		return c.GetState() != state || c.GetLabels()[inventory.LabelPodUID] != uid
	}), nil
}

// containersOf requests the containers of a pod.
func containersOf(uid string) *runtimeapi.ListContainersRequest {
	return &runtimeapi.ListContainersRequest{Filter: &runtimeapi.ContainerFilter{LabelSelector: map[string]string{inventory.LabelPodUID: uid}}}
}
