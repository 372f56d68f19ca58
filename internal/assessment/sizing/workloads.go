package sizing

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/cleave-cri/cleave/internal/assessment/podusage"
	names "github.com/cleave-cri/cleave/internal/lib/workload"
)

// Cluster is what is known of one namespace, or of all.
type Cluster struct {
	Controllers []Controller
	Pods        []podusage.Object
	// Evictions are the events with the reason Evicted.
	Evictions   []corev1.Event
	LimitRanges []corev1.LimitRange
	Quotas      []corev1.ResourceQuota
	// PoliciesUnknown says that LimitRanges or Quotas could not be read.
	PoliciesUnknown bool
	// Nodes is empty if they could not be read.
	Nodes []corev1.Node
	// Elsewhere is what the pods of other namespaces request, by node.
	Elsewhere map[string]int64
	// Usage has the answers by node.
	Usage map[string]NodeUsage
	// Incomplete says that a node with cleave did not answer, which may have seen a higher peak of any workload.
	Incomplete bool
}

// Controller is a Deployment, StatefulSet, DaemonSet, CronJob or Job, as the API server sends it.
type Controller struct {
	Kind     string
	Metadata metav1.ObjectMeta
	Spec     controllerSpec
}

type controllerSpec struct {
	Replicas, Parallelism    *int32
	Paused                   bool
	Strategy, UpdateStrategy strategy
	Template                 corev1.PodTemplateSpec
	JobTemplate              *struct{ Spec controllerSpec }
}

type strategy struct {
	Type          string
	RollingUpdate struct {
		MaxUnavailable *intstr.IntOrString
		Partition      int32
	}
}

// workload is a controller, or a pod without one, with all that is known of it.
type workload struct {
	kind, namespace, name string
	// controller is nil for a pod, and for a kind that is not read.
	controller *Controller
	// pods are sorted by age, the newest last.
	pods []*podusage.Object
	// usage is nil if nothing was measured. nodes are those that have measured.
	usage *Usage
	nodes map[string]bool
	// evicted says that a pod was evicted for space before any was measured.
	evicted bool
}

func key(kind, namespace, name string) string { return kind + " " + namespace + "/" + name }

// index finds workloads by the names under which they, their Jobs and their pods are recorded.
type index struct {
	all    []*workload
	byName map[string]*workload
	// byPrefix has what remains of a name that the API server has cut, and of a pod's name without its random end.
	byPrefix map[string][]*workload
}

// maxPrefix is where the API server cuts the prefix of a name that it generates.
const maxPrefix = 58

func (x *index) get(kind, namespace, name string) *workload {
	k := key(kind, namespace, name)
	if x.byName[k] == nil {
		x.byName[k] = &workload{kind: kind, namespace: namespace, name: name, nodes: map[string]bool{}}
		x.all = append(x.all, x.byName[k])
	}
	return x.byName[k]
}

func (x *index) addPrefix(w *workload, kind, name string) {
	k := key(kind, w.namespace, strings.TrimSuffix(name[:min(len(name), maxPrefix)], "-"))
	if !slices.Contains(x.byPrefix[k], w) {
		x.byPrefix[k] = append(x.byPrefix[k], w)
	}
}

// find returns several workloads if a cut name fits them all.
func (x *index) find(name string) []*workload {
	if w := x.byName[name]; w != nil && w.exists() {
		return []*workload{w}
	}
	if end := len(name) - names.SuffixLength; strings.HasPrefix(name, "Pod ") && end > 0 && names.IsSuffix(name[end:]) {
		name = strings.TrimSuffix(name[:end], "-")
	}
	return x.byPrefix[name]
}

func (x *index) addController(c *Controller) {
	m := &c.Metadata
	if o := metav1.GetControllerOf(m); o != nil && c.Kind == "Job" && o.Kind == "CronJob" {
		x.byName[key(c.Kind, m.Namespace, m.Name)] = x.get(o.Kind, m.Namespace, o.Name)
		return
	}
	w := x.get(c.Kind, m.Namespace, m.Name)
	w.controller = c
	x.addPrefix(w, c.Kind, m.Name)
}

func (x *index) addPod(p *podusage.Object) {
	kind, name := "Pod", p.Name
	if o := metav1.GetControllerOf(p); o != nil && o.Kind != "Node" {
		kind, name = o.Kind, o.Name
	}
	if deployment, ok := strings.CutSuffix(name, "-"+p.Labels["pod-template-hash"]); ok && kind == "ReplicaSet" {
		kind, name = "Deployment", deployment
	}
	w := x.get(kind, p.Namespace, name)
	w.pods, x.byName[key("Pod", p.Namespace, p.Name)] = append(w.pods, p), w
	if p.GenerateName != "" && kind != "Pod" && kind != "StatefulSet" {
		x.addPrefix(w, "Pod", p.GenerateName)
	}
}

// workloads returns those that exist now, with their usage.
func (c *Cluster) workloads() []*workload {
	x := index{byName: map[string]*workload{}, byPrefix: map[string][]*workload{}}
	for i := range c.Controllers {
		x.addController(&c.Controllers[i])
	}
	for i := range c.Pods {
		x.addPod(&c.Pods[i])
	}
	for _, node := range slices.Sorted(maps.Keys(c.Usage)) {
		recorded := c.Usage[node].Workloads
		for _, name := range slices.Sorted(maps.Keys(recorded)) {
			for _, w := range x.find(name) {
				w.add(recorded[name])
				w.nodes[node] = true
			}
		}
	}
	for i := range c.Evictions {
		e := &c.Evictions[i]
		for _, w := range x.find(key(e.InvolvedObject.Kind, e.InvolvedObject.Namespace, e.InvolvedObject.Name)) {
			w.addEviction(e.Message, e.CreationTimestamp.Time)
		}
	}
	for _, w := range x.all {
		slices.SortStableFunc(w.pods, func(a, b *podusage.Object) int { return a.CreationTimestamp.Compare(b.CreationTimestamp.Time) })
		for _, p := range w.pods {
			if p.Status.Reason == "Evicted" {
				w.addEviction(p.Status.Message, lastChange(p))
			}
		}
	}
	return slices.DeleteFunc(x.all, func(w *workload) bool { return !w.exists() })
}

// exists is false for a CronJob of which only Jobs without pods are known.
func (w *workload) exists() bool { return w.controller != nil || len(w.pods) > 0 }

// labels are its own, and where it lacks one that of its pods.
func (w *workload) labels() labels.Set {
	if w.controller == nil {
		return w.pods[len(w.pods)-1].Labels
	}
	spec := w.controller.Spec
	if spec.JobTemplate != nil {
		spec = spec.JobTemplate.Spec
	}
	return labels.Merge(spec.Template.Labels, w.controller.Metadata.Labels)
}

func (w *workload) add(u Usage) {
	w.usage = cmp.Or(w.usage, &Usage{})
	w.usage.add(u)
}

// Occupies says whether a pod's request counts on a node.
func Occupies(p *podusage.Object) bool {
	return p.Spec.NodeName != "" && p.Status.Phase != corev1.PodSucceeded && p.Status.Phase != corev1.PodFailed
}

func (w *workload) running() []*podusage.Object {
	return slices.DeleteFunc(slices.Clone(w.pods), func(p *podusage.Object) bool { return !Occupies(p) })
}

// newest is nil if the workload has no pod.
func (w *workload) newest() *podusage.Object {
	if len(w.pods) == 0 {
		return nil
	}
	return w.pods[len(w.pods)-1]
}

// newestScheduled is nil if the workload has no pod that was given a node.
func (w *workload) newestScheduled() *podusage.Object {
	for _, p := range slices.Backward(w.pods) {
		if p.Spec.NodeName != "" {
			return p
		}
	}
	return nil
}

// spec is the one with the pod template.
func (w *workload) spec() *controllerSpec {
	switch {
	case w.controller == nil:
		return &controllerSpec{Template: corev1.PodTemplateSpec{Spec: w.newest().Spec}}
	case w.controller.Spec.JobTemplate != nil:
		return &w.controller.Spec.JobTemplate.Spec
	}
	return &w.controller.Spec
}

// replicas is how many pods run at once.
func (w *workload) replicas() int {
	if n := cmp.Or(w.spec().Replicas, w.spec().Parallelism); n != nil {
		return int(*n)
	}
	return max(1, len(w.running()))
}

// surges says that a rollout ends no pod before a new one runs.
func (w *workload) surges() bool {
	unavailable := cmp.Or(w.spec().Strategy.RollingUpdate.MaxUnavailable, w.spec().UpdateStrategy.RollingUpdate.MaxUnavailable)
	n, err := intstr.GetScaledValueFromIntOrPercent(unavailable, w.replicas(), w.kind != "Deployment")
	return err == nil && n == 0
}

// held says that a new template does not replace all pods.
func (w *workload) held() bool {
	s := w.spec()
	return s.Paused || s.UpdateStrategy.Type == "OnDelete" || s.UpdateStrategy.RollingUpdate.Partition > 0
}
