package evict

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/internal/node"
)

const (
	// leastGrace is the shortest time that containers get to end, even for a hard threshold: the
	// kubelet's own minimum (kuberuntime, minimumGracePeriodInSeconds).
	leastGrace = 2 * time.Second
	// callTimeout is how long the runtime may take for one call, in addition to the grace period.
	callTimeout = 30 * time.Second
)

// errStatic says that a pod is never evicted.
var errStatic = errors.New("it is a static pod")

// Standalone evicts pods through the container runtime alone, for labs without an API server. Nothing
// keeps a pod from being recreated: a kubelet that still has it creates a new one.
type Standalone struct {
	Runtime runtimeapi.RuntimeServiceClient
}

// Evict stops and removes a pod's containers and sandboxes.
func (st Standalone) Evict(ctx context.Context, e engine.Eviction) error {
	name := e.Namespace + "/" + e.Name
	sandboxes, err := st.sandboxes(ctx, e)
	if err != nil {
		return fmt.Errorf("evict %s: %w", name, err)
	}
	if len(sandboxes) == 0 {
		return fmt.Errorf("evict %s: %w: the runtime has no pod with UID %s", name, control.ErrGone, e.UID)
	}
	grace := max(time.Duration(e.GraceSeconds)*time.Second, leastGrace)
	for _, s := range sandboxes {
		if err := st.end(ctx, s.GetId(), grace); err != nil {
			return fmt.Errorf("evict %s: %w", name, err)
		}
	}
	return nil
}

// sandboxes are the pod's sandboxes, in any state; they are listed anew, because the decision's
// figures may be some seconds old.
func (st Standalone) sandboxes(ctx context.Context, e engine.Eviction) (out []*runtimeapi.PodSandbox, _ error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	answer, err := st.Runtime.ListPodSandbox(ctx, &runtimeapi.ListPodSandboxRequest{})
	if err != nil {
		return nil, fmt.Errorf("list sandboxes: %w", err)
	}
	for _, s := range answer.GetItems() {
		m := s.GetMetadata()
		if m.GetUid() != e.UID || m.GetNamespace() != e.Namespace || m.GetName() != e.Name {
			continue
		}
		if node.Static(s.GetAnnotations()) {
			return nil, errStatic
		}
		out = append(out, s)
	}
	return out, nil
}

// end stops the containers of a sandbox and the sandbox, and removes both.
func (st Standalone) end(ctx context.Context, sandbox string, grace time.Duration) error {
	listing, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	answer, err := st.Runtime.ListContainers(listing, &runtimeapi.ListContainersRequest{Filter: &runtimeapi.ContainerFilter{PodSandboxId: sandbox}})
	if err != nil {
		return fmt.Errorf("list the containers of sandbox %s: %w", sandbox, err)
	}
	stopping, cancelStop := context.WithTimeout(ctx, grace+callTimeout)
	defer cancelStop()
	stops, stopping := errgroup.WithContext(stopping)
	for _, c := range answer.GetContainers() {
		if c.GetState() != runtimeapi.ContainerState_CONTAINER_RUNNING {
			continue
		}
		stops.Go(func() error {
			request := &runtimeapi.StopContainerRequest{ContainerId: c.GetId(), Timeout: int64(grace / time.Second)}
			if _, err := st.Runtime.StopContainer(stopping, request); err != nil {
				return fmt.Errorf("stop container %s: %w", c.GetId(), err)
			}
			return nil
		})
	}
	if err := stops.Wait(); err != nil {
		return err
	}
	ctx, cancelEnd := context.WithTimeout(ctx, callTimeout)
	defer cancelEnd()
	if _, err := st.Runtime.StopPodSandbox(ctx, &runtimeapi.StopPodSandboxRequest{PodSandboxId: sandbox}); err != nil {
		return fmt.Errorf("stop sandbox %s: %w", sandbox, err)
	}
	// This also removes its containers and their layers: no space comes free before that.
	if _, err := st.Runtime.RemovePodSandbox(ctx, &runtimeapi.RemovePodSandboxRequest{PodSandboxId: sandbox}); err != nil {
		return fmt.Errorf("remove sandbox %s: %w", sandbox, err)
	}
	return nil
}
