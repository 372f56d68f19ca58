// Package policy decides what cleave does about a disk. [Decide] is the only place that does: the controller's loop and the
// kubelet's wait both give it their facts, and carry out its verdict. docs/policy.md has the same rules in words.
//
// It is pure, and imports nothing of cleave. Package engine finds the cause and picks the victim, which is a fact here.
package policy

import "time"

// PassWithin is how soon a kubelet that is not delayed has seen a shortage: its period, and the time for a pass.
const PassWithin = 15 * time.Second

// Action is what is done about a disk.
type Action string

// The actions. A pass of the kubelet that finds the disk short waits during Delete, Wait and Evict.
const (
	Nothing        Action = "nothing"
	Delete         Action = "delete"
	Wait           Action = "wait"
	Evict          Action = "evict"
	LeaveToKubelet Action = "leave to the kubelet"
)

// Verdict is an action and its reason.
type Verdict struct {
	Action Action
	Reason Reason
}

// Decide returns the next action for a disk. Garbage goes first and early. A pod goes last, and only if no fact is missing.
func Decide(f Facts) Verdict {
	if f.Paused {
		return Verdict{LeaveToKubelet, Paused}
	}
	if f.Disk.Level == Ample {
		return Verdict{Nothing, EnoughSpace}
	}
	if f.Disk.Level == Nearing {
		return nearThreshold(f)
	}
	next := afterDeleting(f)
	if deletesBefore(next, f) {
		return Verdict{Delete, BelowThreshold}
	}
	return next
}

// nearThreshold decides about a disk that is about to run short. No pod is evicted on a forecast.
func nearThreshold(f Facts) Verdict {
	if f.DeletesOnlyToEvict || f.Disk.Garbage != Untried {
		return Verdict{Nothing, Forecast}
	}
	if f.Pulls == PullsFit {
		return Verdict{Nothing, PullsHaveSpace}
	}
	return Verdict{Delete, Forecast}
}

// deletesBefore reports whether garbage has to be deleted before the verdict next is carried out.
func deletesBefore(next Verdict, f Facts) bool {
	switch f.Disk.Garbage {
	case Untried:
		return next.Action == Evict || !f.DeletesOnlyToEvict
	case PartlyTried:
		return next.Action == Evict
	default:
		return false
	}
}

// afterDeleting decides about a short disk for which nothing more is deleted now.
func afterDeleting(f Facts) Verdict {
	disk := f.Disk

	// Space is on its way.
	switch {
	case f.Pulls == PullsStopping && !disk.Victim.isUrgent():
		return Verdict{Wait, StoppingPulls}
	case disk.Releasing:
		return Verdict{Wait, Releasing}
	case disk.Garbage == MayBeEnough:
		return Verdict{Wait, Deleted}
	}

	// cleave can do no better than the kubelet.
	switch {
	case disk.Garbage == Unknown:
		return Verdict{LeaveToKubelet, GarbageUnknown}
	case disk.Garbage == EnoughForKubelet:
		return Verdict{LeaveToKubelet, KubeletDeletes}
	case disk.Unmeasured:
		return Verdict{LeaveToKubelet, Unmeasured}
	case !f.MayEvict:
		return Verdict{LeaveToKubelet, MayNotEvict}
	}

	if disk.NoVictim == Measuring {
		return Verdict{Wait, Measuring}
	}
	if disk.Victim == nil {
		return Verdict{LeaveToKubelet, disk.NoVictim}
	}
	if disk.Evicting {
		return Verdict{LeaveToKubelet, SlowEviction}
	}
	return timeEviction(disk, f.Kubelet)
}

// timeEviction decides when the victim goes. A shortage that ends between two passes of the kubelet costs no pod on
// a plain node, so an eviction waits for a pass.
func timeEviction(disk Disk, kubelet Kubelet) Verdict {
	victim := disk.Victim
	if victim.Urgent {
		return Verdict{Evict, Urgent}
	}
	if kubelet.Misled {
		return inPass(kubelet)
	}
	if !kubelet.CanWait {
		return withoutPass(disk)
	}
	evictionHidesShortage := kubelet.Waiting && !kubelet.ReportsAfterEviction
	if victim.NeedsPressure && evictionHidesShortage {
		return Verdict{LeaveToKubelet, PressureNeeded}
	}
	return inPass(kubelet)
}

// withoutPass decides where no pass can wait. Only time then shows that the kubelet has seen the shortage.
func withoutPass(disk Disk) Verdict {
	seenByKubelet := disk.ShortFor >= PassWithin
	switch {
	case disk.Victim.NeedsPressure && !seenByKubelet:
		return Verdict{Wait, PressureNeeded}
	case disk.Victim.Deferred && !seenByKubelet:
		return Verdict{Wait, NextPass}
	default:
		return Verdict{Evict, NoPassWaits}
	}
}

func inPass(kubelet Kubelet) Verdict {
	if kubelet.Waiting {
		return Verdict{Evict, PassWaits}
	}
	return Verdict{Wait, NextPass}
}
