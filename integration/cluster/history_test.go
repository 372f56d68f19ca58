package cluster_test

import (
	"slices"
	"sync"
	"testing"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"
)

// A history follows a cluster. Unlike the API server it keeps pods that were deleted.
type history struct {
	jobs, nodes cache.Store

	mu   sync.Mutex
	pods map[string][]pod // guarded by mu; by namespace, oldest first
}

// A pod is the last that was seen of one.
type pod struct {
	*corev1.Pod

	// started says that it has had a container at some time.
	gone, started bool
}

// watchCluster follows the cluster until the test ends.
func watchCluster(t *testing.T, client kubernetes.Interface) *history {
	t.Helper()
	var watches sync.WaitGroup
	t.Cleanup(watches.Wait)
	watch := func(api cache.Getter, resource string, kind runtime.Object, handler cache.ResourceEventHandlerFuncs) cache.Store {
		store, controller := cache.NewInformerWithOptions(cache.InformerOptions{
			ListerWatcher: cache.NewListWatchFromClient(api, resource, "", fields.Everything()), ObjectType: kind, Handler: handler,
		})
		watches.Go(func() { controller.RunWithContext(t.Context()) })
		return store
	}
	h := &history{pods: map[string][]pod{}}
	h.jobs = watch(client.BatchV1().RESTClient(), "jobs", &batchv1.Job{}, cache.ResourceEventHandlerFuncs{})
	h.nodes = watch(client.CoreV1().RESTClient(), "nodes", &corev1.Node{}, cache.ResourceEventHandlerFuncs{})
	watch(client.CoreV1().RESTClient(), "pods", &corev1.Pod{}, cache.ResourceEventHandlerFuncs{
		AddFunc:    func(object any) { h.note(object, false) },
		UpdateFunc: func(_, object any) { h.note(object, false) },
		DeleteFunc: func(object any) { h.note(object, true) },
	})
	return h
}

func (h *history) note(object any, gone bool) {
	if missed, ok := object.(cache.DeletedFinalStateUnknown); ok {
		object = missed.Obj
	}
	seen, ok := object.(*corev1.Pod)
	if !ok {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	pods := h.pods[seen.Namespace]
	started := slices.ContainsFunc(seen.Status.ContainerStatuses, func(c corev1.ContainerStatus) bool { return c.ContainerID != "" })
	if i := slices.IndexFunc(pods, func(p pod) bool { return p.UID == seen.UID }); i >= 0 {
		pods[i] = pod{seen, gone, started || pods[i].started}
		return
	}
	h.pods[seen.Namespace] = append(pods, pod{seen, gone, started})
}

// podsIn returns all pods that a namespace has had, oldest first.
func (h *history) podsIn(namespace string) []pod {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.pods[namespace])
}

// latest returns the last that was seen of a pod, or else the pod as it is.
func (h *history) latest(p pod) pod {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, seen := range slices.Backward(h.pods[p.Namespace]) {
		if seen.UID == p.UID {
			return seen
		}
	}
	return p
}

// podsOf is podsIn for one workload.
func (h *history) podsOf(namespace, workload string) []pod {
	return slices.DeleteFunc(h.podsIn(namespace), func(p pod) bool { return p.Labels[workloadLabel] != workload })
}

// jobOf returns the Job of a workload, nil if it has none yet.
func (h *history) jobOf(namespace, workload string) *batchv1.Job {
	for _, object := range h.jobs.List() {
		if job, ok := object.(*batchv1.Job); ok && job.Namespace == namespace && job.Spec.Template.Labels[workloadLabel] == workload {
			return job
		}
	}
	return nil
}

// node returns the last that was seen of a node, or else an empty one.
func (h *history) node(name string) *corev1.Node {
	object, _, err := h.nodes.GetByKey(name)
	if node, ok := object.(*corev1.Node); ok && err == nil {
		return node
	}
	return &corev1.Node{}
}

// tainted says whether the scheduler keeps pods off a node because of its disk.
func (h *history) tainted(name string) bool {
	return slices.ContainsFunc(h.node(name).Spec.Taints, func(t corev1.Taint) bool { return t.Key == corev1.TaintNodeDiskPressure })
}

// ended says whether the pod has ended, or has been told to.
func (p pod) ended() bool {
	return p.gone || p.DeletionTimestamp != nil || p.disrupted() || p.Status.Phase == corev1.PodFailed || p.Status.Phase == corev1.PodSucceeded
}

func (p pod) runs() bool { return !p.ended() && p.Status.Phase == corev1.PodRunning }

func (p pod) disrupted() bool {
	return slices.ContainsFunc(p.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.DisruptionTarget && c.Status == corev1.ConditionTrue
	})
}

// harm is empty for a pod that runs or has completed undisturbed.
func (p pod) harm() string {
	switch {
	case p.disrupted() || p.Status.Reason == "Evicted":
		return "evicted"
	case p.Status.Phase == corev1.PodSucceeded:
		return ""
	case p.ended():
		return "ended"
	case slices.ContainsFunc(p.Status.ContainerStatuses, func(c corev1.ContainerStatus) bool { return c.RestartCount > 0 }):
		return "restarted"
	}
	return ""
}

// state is "gone", or the phase.
func (p pod) state() string {
	if p.gone {
		return "gone"
	}
	return string(p.Status.Phase)
}

// jobState is "Complete", "Failed", or empty for a Job that has not ended.
func jobState(job *batchv1.Job) string {
	if job == nil {
		return ""
	}
	for _, c := range job.Status.Conditions {
		if (c.Type == batchv1.JobComplete || c.Type == batchv1.JobFailed) && c.Status == corev1.ConditionTrue {
			return string(c.Type)
		}
	}
	return ""
}
