package kubectl

import (
	"context"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/cleave-cri/cleave/internal/api/gateway"
	"github.com/cleave-cri/cleave/internal/assessment/enospc"
	"github.com/cleave-cri/cleave/internal/assessment/finding/detect"
	"github.com/cleave-cri/cleave/internal/assessment/podstart"
)

// pendingPods are the pods of a node that have not started.
type pendingPods struct {
	waiting []podstart.Wait
	// lackingSpace are those of them that wait for lack of space.
	lackingSpace []enospc.Failure
}

// pendingByNode lists the pending pods of all nodes, and some whose restart fails; none for a user who may not list all pods.
func (c *Cluster) pendingByNode(ctx context.Context) map[string]pendingPods {
	ctx, cancel := context.WithTimeout(ctx, nodeLimit/2)
	defer cancel()
	var list corev1.PodList
	request := c.api.Get().AbsPath("/api/v1/pods").Param("fieldSelector", "status.phase=Pending,spec.nodeName!=").Param("resourceVersion", "0")
	if get(ctx, request, &list) != nil {
		return nil
	}
	events := c.startEvents(ctx, len(list.Items) > 0)
	pods := slices.Concat(list.Items, c.failingAgain(ctx, events, list.Items))
	nodes := map[string]pendingPods{}
	for i := range pods {
		pod := &pods[i]
		node := nodes[pod.Spec.NodeName]
		node.lackingSpace = append(node.lackingSpace, slices.DeleteFunc(failuresOf(pod), func(f enospc.Failure) bool { return !f.Proven() })...)
		if wait := waitOf(pod, events); wait != nil {
			node.waiting = append(node.waiting, *wait)
		}
		nodes[pod.Spec.NodeName] = node
	}
	return nodes
}

// failingAgain gets the pods that are not pending and have just failed to start, as after a reboot: the newest of each node.
func (c *Cluster) failingAgain(ctx context.Context, events startEvents, pending []corev1.Pod) (pods []corev1.Pod) {
	const mostAsked = 20
	for _, e := range events.newestOnNode {
		of := e.InvolvedObject
		isListed := slices.ContainsFunc(pending, func(p corev1.Pod) bool { return p.UID == of.UID })
		if isListed || time.Since(e.LastTimestamp.Time) > podstart.RetryWithin || len(pods) == mostAsked {
			continue
		}
		var pod corev1.Pod
		err := get(ctx, c.api.Get().AbsPath("/api/v1/namespaces", of.Namespace, "pods", of.Name), &pod)
		if err == nil && pod.UID == of.UID && pod.Status.Phase == corev1.PodRunning {
			pods = append(pods, pod)
		}
	}
	return pods
}

// waitOf returns nil if a pod does not wait.
func waitOf(pod *corev1.Pod, seen startEvents) *podstart.Wait {
	scheduled, hasSandbox := pod.CreationTimestamp.Time, false
	for _, c := range pod.Status.Conditions {
		if c.Type == corev1.PodScheduled && c.LastTransitionTime.After(scheduled) {
			scheduled = c.LastTransitionTime.Time
		}
		hasSandbox = hasSandbox || c.Type == corev1.PodReadyToStartContainers && c.Status == corev1.ConditionTrue
	}
	wait := podstart.Of(pod.Namespace+"/"+pod.Name, scheduled, slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses))
	if wait == nil || pod.DeletionTimestamp != nil {
		return nil
	}
	if wait.Error != "" || hasSandbox {
		return wait
	}
	wait.Error = seen.errors[pod.UID]
	wait.NoSandbox = seen.complete && wait.Error == "" && !seen.pastSandbox[pod.UID]
	wait.LocalVolumes = !slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool {
		return v.EmptyDir == nil && v.HostPath == nil && v.ConfigMap == nil && v.Secret == nil && v.Projected == nil && v.DownwardAPI == nil
	})
	return wait
}

// startEvents are what the kubelets have reported about the starts of pods. Only events tell why a pod has no sandbox.
type startEvents struct {
	// errors has the newest one of each pod.
	errors map[types.UID]string
	// newestOnNode has the newest failure of a sandbox or container on each node.
	newestOnNode map[string]corev1.Event
	// pastSandbox are the pods that have come as far as an image. Their condition may say only later that they have a sandbox.
	pastSandbox map[types.UID]bool
	// complete says that all events were listed.
	complete bool
}

func (c *Cluster) startEvents(ctx context.Context, withPulls bool) startEvents {
	const ofPods = "involvedObject.kind=Pod,source=kubelet"
	seen := startEvents{errors: map[types.UID]string{}, newestOnNode: map[string]corev1.Event{}, pastSandbox: map[types.UID]bool{}}
	times := map[types.UID]time.Time{}
	warningsErr := forEach(ctx, c, listing{api: coreAPI, resource: "events", fields: "type=Warning," + ofPods}, func(e *corev1.Event) {
		uid := e.InvolvedObject.UID
		isFailure := strings.HasPrefix(e.Reason, "Failed") || e.Reason == "NetworkNotReady"
		if isFailure && !e.LastTimestamp.Time.Before(times[uid]) {
			seen.errors[uid] = e.Message
			times[uid] = e.LastTimestamp.Time
		}
		isOfRuntime := e.Reason == "Failed" || e.Reason == "FailedCreatePodSandBox"
		if isOfRuntime && e.LastTimestamp.After(seen.newestOnNode[e.Source.Host].LastTimestamp.Time) {
			seen.newestOnNode[e.Source.Host] = *e
		}
	})
	if !withPulls {
		return seen
	}
	seen.complete = warningsErr == nil
	for _, reason := range []string{"Pulling", "Pulled"} {
		err := forEach(ctx, c, listing{api: coreAPI, resource: "events", fields: "reason=" + reason + "," + ofPods}, func(e *corev1.Event) {
			seen.pastSandbox[e.InvolvedObject.UID] = true
		})
		seen.complete = seen.complete && err == nil
	}
	return seen
}

// rowsFromOutside returns the rows of a node that has no cleave to ask. The summary is zero if its kubelet has not answered,
// and object is nil if the user may not see it.
func rowsFromOutside(s summary, object *corev1.Node, pending pendingPods) []gateway.Disk {
	facts := detect.Facts{Now: time.Now(), KubeletFound: true, FailingPods: pending.lackingSpace}
	facts.Health.Waiting = pending.waiting
	diskPressure := false
	if object != nil {
		diskPressure = underPressure(object)
		facts.Conditions.NotReady = detect.NotReadyMessage(object)
		facts.Conditions.StorageBroken = detect.StorageBrokenMessage(object)
		facts.Health.Node = object.Name
	}
	for _, wait := range pending.waiting {
		if wait.Cause() == podstart.NoSpace {
			namespace, name, _ := strings.Cut(wait.Pod, "/")
			facts.FailingPods = append(facts.FailingPods, enospc.Failure{Namespace: namespace, Pod: name, Stage: enospc.Sandbox, Lacks: enospc.InError(wait.Error)})
		}
	}
	for _, pod := range s.Pods {
		if len(pod.Containers) > 0 && pod.StartTime.After(facts.Health.LastStart) {
			facts.Health.LastStart = pod.StartTime
		}
	}
	var rows []gateway.Disk
	if s.Node.FS != nil {
		facts.Disks, rows = s.disks(diskPressure)
	}
	return gateway.WithFindings(rows, detect.All(facts))
}
