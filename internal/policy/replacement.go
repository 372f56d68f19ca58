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
		return 4 * time.Second
	case StatefulSet:
		return 10 * time.Second
	default:
		return 20 * time.Second
	}
}

// HeldBeforeMove is after how long a held pod that is not pinned goes back to the scheduler. Another node may have
// room by then, and the scheduler does not move a pod that has a node.
const HeldBeforeMove = time.Minute

// MovesCountFor is how long a move counts towards the limit of its image.
const MovesCountFor = 5 * time.Minute

// SameMoveWithin is how long the other pods that wait for an image may take to follow the first: one retry each.
const SameMoveWithin = 30 * time.Second

// mostMoves lets a pod go back and forth between several nodes without room, until all of them report pressure at the same
// moment and the scheduler turns to another.
const mostMoves = 5

// RefusedPod is a pending pod whose pull was stopped, and that may run on another node.
type RefusedPod struct {
	Controller Controller
	// HasClaim says that it has a persistent volume, which may tie it to this node.
	HasClaim bool
	// TooLarge says that its image would not fit even without the other pulls, and was found not to at a retry.
	TooLarge bool
	// Moves counts the moves from this node for the same image within [MovesCountFor].
	Moves int
	// WasHere says that the pod was on the node at the last of them, within [SameMoveWithin]. It goes with that move, and does not count.
	WasHere bool
}

// Move says whether the pod is evicted so that it can run elsewhere, and for how long the node then reports DiskPressure.
//
// A node can't know whether the image fits on another. So moves are few and the pressure is brief: a pod whose image
// fits nowhere waits most of the time, and the nodes stay open to others.
func Move(pod RefusedPod) (pressure time.Duration, ok bool) {
	limit := mostMoves
	pressure = pod.Controller.ReplacedWithin()
	switch pod.Controller {
	case OtherController:
		return 0, false
	case Job:
		if !pod.TooLarge {
			return 0, false
		}
		// Each move costs an attempt, so moves are no more frequent than the kubelet's evictions by default. The
		// pressure outlasts a back-off of 40 s.
		limit = 1
		pressure = time.Minute
	case ReplicaSet, StatefulSet:
		if pod.HasClaim {
			limit = 1
		}
	}
	if pod.Moves >= limit && !pod.WasHere {
		return 0, false
	}
	return pressure, true
}
