package kubectl

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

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

// pendingByNode lists the pending pods of all nodes; none for a user who may not list all pods.
func (c *Cluster) pendingByNode(ctx context.Context) map[string]pendingPods {
	ctx, cancel := context.WithTimeout(ctx, nodeLimit/2)
	defer cancel()
	var list corev1.PodList
	request := c.api.Get().AbsPath("/api/v1/pods").Param("fieldSelector", "status.phase=Pending,spec.nodeName!=").Param("resourceVersion", "0")
	if get(ctx, request, &list) != nil {
		return nil
	}
	warnings := sync.OnceValue(func() map[string]string { return c.startWarnings(ctx) })
	nodes := map[string]pendingPods{}
	for i := range list.Items {
		pod := &list.Items[i]
		node := nodes[pod.Spec.NodeName]
		node.lackingSpace = append(node.lackingSpace, slices.DeleteFunc(failuresOf(pod), func(f enospc.Failure) bool { return !f.Proven() })...)
		wait := podstart.Of(pod.Namespace+"/"+pod.Name, pod.CreationTimestamp.Time, slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses))
		if wait != nil && pod.DeletionTimestamp == nil {
			if wait.Error == "" && !hasSandbox(pod) {
				wait.Error = warnings()[string(pod.UID)]
			}
			node.waiting = append(node.waiting, *wait)
		}
		nodes[pod.Spec.NodeName] = node
	}
	return nodes
}

func hasSandbox(pod *corev1.Pod) bool {
	return slices.ContainsFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodReadyToStartContainers && c.Status == corev1.ConditionTrue
	})
}

// startWarnings returns the kubelets' newest warning about each pod, by UID. Only events tell why a pod has no sandbox.
func (c *Cluster) startWarnings(ctx context.Context) map[string]string {
	messages, times := map[string]string{}, map[string]time.Time{}
	warnings := listing{api: coreAPI, resource: "events", fields: "type=Warning,involvedObject.kind=Pod,source=kubelet"}
	_ = forEach(ctx, c, warnings, func(e *corev1.Event) { //nolint:errcheck // then the pods wait without a known error
		uid := string(e.InvolvedObject.UID)
		isFailure := strings.HasPrefix(e.Reason, "Failed") || e.Reason == "NetworkNotReady"
		if isFailure && !e.LastTimestamp.Time.Before(times[uid]) {
			messages[uid] = e.Message
			times[uid] = e.LastTimestamp.Time
		}
	})
	return messages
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
