package engine

import (
	"cmp"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/api/resource"
)

// Ranked is one pod's place in the order of eviction, with the reasons.
type Ranked struct {
	UID string
	// Group numbers the places from 0. The kubelet treats pods of one group as equal and may take
	// them in any order (RANK-12); the engine takes them by UID.
	Group int
	// Measured says that there are figures for the pod, or that the option UnmeasuredIsZero takes
	// them for 0. Pods without figures are evicted first (RANK-8).
	Measured bool
	// Exceeds says that the pod uses more than it requests (RANK-9, RANK-15).
	Exceeds  bool
	Priority int32
	// Usage is what counts for the signal on this layout, in its unit.
	Usage resource.Quantity
	// Over is Usage minus the request; for inodes, too, the request is one of bytes (RANK-16).
	Over resource.Quantity
	// Critical pods are ranked but never evicted.
	Critical bool

	pod       *Pod
	processes uint64
}

// part is a part of a pod that uses space.
type part uint8

const (
	rootFS part = 1 << iota
	logs
	volumes
	images
)

// counted says which parts of a pod the kubelet counts on the filesystem of a signal (RANK-1, RANK-2,
// RANK-3). It never counts image layers (RANK-4).
func counted(s Signal, layout Layout) (parts part) {
	if layout == Odd || layout == Inert {
		layout = Single
	}
	if layout.Together(s, ContainerFSAvailable) {
		parts |= rootFS
	}
	if layout.Together(s, NodeFSAvailable) {
		parts |= logs | volumes
	}
	return parts
}

// ranked says whether pods are ranked for a signal at all (LAY-14).
func ranked(s Signal, layout Layout) bool { return layout != Inert && s.Valid() }

// rank orders pods for eviction because of a signal, the first victim first.
func (o Options) rank(s Signal, layout Layout, pods []Pod, stats podStats) []Ranked {
	order := compareUsage
	if s.Resource() == PIDs {
		order = compareProcesses
	}
	places := make([]Ranked, len(pods))
	sorted := make([]int, len(pods)) // places are large: sort indexes, then copy each place once
	for i := range pods {
		places[i], sorted[i] = o.placed(s, layout, &pods[i], stats[pods[i].UID]), i
	}
	slices.SortFunc(sorted, func(i, j int) int {
		a, b := &places[i], &places[j]
		if c := order(a, b); c != 0 {
			return c
		}
		return cmp.Or(strings.Compare(a.UID, b.UID), cmp.Compare(i, j))
	})
	out, group := make([]Ranked, len(pods)), 0
	for i, from := range sorted {
		if i > 0 && order(&out[i-1], &places[from]) != 0 {
			group++
		}
		out[i] = places[from]
		out[i].Group = group
	}
	return out
}

// placed collects what decides a pod's place.
func (o Options) placed(s Signal, layout Layout, pod *Pod, st *PodStats) Ranked {
	r := Ranked{UID: pod.UID, Priority: pod.priority(), Critical: pod.Critical(), pod: pod, Measured: st != nil}
	if st == nil {
		if !o.guards().UnmeasuredIsZero {
			return r
		}
		r.Measured, st = true, &PodStats{}
	}
	what := s.Resource()
	switch what {
	case Memory:
		r.Usage = *quantity(known(st.MemoryBytes))
	case PIDs:
		r.processes = uint64(known(st.ProcessCount))
		r.Usage = *quantity(known(st.ProcessCount))
		return r
	default:
		r.Usage = diskUsage(pod, st, o.counted(s, layout), what)
	}
	request := pod.request(what, o.guards().KeepRequests)
	r.Exceeds = r.Usage.Cmp(request) > 0
	if what == Inodes && !o.guards().InodesByInodes {
		request = pod.request(EphemeralStorage, o.guards().KeepRequests)
	}
	r.Over = r.Usage.DeepCopy()
	r.Over.Sub(request)
	return r
}

// diskUsage sums a pod's bytes or inodes in the given parts. Unknown parts count as 0 (RANK-7).
func diskUsage(pod *Pod, st *PodStats, parts part, what Resource) resource.Quantity {
	used := (*FSStats).usedBytes
	if what == Inodes {
		used = (*FSStats).inodesUsed
	}
	var sum resource.Quantity
	add := func(f *FSStats) {
		if v := used(f); v != 0 {
			sum.Add(*quantity(v))
		}
	}
	for i := range st.Containers {
		if parts&rootFS != 0 {
			add(st.Containers[i].RootFS)
		}
		if parts&logs != 0 {
			add(st.Containers[i].Logs)
		}
	}
	if parts&images != 0 {
		add(st.Images)
	}
	if parts&volumes == 0 {
		return sum
	}
	for _, v := range pod.Volumes {
		if !v.Kind.Local() {
			continue
		}
		for i := range st.Volumes {
			if st.Volumes[i].Name == v.Name { // the first of a name counts (RANK-5)
				add(&st.Volumes[i].FSStats)
				break
			}
		}
	}
	return sum
}

// compareUsage is the order for memory and disks: unmeasured first, then those above their request,
// then by priority, then by how far above (RANK-8 … RANK-11).
func compareUsage(a, b *Ranked) int {
	if c := first(!a.Measured, !b.Measured); c != 0 {
		return c
	}
	if c := first(a.Exceeds, b.Exceeds); c != 0 {
		return c
	}
	if c := cmp.Compare(a.Priority, b.Priority); c != 0 || !a.Measured {
		return c
	}
	return compare(&b.Over, &a.Over) // the output must not depend on which pods were compared
}

// compareProcesses is the order for process ids: by priority, then unmeasured first, then by count.
// The kubelet subtracts counts; from 2^63 on its differences wrap and its order depends on the
// initial order; the engine's does not.
func compareProcesses(a, b *Ranked) int {
	return cmp.Or(cmp.Compare(a.Priority, b.Priority), first(!a.Measured, !b.Measured), cmp.Compare(b.processes, a.processes))
}

// first puts true before false.
func first(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	default:
		return 1
	}
}
