// Package podstart tells from a pod's status, and from the errors of the kubelet, why a pod does not start. It is pure, and
// builds for every system.
package podstart

import (
	"regexp"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/cleave-cri/cleave/internal/assessment/enospc"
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

// Cause says where the reason for a wait lies.
type Cause int

// The causes.
const (
	// NoError means that nothing has failed yet.
	NoError Cause = iota
	// Unknown means that the error is none of the others.
	Unknown
	// NoSpace means that a disk or a limit of the kernel has run out.
	NoSpace
	// SandboxImage means that the image of all sandboxes is missing, and can't be pulled.
	SandboxImage
	// Image means that the node's copy of an image is damaged.
	Image
	// Store means that containerd's database lists a snapshot or blob that is gone, or lacks one that is there.
	Store
	// Storage means that a filesystem or containerd's store has failed in another way.
	Storage
	// Network means that the pod network or a registry has failed.
	Network
	// Specification means that the pod names something that does not exist, or that it may not have.
	Specification
)

// causes is searched from the top.
var causes = [...]struct {
	cause Cause
	words *regexp.Regexp
}{
	{Storage, regexp.MustCompile(`(?i)input/output error|structure needs cleaning|stale (nfs )?file handle|bad message$`)},
	{Store, regexp.MustCompile(`(?i)content digest \S+ not found|blob \S+ expected at|blob not found|snapshot \S+ (does not exist|already exists)|missing parent|` +
		`/snapshots/\d+\S*: no such file`)},
	{Image, regexp.MustCompile(`(?i)exec format error|failed to extract layer|wrong diff id`)},
	{SandboxImage, regexp.MustCompile(`(?i)failed to (get|pull) sandbox image|failed to create (pod )?sandbox.*failed to pull`)},
	{Network, regexp.MustCompile(`(?i)network is not ready|setup network for sandbox|\bcni\b|resolv\.conf|dial (tcp|udp)|\btls\b|x509|too many requests|status.*: 5\d\d`)},
	{Specification, regexp.MustCompile(`(?i)failed to resolve (reference|image)|pull access denied|unauthorized|no match for platform|invalid reference format|` +
		`pull policy of never|^back-off pulling image "[^"]*"$|(secret|configmap)s? "[^"]*" not (found|registered)|couldn't find key|runAsNonRoot|` +
		`executable file not found|exec: "[^"]*": (stat|permission denied)|error mounting|hostPath type check|no runtime for|PostStartHook`)},
	{Storage, regexp.MustCompile(`(?i)read-only file system|snapshot|rootfs|overlay|\bbolt|invalid database|/io\.containerd\.(content|metadata|grpc)|pod data directories|log directory`)},
}

// Cause reads the error.
func (w Wait) Cause() Cause {
	if w.Error == "" {
		return NoError
	}
	if enospc.InError(w.Error) != "" {
		return NoSpace
	}
	for _, c := range &causes {
		if c.words.MatchString(w.Error) {
			return c.cause
		}
	}
	return Unknown
}
