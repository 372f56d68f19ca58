package policy

import "time"

// Controller is the kind of a pod's controller, as far as it matters for the pod's replacement.
type Controller int

const (
	// OtherController may count an eviction as a failure, or not replace the pod at all.
	OtherController Controller = iota
	// ReplicaSet replaces a pod at once.
	ReplicaSet
	// StatefulSet replaces a pod when that is gone.
	StatefulSet
	// Job counts a failure, and replaces the pod after 10 s or more.
	Job
)

// ReplacedWithin is for how long the node reports DiskPressure after an eviction, so that the replacement is
// scheduled elsewhere.
func (c Controller) ReplacedWithin() time.Duration {
	switch c {
	case ReplicaSet:
		return 2 * time.Second
	case StatefulSet:
		return 8 * time.Second
	default:
		return 20 * time.Second
	}
}

// RefusedPod is a pending pod whose pull was stopped, and that may run on another node.
type RefusedPod struct {
	Controller Controller
	// TooLarge says that its image would not fit even without the other pulls, and was found not to at a retry.
	TooLarge bool
	// SinceMove is the time since a pod of its controller was last moved from this node; negative if none was.
	SinceMove time.Duration
	// WasHere says that it was on the node then, and so is no replacement.
	WasHere bool
}

// Move says whether the pod is evicted so that it can run elsewhere, and for how long the node then reports DiskPressure.
//
// A node can't know whether the image fits on another. So moves are rare and the pressure is brief: a pod whose image
// fits nowhere waits most of the time, and the nodes stay open to others.
func Move(pod RefusedPod) (pressure time.Duration, ok bool) {
	pressure = pod.Controller.ReplacedWithin()
	pause := time.Minute
	switch pod.Controller {
	case OtherController:
		return 0, false
	case Job:
		if !pod.TooLarge {
			return 0, false
		}
		// Each move costs an attempt, so moves are no more frequent than the kubelet's evictions by default. The
		// pressure outlasts a back-off of 40 s.
		pressure = time.Minute
		pause = 5 * time.Minute
	case ReplicaSet, StatefulSet:
	}
	movedRecently := pod.SinceMove >= 0 && pod.SinceMove < pause
	if movedRecently && !pod.WasHere {
		return 0, false
	}
	return pressure, true
}
