package policy

import "time"

// Facts are all that [Decide] goes by.
type Facts struct {
	// Paused says that cleave may neither delete nor evict.
	Paused bool
	// MayEvict says that evictions are switched on, and that none has just failed.
	MayEvict bool
	// DeletesOnlyToEvict says that reclaim is off, as in the correction of mode crio.
	DeletesOnlyToEvict bool

	Disk    Disk
	Kubelet Kubelet
	Pulls   Pulls
}

// Disk is the space or the inodes of one filesystem.
type Disk struct {
	Level Level
	// ShortFor is how long the threshold has been met.
	ShortFor time.Duration
	Garbage  Garbage
	// Evicting says that a pod is being evicted.
	Evicting bool
	// Releasing says that an eviction or a deletion is about to free enough.
	Releasing bool
	// Unmeasured says that the usage of some pod, or another fact for an eviction, is missing.
	Unmeasured bool
	// Victim is nil if no pod may be evicted. NoVictim then says why.
	Victim   *Victim
	NoVictim Reason
}

// Level says how near a disk is to its threshold.
type Level int

const (
	// Ample is far from the threshold.
	Ample Level = iota
	// Nearing will meet the threshold in moments.
	Nearing
	// Short has met the threshold, or the earlier one of an urgent victim.
	Short
)

// Garbage says how far deleting has come.
type Garbage int

const (
	// Untried is before the first deletion.
	Untried Garbage = iota
	// PartlyTried has left out the kinds that had nothing a moment ago.
	PartlyTried
	// Exhausted has deleted all that may go.
	Exhausted
	// MayBeEnough needs another look at the disk, or another try.
	MayBeEnough
	// Unknown could not find out what may be deleted.
	Unknown
	// EnoughForKubelet has found images that would end the shortage, and that only the kubelet may delete.
	EnoughForKubelet
)

// Victim is the pod that goes if deleting is not enough.
type Victim struct {
	// Urgent says that the kubelet's next pass is too late: the pod's data stays, the disk is seconds from full, or the
	// kubelet has no threshold for it.
	Urgent bool
	// NeedsPressure says that the kubelet has to see the shortage, so that the node reports DiskPressure.
	NeedsPressure bool
	// Deferred says that the kubelet's next pass is unlikely to cost another pod: the shortage may end before it, or the kubelet
	// picks this pod too, as far as its figures of layers are current.
	Deferred bool
}

func (v *Victim) isUrgent() bool { return v != nil && v.Urgent }

// Kubelet is the state of the kubelet's eviction passes.
type Kubelet struct {
	// CanWait says that its next pass can be made to wait, and Waiting that one waits now.
	CanWait, Waiting bool
	// ReportsAfterEviction says that it will report DiskPressure although a pod is evicted during this pass.
	ReportsAfterEviction bool
	// Misled says that its figures of pods are old, as in mode crio. A pass that is left to it may cost the wrong pod.
	Misled bool
}

// Pulls is the state of the running pulls.
type Pulls int

const (
	// PullsIgnored says that none runs, or that none matters for this disk.
	PullsIgnored Pulls = iota
	// PullsFit says that they explain the disk's growth, and fit into the space that was freed for them.
	PullsFit
	// PullsStopping says that they have made the disk short, and are being stopped.
	PullsStopping
)
