package engine

import (
	"cmp"
	"slices"

	"k8s.io/apimachinery/pkg/api/resource"
)

// LimitUse is one of a pod's own limits, with the usage that counts towards it.
type LimitUse struct {
	// Cause is EmptyDirLimit, PodLimit or ContainerLimit, and Subject the volume or the container.
	Cause       Cause
	Subject     string
	Used, Limit resource.Quantity
}

// LimitUses lists the limits for which a pod can be evicted, in the order in which they are checked.
// Those without a figure are left out, and a critical pod has none.
func (c Config) LimitUses(layout Detected, pod *Pod, st *PodStats) []LimitUse {
	if st == nil || pod.Critical() {
		return nil
	}
	return slices.Concat(c.emptyDirUses(pod, st), podUse(pod, st), containerUses(!layout.ImageApart || c.Options.WholeContainerLimit, pod, st))
}

// overLimit lists the pods above their own limits, by UID (LSE-1).
func (c Config) overLimit(layout Detected, pods []Pod, stats podStats) []Eviction {
	var out []Eviction
	for i := range pods {
		pod := &pods[i]
		for _, u := range c.LimitUses(layout, pod, stats[pod.UID]) {
			if compare(&u.Used, &u.Limit) > 0 {
				e := Eviction{Cause: u.Cause, Subject: u.Subject, Limit: u.Limit}
				e.UID, e.Namespace, e.Name, e.Owner, e.GraceSeconds = pod.UID, pod.Namespace, pod.Name, pod.Owner, 1
				out = append(out, e)
				break
			}
		}
	}
	slices.SortStableFunc(out, func(a, b Eviction) int { return cmp.Compare(a.UID, b.UID) })
	return out
}

func (f *FSStats) measured() bool { return f != nil && f.UsedBytes != nil }

// emptyDirUses are the emptyDirs with a size (LSE-4), including those in memory (LSE-5).
// Of two figures with one name the later counts.
func (c Config) emptyDirUses(pod *Pod, st *PodStats) (out []LimitUse) {
	for _, v := range pod.Volumes {
		memory := v.Kind == EmptyDirMemory
		if v.Kind != EmptyDirDisk && !memory || memory && c.MemoryVolumesByKernel {
			continue
		}
		if v.SizeLimit == nil || v.SizeLimit.Sign() <= 0 {
			continue
		}
		for i := len(st.Volumes) - 1; i >= 0; i-- {
			s := &st.Volumes[i]
			if s.Name != v.Name {
				continue
			}
			if s.measured() {
				out = append(out, LimitUse{Cause: EmptyDirLimit, Subject: v.Name, Used: *quantity(s.usedBytes()), Limit: *v.SizeLimit})
			}
			break
		}
	}
	return out
}

// podUse is the usage of the whole pod, with the sum of its containers' limits (LSE-7). A
// declared limit of 0 is a limit (LSE-8).
func podUse(pod *Pod, st *PodStats) []LimitUse {
	limit := pod.limit()
	if !limit.given || !st.EphemeralStorage.measured() {
		return nil
	}
	return []LimitUse{{Cause: PodLimit, Used: *quantity(st.EphemeralStorage.usedBytes()), Limit: limit.q}}
}

// containerUses are the containers with a limit of their own (LSE-9). The kubelet counts a
// writable layer only while imagefs is not apart, even where the layer is on nodefs: withLayer.
// Here a limit of 0 means none (LSE-8).
func containerUses(withLayer bool, pod *Pod, st *PodStats) (out []LimitUse) {
	for i := range st.Containers {
		s := &st.Containers[i]
		limit := pod.containerLimit(s.Name)
		if measured := s.Logs.measured() || withLayer && s.RootFS.measured(); limit == nil || !measured {
			continue
		}
		used := *quantity(s.Logs.usedBytes())
		if withLayer {
			used.Add(*quantity(s.RootFS.usedBytes()))
		}
		out = append(out, LimitUse{Cause: ContainerLimit, Subject: s.Name, Used: used, Limit: *limit})
	}
	return out
}

// containerLimit is the limit of a regular container or a sidecar; nil if there is none above 0. Of
// two with one name the later counts.
func (p *Pod) containerLimit(name string) *resource.Quantity {
	var limit *resource.Quantity
	note := func(c *Container) {
		if c.Name == name {
			limit = cmp.Or(c.Limit(), limit)
		}
	}
	for i := range p.Containers {
		note(&p.Containers[i])
	}
	for i := range p.InitContainers {
		if p.InitContainers[i].Sidecar {
			note(&p.InitContainers[i])
		}
	}
	return limit
}
