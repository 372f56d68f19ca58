package explain

import (
	"slices"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
)

// resolution says why a pass has evicted no pod after its reclaim, for the timeline and for an explanation.
type resolution struct{ event, sentence string }

var (
	byDeleting = resolution{"no pod had to be evicted", "Reclaim was enough, so no pod was evicted."}
	byAwaiting = resolution{"counting freed space that has not come back yet; the disk is still short", "The disk is still short, but enough freed space is yet to come back."}
	byOthers   = resolution{"the shortage has ended, so this pass evicts no pod", "The shortage had ended by the second look, so this pass evicted no pod."}
)

// resolutionOf is for a record whose verdict is Resolved. It credits the reclaim only if that has deleted something, and
// no pod has just ended.
func resolutionOf(r record.Record) resolution {
	hasDeleted := slices.ContainsFunc(r.Steps, func(s record.Step) bool { return s.Deleted() > 0 })
	switch {
	case staysShort(r):
		return byAwaiting
	case hasDeleted && !podHasJustEnded(r):
		return byDeleting
	default:
		return byOthers
	}
}

// staysShort reports whether the pass's threshold is still met after its reclaim.
func staysShort(r record.Record) bool {
	if r.After == nil {
		return false
	}
	t := r.Decision.Threshold
	o, ok := r.After.Observe()[t.Signal]
	return ok && t.Met(o)
}

// podHasJustEnded reports whether a pod's space may have come back during the pass, whether cleave or the kubelet has evicted it.
func podHasJustEnded(r record.Record) bool {
	isLeaving := func(gone engine.Departure) bool { return r.Leaving(gone.UID) }
	isOfPod := func(f engine.Freed) bool { return f.Of != "" }
	return slices.ContainsFunc(r.State.Gone, isLeaving) || slices.ContainsFunc(r.Verdict.Freed, isOfPod)
}
