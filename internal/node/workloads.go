package node

import (
	"cmp"
	"slices"
	"time"
)

// Workloads are the runtime's pods and containers.
type Workloads struct {
	Sandboxes  []Sandbox
	Containers []Container
}

// Sandbox is a pod's sandbox in the CRI's list.
type Sandbox struct {
	ID, Namespace, Name, UID string
	Ready                    bool
	CreatedAt                time.Time
	// Static says that a manifest file of the node creates the pod, and not the API server.
	Static bool
	// FromAPI says that a kubelet has made it for a pod of the API server.
	FromAPI bool
	// Job is the name of the pod's Job; empty without one.
	Job string
	// Workload is as kube.WorkloadOf names it.
	Workload string
}

// Container is a container in the CRI's list.
type Container struct {
	ID, Name string
	// SandboxID is the ID of its pod's sandbox.
	SandboxID string
	Running   bool
	CreatedAt time.Time
	ImageID   string
}

// ConfigSource is the annotation with the source from which the kubelet has a pod
// (pkg/kubelet/types/pod_update.go). The kubelet overwrites any value of the pod's author, so
// unlike other annotations it can be trusted in the runtime's answers.
const ConfigSource = "kubernetes.io/config.source"

// Static says whether a sandbox with these annotations belongs to a pod from a file or URL of the
// node, and not from the API server.
func Static(annotations map[string]string) bool {
	source, ok := annotations[ConfigSource]
	return ok && source != "api"
}

// current returns the sandboxes that the kubelet counts (ACC-5): if several have the same namespace
// and name, those that are ready, or the newest if none is; a single one in any state. They are
// ordered by namespace, name and ID.
func (w Workloads) current() (out []Sandbox) {
	type ref struct{ namespace, name string }
	groups := map[ref][]Sandbox{}
	for _, s := range w.Sandboxes {
		r := ref{s.Namespace, s.Name}
		groups[r] = append(groups[r], s)
	}
	for _, group := range groups {
		if ready := slices.DeleteFunc(slices.Clone(group), func(s Sandbox) bool { return !s.Ready }); len(ready) > 0 {
			out = append(out, ready...)
		} else {
			out = append(out, slices.MaxFunc(group, func(a, b Sandbox) int {
				return cmp.Or(a.CreatedAt.Compare(b.CreatedAt), cmp.Compare(a.ID, b.ID))
			}))
		}
	}
	slices.SortFunc(out, func(a, b Sandbox) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID))
	})
	return out
}

// Of returns the sandboxes and containers of a pod, by its UID.
func (w Workloads) Of(uid string) (of Workloads) {
	for _, sandbox := range w.Sandboxes {
		if sandbox.UID == uid {
			of.Sandboxes = append(of.Sandboxes, sandbox)
		}
	}
	for _, c := range w.Containers {
		if slices.ContainsFunc(of.Sandboxes, func(s Sandbox) bool { return s.ID == c.SandboxID }) {
			of.Containers = append(of.Containers, c)
		}
	}
	return of
}
