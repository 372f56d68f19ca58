package engine

import "slices"

// Reclaim is a way to free space without ending a pod.
type Reclaim string

const (
	// DeadContainers removes containers that are no longer needed, also those of terminated pods
	// (CGC-5).
	DeadContainers Reclaim = "dead containers"
	// UnusedImages removes every image that is neither in use, pinned nor young (IGC-20).
	UnusedImages Reclaim = "unused images"
	// OldLogs removes log directories of deleted pods and rotated logs, oldest first, as far as
	// needed; the kubelet never does (GAP-1).
	OldLogs Reclaim = "old logs"
	// HostFiles removes files of the host that the operator has allowed, oldest first, as far as
	// needed (GAP-49). No Decision lists it: the controller adds it.
	HostFiles Reclaim = "host files"
	// Orphans removes broken pulls, and what else is proved to have no owner (GAP-46). The controller adds it, too.
	Orphans Reclaim = "orphans"
	// RemainingImages is UnusedImages with those that cleave spares at first: the images that the operator wants to
	// keep, and those that can't be pulled again. The controller adds it, and its step is recorded as UnusedImages.
	RemainingImages Reclaim = "remaining images"
	// OldMessages removes termination messages that no container has mounted (GAP-45), at any time.
	OldMessages Reclaim = "termination messages"
)

// ReclaimFor lists what the kubelet reclaims for a signal before it evicts a pod, in order. Bytes
// and inodes have the same lists: what is on the signal's filesystem (REC-1, REC-2, REC-3).
func ReclaimFor(s Signal, layout Layout) []Reclaim {
	switch layout {
	case Single, Dedicated, Split, Separate, ContainersAlone:
	case Odd:
		layout = Single
	default:
		return nil
	}
	var list []Reclaim
	if layout.Together(s, ContainerFSAvailable) {
		list = append(list, DeadContainers)
	}
	if layout.Together(s, ImageFSAvailable) {
		list = append(list, UnusedImages)
	}
	return list
}

// Resolved says whether a decision's reclaim was enough, so that no pod has to be evicted. after
// was measured after the reclaim; nil if that failed. The kubelet is strict: no configured
// threshold, of any signal and whatever its grace, may be below its value plus minimum reclaim
// (REC-6). still lists those that are.
func (c Config) Resolved(s State, d Decision, after *Summary) (ok bool, still []Threshold) {
	if len(d.Reclaim) == 0 || s.Layout == nil { // REC-8
		return false, slices.Clone(d.Due)
	}
	if c.Options.guards().JudgeOwnFilesystem {
		layout := c.Options.layout(*s.Layout)
		elsewhere := func(t Threshold) bool { return !layout.Together(t.Signal, d.Threshold.Signal) }
		if after != nil {
			due := slices.DeleteFunc(slices.Clone(d.Due), elsewhere)
			seen := c.Options.believed(after.Observe())
			still = met(due, seen, c.Options.evictsForMinReclaim())
			if len(still) > 0 && c.awaited(s, d.Threshold, seen, s.lastFreed()) > 0 {
				still = nil
			}
		}
		return len(still) == 0, still
	}
	if after == nil { // REC-5
		return false, slices.Clone(d.Due)
	}
	still = met(c.all(*s.Layout), c.Options.believed(after.Observe()), true)
	return len(still) == 0, still
}
