package evict

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/proxy/admission"
	"github.com/cleave-cri/cleave/reclaim"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// podRuntime stops and removes the containers of evicted pods.
type podRuntime struct {
	containers *reclaim.Containers

	mu sync.Mutex
	// killed has the time at which a pod's containers were killed, by UID; guarded by mu.
	killed map[string]time.Time
}

// noRestart is how long a pod whose containers were killed gets no new ones: longer than its deletion
// is tried. A restart would count against its Job's backoffLimit, and could exit with 0.
const noRestart = 30 * time.Second

// refusesRestart says why a pod may not create a container now, "" if it may.
func (r *podRuntime) refusesRestart(pod admission.Pod) string {
	r.mu.Lock()
	defer r.mu.Unlock()
	if at, ok := r.killed[pod.UID]; ok && time.Since(at) < noRestart {
		return "the pod is being evicted"
	}
	return ""
}

func (r *podRuntime) noteKill(uid string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.killed, func(_ string, at time.Time) bool { return time.Since(at) >= noRestart })
	r.killed[uid] = time.Now()
}

// hasNone says that a pod is known to have no container yet. With watchLag it stays within NRI's timeout.
func (r *podRuntime) hasNone(ctx context.Context, uid string) bool {
	ctx, cancel := context.WithTimeout(ctx, watchLag/2)
	defer cancel()
	answer, err := r.containers.Runtime.ListContainers(ctx, containersOf(uid))
	return err == nil && len(answer.GetContainers()) == 0
}

// Runs implements [evict.Runtime].
func (r *podRuntime) Runs(ctx context.Context, uid string) (bool, error) {
	list, err := r.list(ctx, uid, runtimeapi.ContainerState_CONTAINER_RUNNING)
	return len(list) > 0, err
}

// Stop implements [evict.Runtime].
func (r *podRuntime) Stop(ctx context.Context, uid string, graceSeconds int64) error {
	if graceSeconds == 0 {
		r.noteKill(uid)
	}
	return r.each(ctx, uid, runtimeapi.ContainerState_CONTAINER_RUNNING, func(id string) error {
		_, err := r.containers.Runtime.StopContainer(ctx, &runtimeapi.StopContainerRequest{ContainerId: id, Timeout: graceSeconds})
		return err
	})
}

// Succeeded implements [evict.Runtime].
func (r *podRuntime) Succeeded(ctx context.Context, uid, container string) bool {
	list, err := r.list(ctx, uid, runtimeapi.ContainerState_CONTAINER_EXITED)
	list = slices.DeleteFunc(list, func(c *runtimeapi.Container) bool { return c.GetMetadata().GetName() != container })
	if err != nil || len(list) == 0 {
		return false
	}
	latest := slices.MaxFunc(list, func(a, b *runtimeapi.Container) int {
		return cmp.Compare(a.GetMetadata().GetAttempt(), b.GetMetadata().GetAttempt())
	})
	answer, err := r.containers.Runtime.ContainerStatus(ctx, &runtimeapi.ContainerStatusRequest{ContainerId: latest.GetId()})
	return err == nil && answer.GetStatus() != nil && answer.GetStatus().GetExitCode() == 0
}

// Remove implements [evict.Runtime].
func (r *podRuntime) Remove(ctx context.Context, uid string) error {
	return r.each(ctx, uid, runtimeapi.ContainerState_CONTAINER_EXITED, func(id string) error { return r.containers.RemoveExited(ctx, id) })
}

// each acts on all containers of a pod that are in a state, at the same time.
func (r *podRuntime) each(ctx context.Context, uid string, state runtimeapi.ContainerState, act func(id string) error) error {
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
func (r *podRuntime) list(ctx context.Context, uid string, state runtimeapi.ContainerState) ([]*runtimeapi.Container, error) {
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
