// Package ephemeral adds up pods' local storage: as the kubelet counts it, and as
// it really is on each filesystem. It is pure; only agent may import it.
//
// Rules (ACC-n) are those of docs/rules.md.
package ephemeral

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/usage"
)

// Sandbox is a pod's sandbox in the CRI's list.
type Sandbox struct {
	ID, Namespace, Name, UID string
	Ready                    bool
	CreatedAt                time.Time
	// Static says that a manifest file of the node creates the pod, and not the API
	// server.
	Static bool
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

// Container is a container in the CRI's list.
type Container struct {
	ID, Name string
	// SandboxID is the ID of its pod's sandbox.
	SandboxID string
	Running   bool
}

// Current returns the sandboxes that the kubelet counts (ACC-5): if several have
// the same namespace and name, those that are ready, or the newest if none is; a
// single one in any state. They are ordered by namespace, name and ID.
func Current(all []Sandbox) []Sandbox {
	type ref struct{ namespace, name string }
	groups := map[ref][]Sandbox{}
	for _, s := range all {
		r := ref{s.Namespace, s.Name}
		groups[r] = append(groups[r], s)
	}
	var out []Sandbox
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

// PodParts is the usage of a pod, part by part. A nil usage is unknown, or does not exist.
type PodParts struct {
	Namespace, Name, UID string
	Containers           []ContainerUse
	Volumes              []VolumeUse
	// LogFiles are the files directly in the pod's log folder, counted one by one
	// (ACC-10).
	LogFiles *usage.Usage
	// EtcHosts is the kubelet's etc-hosts file (ACC-22).
	EtcHosts *usage.Usage
	// Besides is the pod's usage other than layers and volumes: its sandbox's
	// layer, its log folders with everything below them, the rest of its folder.
	// The part that the kubelet counts is also in LogFiles and EtcHosts.
	Besides []usage.Usage
}

// ContainerUse is a container of a pod, dead ones included.
type ContainerUse struct {
	Name    string
	Running bool
	// Layer is its writable layer (ACC-8).
	Layer *usage.Usage
	// LogFiles are the files directly in the container's log folder, counted one by
	// one (ACC-9). Containers of one name share it.
	LogFiles *usage.Usage
	// OpenDeleted are deleted files that it has open (ACC-16).
	OpenDeleted []usage.Usage
}

// VolumeUse is a volume in the pod's folder.
type VolumeUse struct {
	// Counted says that the kubelet counts volumes of this kind for the pod: an
	// emptyDir that is not in memory, or a configMap (ACC-2).
	Counted bool
	Use     *usage.Usage
	// Name is the volume's name in the pod.
	Name string
	// EmptyDir says that it is an emptyDir on disk.
	EmptyDir bool
}

// Usage is a pod's local storage.
type Usage struct {
	Namespace string `json:"namespace"`
	Name      string `json:"name"`
	UID       string `json:"uid"`
	// Kubelet is the pod's usage in the kubelet's summary ("ephemeral-storage",
	// ACC-1), if its figures were as recent as ours; nil if it has no record of the
	// pod (ACC-4). Device is empty: it adds up all filesystems.
	Kubelet *usage.Usage `json:"kubelet,omitempty"`
	// KubeletOn is the same by filesystem, ordered by device.
	KubeletOn []usage.Usage `json:"kubeletOn,omitempty"`
	// HeldOn is what an eviction of the pod frees, by filesystem, including what
	// the kubelet does not see: dead containers' layers (ACC-3), deleted files that
	// are still open (ACC-16) and the rest.
	HeldOn []usage.Usage `json:"heldOn,omitempty"`
	// Unknown is how many figures are missing: both are lower bounds then.
	Unknown int `json:"unknown,omitempty"`
}

// Of adds up a pod's usage.
func Of(p PodParts) Usage {
	out := Usage{Namespace: p.Namespace, Name: p.Name, UID: p.UID}
	counted, held := sums{}, sums{}
	record := false
	for _, c := range p.Containers {
		out.Unknown += missing(c.Layer)
		held.add(c.Layer)
		for _, u := range c.OpenDeleted {
			held.add(&u)
		}
		if !c.Running || c.Layer == nil {
			// ACC-3; and without a figure for the layer the kubelet leaves out the
			// logs, too.
			continue
		}
		record = true // ACC-4
		counted.add(c.Layer)
		counted.add(c.LogFiles) // for each container of that name (ACC-9)
	}
	for _, v := range p.Volumes {
		out.Unknown += missing(v.Use)
		held.add(v.Use)
		if v.Counted {
			counted.add(v.Use)
		}
	}
	counted.add(p.LogFiles)
	counted.add(p.EtcHosts)
	for _, u := range p.Besides {
		held.add(&u)
	}
	out.HeldOn = held.list()
	if !record {
		return out
	}
	out.KubeletOn = counted.list()
	out.Kubelet = &usage.Usage{}
	for _, u := range out.KubeletOn {
		out.Kubelet.Add(&u) // with the inodes of logs (ACC-23), at the time of the latest part (ACC-7)
	}
	return out
}

func missing(u *usage.Usage) int {
	if u == nil {
		return 1
	}
	return 0
}

// sums adds up by device.
type sums map[string]usage.Usage

func (s sums) add(u *usage.Usage) {
	if u == nil {
		return
	}
	sum := s[u.Device]
	sum.Device = u.Device
	sum.Add(u)
	s[u.Device] = sum
}

func (s sums) list() []usage.Usage {
	out := make([]usage.Usage, 0, len(s))
	for _, device := range slices.Sorted(maps.Keys(s)) {
		out = append(out, s[device])
	}
	return out
}

// HeldBytes is what the pod holds on all filesystems together.
func (u Usage) HeldBytes() (sum uint64) {
	for _, on := range u.HeldOn {
		sum = usage.Plus(sum, on.Bytes)
	}
	return sum
}

// ContainerTotal is the usage of all instances of a container. A nil usage is unknown.
type ContainerTotal struct {
	Name                      string
	Layers, Logs, OpenDeleted *usage.Usage
}

// Bytes is all of it, as far as it is known.
func (t ContainerTotal) Bytes() uint64 {
	return usage.Sum(usage.Sum(&usage.Usage{}, t.Layers), usage.Sum(t.Logs, t.OpenDeleted)).Bytes
}

// Running lists the containers of which an instance runs.
func (p PodParts) Running() (out []ContainerTotal) {
	for _, c := range p.Containers {
		if !slices.ContainsFunc(p.Containers, func(o ContainerUse) bool { return o.Name == c.Name && o.Running }) {
			continue
		}
		i := slices.IndexFunc(out, func(t ContainerTotal) bool { return t.Name == c.Name })
		if i < 0 {
			i, out = len(out), append(out, ContainerTotal{Name: c.Name})
		}
		t := &out[i]
		t.Layers, t.Logs = usage.Sum(t.Layers, c.Layer), cmp.Or(c.LogFiles, t.Logs) // all instances share one folder of logs
		for _, open := range c.OpenDeleted {
			t.OpenDeleted = usage.Sum(t.OpenDeleted, &open)
		}
	}
	return out
}

// Logs are the logs of the pod and of its running containers; nil if unknown.
func (p PodParts) Logs() *usage.Usage {
	sum := p.LogFiles
	for _, c := range p.Running() {
		sum = usage.Sum(sum, c.Logs)
	}
	return sum
}

// EmptyDirs are the pod's emptyDirs on disk; nil if it has none, or none is measured.
func (p PodParts) EmptyDirs() (sum *usage.Usage) {
	for _, v := range p.Volumes {
		if v.EmptyDir {
			sum = usage.Sum(sum, v.Use)
		}
	}
	return sum
}
