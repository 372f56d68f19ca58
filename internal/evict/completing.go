package evict

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// completionLag is how long a busy kubelet takes to report the end of a pod whose last container has exited.
const completionLag = 5 * time.Second

// Completing says that a pod is known to have just done its work, and that the kubelet still takes it for running.
// Such a pod has no figures, so the kubelet would evict it first (RANK-8), and its Job would run it again.
func (p *PodEvictor) Completing(ctx context.Context) bool {
	ending := map[string]bool{}
	for _, known := range p.kubernetes.Pods().All() {
		if pod := known.Pod; pod.RestartPolicy != corev1.RestartPolicyAlways && !pod.Terminating && (pod.Phase == "Running" || pod.Phase == "Pending") {
			ending[pod.UID] = true
		}
	}
	if len(ending) == 0 {
		return false
	}
	runtime := p.runtime.containers.Runtime
	list, err := runtime.ListContainers(ctx, &runtimeapi.ListContainersRequest{})
	if err != nil {
		return false
	}
	for _, c := range list.GetContainers() {
		if c.GetState() != runtimeapi.ContainerState_CONTAINER_EXITED {
			delete(ending, c.GetLabels()[inventory.LabelPodUID])
		}
	}
	for _, c := range list.GetContainers() {
		if !ending[c.GetLabels()[inventory.LabelPodUID]] {
			continue
		}
		answer, err := runtime.ContainerStatus(ctx, &runtimeapi.ContainerStatusRequest{ContainerId: c.GetId()})
		if s := answer.GetStatus(); err == nil && s.GetExitCode() == 0 && time.Since(time.Unix(0, s.GetFinishedAt())) < completionLag {
			return true
		}
	}
	return false
}
