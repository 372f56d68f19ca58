package engine

import (
	"cmp"
	"slices"
)

// Options are improvements on the kubelet. With all of them off the decisions are the kubelet's. The GAP named at
// each is the kubelet's fault that it fixes. HoldFire and OnlyWhoHelps together are cleave's policy, and imply
// those that only guard against faults: MostUrgentFirst to JudgeOwnFilesystem, and NoInodesNoThreshold to
// FollowLayout.
type Options struct {
	// DisksOnly leaves memory and process ids to the kubelet: their thresholds are watched but
	// never handled, and so never keep disks waiting.
	DisksOnly bool
	// MostUrgentFirst handles, of several due thresholds, hard ones before soft ones and then the
	// one with the least share left (GAP-15, GAP-14). If no pod can be evicted for that one, the
	// next on another filesystem follows: a disk that no eviction can help keeps no other waiting.
	MostUrgentFirst bool
	// InodesByInodes ranks by inodes alone, without subtracting a request of bytes (GAP-3).
	InodesByInodes bool
	// UnmeasuredIsZero ranks pods without figures as if they used nothing, not before all others
	// (GAP-18).
	UnmeasuredIsZero bool
	// KeepRequests keeps containers' requests of ephemeral storage in pods with resources at pod
	// level, which can't express them (GAP-19).
	KeepRequests bool
	// JudgeOwnFilesystem lets the victim live if reclaim has resolved what is due on the filesystem
	// under pressure, even if another one is short or a grace period still runs (GAP-16). Without
	// figures for it the victim also lives, until the next pass.
	JudgeOwnFilesystem bool
	// WholeContainerLimit counts the writable layer against a container's limit in every layout
	// (GAP-29). Only the simulator has it, and then lets cleave evict for limits; `cleave serve` leaves
	// them to the kubelet.
	WholeContainerLimit bool
	// NoInodesNoThreshold treats a filesystem with a total of 0 inodes as one without an inode
	// limit (GAP-43).
	NoInodesNoThreshold bool
	// DoubtImpossible treats impossible figures, such as more available than the capacity, as not
	// observed: nothing is deleted because of them. A pod's figure of more than 8 times all of the
	// node's filesystems together counts as unknown. Figures older than earlier ones don't count as
	// new, even if they arrive later.
	DoubtImpossible bool
	// ContainerFSAtOnce looks at the thresholds of containerfs in the first pass already (GAP-44).
	ContainerFSAtOnce bool
	// FollowLayout detects the layout in each pass, and does nothing in a pass in which that fails
	// (GAP-6).
	FollowLayout bool
	// ThirdDisk distinguishes a containerfs on a disk of its own from nodefs: each signal reclaims
	// and ranks by what is on its own filesystem (GAP-5).
	ThirdDisk bool
	// OldLogs removes, when nodefs is short, logs of deleted pods and rotated logs before any pod
	// is evicted; with images apart the kubelet removes nothing there (GAP-1).
	OldLogs bool
	// CountImages ranks a pod also by the images that its eviction leaves unused, where images are
	// on the filesystem under pressure (GAP-2). In the kubelet's split every pod's usage of imagefs
	// is 0. Only the simulator has it: `cleave serve` does not measure images by pod.
	CountImages bool
	// HoldFire lets pods live while most of the growth on the filesystem under pressure is
	// unattributed: a daemon, deleted files that are still open (GAP-9). See Config.HoldShare and
	// Config.HoldFloor. Together with OnlyWhoHelps, only a pod that has caused the shortage is evicted.
	HoldFire bool
	// BreakStorms limits how often pods of one owner, and pods in all, are evicted: evicting what a
	// controller recreates frees nothing for long. See Config.OwnerPerHour, Config.PerHour and
	// Config.BackOff.
	BreakStorms bool
	// AwaitFreed counts space that was freed and is not available yet as available, for
	// Config.FreedWait at most (GAP-17, GAP-32).
	AwaitFreed bool
	// StopAtTarget limits how much reclaim frees, instead of freeing as much as possible (GAP-24).
	StopAtTarget bool
	// Forecast begins a hard threshold's reclaim when it will be met within Config.Horizon
	// (GAP-28). With cleave's policy a disk without one gets a line, and a pod is evicted before the line if its
	// data stays, or if the disk is about to be full.
	Forecast bool
	// OnlyWhoHelps spares pods that have nothing on the filesystem under pressure, or whose usage
	// there is unknown: evicting them would free nothing (GAP-18).
	OnlyWhoHelps bool
	// Batch evicts as many pods in one pass as it takes to make up the shortage, instead of one
	// (GAP-31). The cleave profile has it off: evictions can't be undone when the first pod would
	// have been enough.
	Batch bool
}

// Cleave are the options of the cleave profile: all of them but Batch, WholeContainerLimit and
// CountImages.
func Cleave() Options {
	return Options{
		DisksOnly: true, MostUrgentFirst: true, InodesByInodes: true, UnmeasuredIsZero: true, KeepRequests: true, JudgeOwnFilesystem: true,
		NoInodesNoThreshold: true, DoubtImpossible: true, ContainerFSAtOnce: true, FollowLayout: true, ThirdDisk: true,
		OldLogs: true, HoldFire: true, BreakStorms: true, AwaitFreed: true, StopAtTarget: true, Forecast: true,
		OnlyWhoHelps: true,
	}
}

// onlyCauses says that only a pod that has caused a shortage is evicted for it.
func (o Options) onlyCauses() bool { return o.HoldFire && o.OnlyWhoHelps }

// evictsForMinReclaim says that a shortage lasts until its minimum reclaim is available, too. cleave's policy
// deletes that much, but evicts only below the line: the kubelet wants more only of a threshold that it has seen met.
func (o Options) evictsForMinReclaim() bool { return !o.onlyCauses() }

// guards returns the options with those that only guard against faults. They are plain behaviour wherever
// onlyCauses holds, and can be chosen one by one only to try them on the kubelet's policy.
func (o Options) guards() Options {
	if o.onlyCauses() {
		o.MostUrgentFirst, o.InodesByInodes, o.UnmeasuredIsZero, o.KeepRequests, o.JudgeOwnFilesystem = true, true, true, true, true
		o.NoInodesNoThreshold, o.DoubtImpossible, o.ContainerFSAtOnce, o.FollowLayout = true, true, true, true
	}
	return o
}

// believed drops observations that the options reject.
func (o Options) believed(seen Observations) Observations {
	for signal, v := range seen {
		inodes := signal.Resource() == Inodes
		if o.guards().NoInodesNoThreshold && inodes && v.Capacity == 0 ||
			o.guards().DoubtImpossible && (v.Available < 0 || v.Available > v.Capacity || v.Capacity == 0 && !inodes) {
			delete(seen, signal)
		}
	}
	return seen
}

// doubtful is the factor by which a pod's figure has to exceed the node's filesystems together to
// be taken for wrong. Compression, holes and shared blocks make true figures larger than the disk,
// but not by so much.
const doubtful = 8

// credible are the pods' figures without impossible ones, which count as unknown. The Summary stays
// as it is.
func (o Options) credible(s *Summary) podStats {
	stats := s.podStats()
	if !o.guards().DoubtImpossible {
		return stats
	}
	var bytes, inodes float64 // no overflow
	for _, f := range []*FSStats{s.NodeFS, s.ImageFS, s.ContainerFS} {
		if f != nil && f.CapacityBytes != nil {
			bytes += doubtful * float64(*f.CapacityBytes)
		}
		if f != nil && f.Inodes != nil {
			inodes += doubtful * float64(*f.Inodes)
		}
	}
	wrong := func(f *FSStats) bool {
		above := func(v *uint64, most float64) bool { return v != nil && most > 0 && float64(*v) > most }
		return f != nil && (above(f.UsedBytes, bytes) || above(f.InodesUsed, inodes))
	}
	for uid, st := range stats {
		bad := wrong(st.EphemeralStorage) || wrong(st.Images)
		for i := range st.Containers {
			bad = bad || wrong(st.Containers[i].RootFS) || wrong(st.Containers[i].Logs)
		}
		for i := range st.Volumes {
			bad = bad || wrong(&st.Volumes[i].FSStats)
		}
		if !bad {
			continue
		}
		believed := func(f *FSStats) *FSStats {
			if wrong(f) {
				return nil
			}
			return f
		}
		pod := *st
		pod.EphemeralStorage, pod.Images = believed(st.EphemeralStorage), believed(st.Images)
		pod.Containers = slices.Clone(st.Containers)
		for i := range pod.Containers {
			c := &pod.Containers[i]
			c.RootFS, c.Logs = believed(c.RootFS), believed(c.Logs)
		}
		pod.Volumes = slices.DeleteFunc(slices.Clone(st.Volumes), func(v VolumeStats) bool { return wrong(&v.FSStats) })
		stats[uid] = &pod
	}
	return stats
}

// layout is the layout that the options make of d.
func (o Options) layout(d Detected) Layout {
	if o.ThirdDisk {
		return d.WithThirdDisk()
	}
	return d.Layout()
}

// Deletes lists what is reclaimed for a signal, in order. It goes by what lies on the signal's disk, not by
// the signal's name: dead containers have logs, too, and images may have bytes outside of imagefs.
func (o Options) Deletes(s Signal, d Detected) []Reclaim {
	layout := o.layout(d)
	if layout == Inert {
		return nil
	}
	list, onNode := ReclaimFor(s, layout), layout.Together(s, NodeFSAvailable)
	hasImages := d.ImageDataOnNode && onNode || d.ImageDataOnContainer && layout.Together(s, ContainerFSAvailable)
	if o.onlyCauses() && hasImages {
		list = append(list, UnusedImages)
	}
	if o.OldLogs && onNode {
		list = append(list, DeadContainers, OldLogs)
	}
	if o.onlyCauses() || o.OldLogs {
		return InOrder(list...)
	}
	return list // the kubelet's own order
}

// counted says which parts of a pod are on the filesystem of a signal.
func (o Options) counted(s Signal, layout Layout) part {
	parts := counted(s, layout)
	if o.CountImages && layout.Together(s, ImageFSAvailable) {
		parts |= images
	}
	return parts
}

// choices are the due thresholds that may be handled: any of memory if there is one, else any
// (SYN-20); under the options only the most urgent.
func (o Options) choices(due []Threshold, seen Observations) []Threshold {
	if o.DisksOnly {
		due = slices.DeleteFunc(slices.Clone(due), func(t Threshold) bool { return t.Signal.Condition() != DiskPressure })
	}
	var memory []Threshold
	for _, t := range due {
		if t.Signal.Resource() == Memory {
			memory = append(memory, t)
		}
	}
	if len(memory) > 0 {
		due = memory
	}
	if !o.guards().MostUrgentFirst || len(due) == 0 {
		return due
	}
	return byUrgency(due, seen)[:1]
}

// byUrgency orders thresholds: hard ones first, then by the share left, least first.
func byUrgency(due []Threshold, seen Observations) []Threshold {
	left := func(t Threshold) float64 {
		want := t.Value.Of(seen[t.Signal].Capacity)
		return float64(seen[t.Signal].Available) / want.AsApproximateFloat64()
	}
	return slices.SortedFunc(slices.Values(due), func(a, b Threshold) int {
		return cmp.Or(first(a.Hard(), b.Hard()), cmp.Compare(left(a), left(b)), compareThresholds(a, b))
	})
}

// Together says whether two signals are about the same filesystem, or both about none.
func (l Layout) Together(a, b Signal) bool { return a.disk(l) == b.disk(l) }

// disk names the filesystem of a signal, the same name for the same one; empty for memory and
// process ids.
func (s Signal) disk(layout Layout) string {
	const node, image, container = "nodefs", "imagefs", "containerfs"
	switch s {
	case NodeFSAvailable, NodeFSInodesFree:
		return node
	case ImageFSAvailable, ImageFSInodesFree:
		if layout == Single || layout == ContainersAlone {
			return node
		}
		return image
	case ContainerFSAvailable, ContainerFSInodesFree:
		switch layout {
		case Single, Split:
			return node
		case Dedicated:
			return image
		default:
			return container
		}
	default:
		return ""
	}
}
