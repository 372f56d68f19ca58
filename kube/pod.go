package kube

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/internal/assessment/enospc"
	"github.com/cleave-cri/cleave/internal/assessment/podstart"
)

// Pod is the part of a pod's specification that decisions need, as allocated (SYN-4). A Pod from a
// source or a [View] must not be changed.
type Pod struct {
	// UID is the kubelet's and the runtime's UID of the pod.
	UID string
	// APIUID is the UID of the API server's object. It differs for a mirror pod, and is empty for a
	// static pod that no API server has reported.
	APIUID          string
	Namespace, Name string
	// Owner is the controller that would recreate the pod, such as "ReplicaSet shop/web"; empty if
	// there is none.
	Owner string
	// Controllers are that controller and, after it, the Deployment or CronJob that created it.
	Controllers []Controller
	// RestartPolicy is the pod's, empty if unknown. It is OnFailure in place of Never if a container
	// has rules of its own by which it restarts, and in place of Always if all have rules by which they complete.
	RestartPolicy corev1.RestartPolicy
	// Pinned says that the pod's specification allows only this node: it is a DaemonSet's, or names the
	// node in its template's nodeName, its selector or its required affinity.
	Pinned bool
	// WaitedForNodeSince is when it was created, if no node took it at first; else zero.
	WaitedForNodeSince time.Time
	// Priority is nil if none is set, which counts as 0 (RANK-10).
	Priority *int32
	// Static pods come from a file or URL that the kubelet reads; Mirror pods represent them at the
	// API server.
	Static, Mirror bool
	// StandsFor is the UID of the static pod that an API object claims to represent. Anyone who may
	// create pods can write that: only [Merge] checks whether it is true.
	StandsFor string
	// GraceSeconds is terminationGracePeriodSeconds; nil if it is not set.
	GraceSeconds *int64
	// Containers and InitContainers are in the order of the specification.
	Containers, InitContainers []engine.Container
	// Images are those of all its containers and image volumes, as the specification names them.
	Images []string
	// LocalImages are those with the pull policy Never.
	LocalImages []string
	// FailingPulls are those for which a container waits because their registry does not answer, RefusedPulls those that
	// it lacks or denies.
	FailingPulls, RefusedPulls []string
	// Failures are the containers that wait or have ended for lack of space, or for a cause that the status does not give.
	Failures []enospc.Failure
	// Wait is nil unless one of its containers waits to be started.
	Wait *podstart.Wait
	// Overhead is the runtime class's overhead, in addition to the containers' resources.
	Overhead engine.Amounts
	// Extra is what the pod's devices add to its requests and limits (LSE-13); nil if its status lists none.
	Extra *engine.Extra
	// PodLevel says that cpu, memory or huge pages are requested or limited for the pod as a whole
	// (RANK-19); PodLevelMemory is such a request of memory.
	PodLevel       bool
	PodLevelMemory *resource.Quantity
	Volumes        []engine.Volume
	// Claims are the names of the claims that its containers mount.
	Claims map[MountPoint]string
	// HostPaths are those that its containers may write to.
	HostPaths []HostPath
	// QoS is Guaranteed, Burstable or BestEffort; empty if unknown. It does not affect the ranking
	// (RANK-14).
	QoS string
	// Phase is status.phase, empty if unknown. Terminating says that the pod is being deleted.
	Phase       string
	Terminating bool
	// Started says that one of its containers has run. An init container or a sidecar does so while the pod is Pending.
	Started bool
	// Evicted says that the kubelet has evicted the pod because a disk was short, OverLimit that it
	// has done so for a limit of ephemeral storage.
	Evicted, OverLimit bool
	// Marked says that cleave has begun to evict it: see [Client.MarkPod].
	Marked bool
	// ToleratesDiskPressure says that the pod tolerates the taint node.kubernetes.io/disk-pressure
	// with NoSchedule (GAP-38).
	ToleratesDiskPressure bool
	// Faults say which parts of the specification could not be read. A pod with faults must not
	// count as one without requests.
	Faults []string
}

// MountPoint is a path in a container.
type MountPoint struct{ Container, Path string }

// HostPath is a folder of the host in a container.
type HostPath struct {
	Path string
	At   MountPoint
}

// Protected says why the pod must never be evicted (SYN-33), empty if it may be.
func (p *Pod) Protected() string {
	switch {
	case p.Static:
		return "it is a static pod"
	case p.Mirror:
		return "it stands for a static pod"
	case p.Priority != nil && *p.Priority >= engine.SystemCritical:
		return "its priority is system-critical"
	}
	return ""
}

// String is namespace/name.
func (p *Pod) String() string { return p.Namespace + "/" + p.Name }
