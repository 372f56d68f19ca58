// Package podstart tells from a pod's status, and from the errors of the kubelet, why a pod does not start. It is pure, and
// builds for every system.
package podstart

import (
	"time"

	corev1 "k8s.io/api/core/v1"
)

// RetryWithin is the longest pause after which the kubelet tries again to start a pod. An older error is over.
const RetryWithin = 6 * time.Minute

// Wait is a pod with a container that has not started.
type Wait struct {
	// Pod is namespace/name.
	Pod string `json:"pod"`
	// Image is that of the container; empty if it is not known.
	Image string `json:"image,omitempty"`
	// Since is the earliest moment at which the pod is known to have waited.
	Since time.Time `json:"since"`
	// Error is the newest error of the runtime or the kubelet about it; empty if none is known.
	Error string `json:"error,omitempty"`
	// LocalVolumes says that none of its volumes has to be attached, pulled or mounted from a server.
	LocalVolumes bool `json:"localVolumes,omitempty"`
	// NoSandbox says that it is known to have neither a sandbox nor an error.
	NoSandbox bool `json:"noSandbox,omitempty"`
}

// Of returns the wait of a pod with these containers, init containers first; nil if none of them waits to be started.
// A pod that the kubelet has not reported on has no containers.
func Of(pod string, scheduled time.Time, containers []corev1.ContainerStatus) *Wait {
	if len(containers) == 0 {
		return &Wait{Pod: pod, Since: scheduled}
	}
	var silent *Wait
	busy := false
	for _, c := range containers {
		wait := &Wait{Pod: pod, Image: c.Image, Since: scheduled}
		last := c.State.Terminated
		if last == nil {
			last = c.LastTerminationState.Terminated
		}
		if last != nil && last.FinishedAt.After(scheduled) && !failedToStart(last) {
			wait.Since = last.FinishedAt.Time
		}
		waiting := c.State.Waiting
		switch {
		case c.State.Running != nil:
			busy = true
		case waiting != nil && waiting.Message != "" && waiting.Reason != "CrashLoopBackOff":
			wait.Error = waiting.Message
			return wait
		case last != nil && failedToStart(last):
			wait.Error = last.Message
			return wait
		case waiting == nil:
		case waiting.Reason == "CrashLoopBackOff":
			busy = true
		case silent == nil:
			silent = wait
		}
	}
	if busy { // the others wait for an init container
		return nil
	}
	return silent
}

func failedToStart(end *corev1.ContainerStateTerminated) bool {
	return end.Reason == "StartError" || end.Reason == "ContainerCannotRun"
}
