package engine

import (
	"cmp"
	"time"

	"k8s.io/apimachinery/pkg/api/resource"
)

// UsageParts are the parts of a pod's ephemeral storage (ACC-1). Images are not among them (ACC-6).
type UsageParts struct {
	// NodeFS is the filesystem whose free space the pod's record shows, on whatever disk its parts
	// are (ACC-7), with the time of its figures.
	NodeFS FSStats
	// Containers are the running ones only: what dead containers left behind is attributed to no
	// pod (ACC-3).
	Containers []ContainerStats
	// Volumes are those of kinds that are Ephemeral (ACC-2).
	Volumes []VolumeStats
	// PodLogs are files directly in the pod's log directory; those of containers are below it and
	// not counted twice (ACC-10).
	PodLogs *FSStats
	// EtcHosts is the file that the kubelet writes for the pod (ACC-22).
	EtcHosts *FSStats
	// NoLogInodes leaves inodes of container logs out, as the kubelet does when its figures come
	// from cAdvisor (ACC-23).
	NoLogInodes bool
}

// PodUsage is a pod's ephemeral storage as limits and requests mean it. An unknown part adds
// nothing; if all parts are unknown, so is the sum. A container whose writable layer is unknown has
// no logs either. The time is that of the latest part (ACC-7).
func PodUsage(p UsageParts) FSStats {
	sum := FSStats{
		Time:           p.NodeFS.Time,
		AvailableBytes: p.NodeFS.AvailableBytes, CapacityBytes: p.NodeFS.CapacityBytes,
		InodesFree: p.NodeFS.InodesFree, Inodes: p.NodeFS.Inodes,
	}
	add := func(f *FSStats, withInodes bool) {
		if f == nil {
			return
		}
		sum.UsedBytes = total(sum.UsedBytes, f.UsedBytes)
		if withInodes {
			sum.InodesUsed = total(sum.InodesUsed, f.InodesUsed)
		}
		if f.Time.After(sum.Time) {
			sum.Time = f.Time
		}
	}
	for i := range p.Containers {
		if c := &p.Containers[i]; c.RootFS != nil {
			add(c.RootFS, true)
			add(c.Logs, !p.NoLogInodes)
		}
	}
	for i := range p.Volumes {
		add(&p.Volumes[i].FSStats, true)
	}
	add(p.PodLogs, true)
	add(p.EtcHosts, true)
	return sum
}

// total adds two figures; either may be unknown.
func total(a, b *uint64) *uint64 {
	if a == nil || b == nil {
		return cmp.Or(a, b)
	}
	return new(*a + *b)
}

// SandboxRecord is a pod's sandbox as the runtime lists it.
type SandboxRecord struct {
	ID, Namespace, Name string
	Ready               bool
	CreatedAt           time.Time
}

// MeasuredSandboxes picks the sandboxes that pods are measured by (ACC-5). Of several with the same
// namespace and name it takes all that are ready, or else only the newest. A pod's only sandbox
// counts in any state. The order is kept.
func MeasuredSandboxes(list []SandboxRecord) []SandboxRecord {
	type name struct{ namespace, name string }
	ready, newest := map[name]bool{}, map[name]int{}
	for i, s := range list {
		k := name{s.Namespace, s.Name}
		ready[k] = ready[k] || s.Ready
		if j, ok := newest[k]; !ok || s.CreatedAt.After(list[j].CreatedAt) {
			newest[k] = i
		}
	}
	var out []SandboxRecord
	for i, s := range list {
		k := name{s.Namespace, s.Name}
		if s.Ready || !ready[k] && newest[k] == i {
			out = append(out, s)
		}
	}
	return out
}

// QuotaSize is the size that the kubelet notes for an emptyDir with a project quota: the smaller of
// the pod's limit and the volume's, where 0 or nil means no limit. It is only noted: the quota
// never blocks a write (ACC-20).
func QuotaSize(podLimit, sizeLimit *resource.Quantity) *resource.Quantity {
	var out *resource.Quantity
	for _, q := range []*resource.Quantity{podLimit, sizeLimit} {
		if q != nil && q.Sign() > 0 && (out == nil || compare(q, out) < 0) {
			out = q
		}
	}
	return out
}

// MemoryVolumeSize is how large an emptyDir in memory can grow; the kernel enforces it (ACC-21).
func MemoryVolumeSize(nodeAllocatable resource.Quantity, podLimit, sizeLimit *resource.Quantity) resource.Quantity {
	if limit := QuotaSize(podLimit, sizeLimit); limit != nil && compare(limit, &nodeAllocatable) < 0 {
		return limit.DeepCopy()
	}
	return nodeAllocatable.DeepCopy()
}
