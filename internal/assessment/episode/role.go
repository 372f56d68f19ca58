package episode

import (
	"strings"

	"github.com/cleave-cri/cleave/internal/assessment/history"
)

// Role is the part that a pod had in its own eviction.
type Role string

// The roles.
const (
	Cause     Role = "cause"
	Bystander Role = "bystander"
	// Suspect says that the records point to the pod, but have no figure of its growth.
	Suspect Role = "suspect"
	// Undecided says that the records allow both.
	Undecided Role = "undecided"
)

// Ground is the record on which a role rests.
type Ground int

// The grounds.
const (
	// NoRecord says that nothing decides the role.
	NoRecord Ground = iota
	// OwnSpec says that the pod exceeded its own limit, or that its request did not fit.
	OwnSpec
	// Chosen says that cleave has evicted the pod.
	Chosen
	// NeverRan says that the pod was rejected before it could write.
	NeverRan
	// Grew says that cleave's history has the shortage, and who grew before it.
	Grew
	// StayedShort says that a later message shows the disk still short without the pod's files.
	StayedShort
	// Recurred says that each shortage has come and gone with a pod of one workload.
	Recurred
)

// Finding is a role with its ground.
type Finding struct {
	Role   Role
	Ground Ground
	// Growth is set for [Grew].
	Growth Growth
	// Next is the eviction whose message shows [StayedShort].
	Next Eviction
	// Times counts the shortages of [Recurred].
	Times int
	// MayBeImage says that the pod may have pulled an image while the disk went below the threshold.
	MayBeImage bool
}

// LargerCause is in cleave's message if something else has taken more room than the evicted pod.
const LargerCause = "a larger cause"

// inquiry has the facts about one eviction for a shortage of space or inodes.
type inquiry struct {
	Eviction
	facts   Facts
	episode Episode
	// spec is nil if it is lost. Unless ownSpec, it is that of another pod of the same controller.
	spec    *Pod
	ownSpec bool
}

func (f Facts) inquire(p Episode, e Eviction) inquiry {
	spec, own := f.Spec(e)
	return inquiry{Eviction: e, facts: f, episode: p, spec: spec, ownSpec: own}
}

// Judge finds the role of an evicted pod, from what was recorded at the time. docs/evictions.md describes the roles.
//
// A size alone decides nothing, since old data looks like new data. Nor does the end of a shortage: a disk that is just
// below the threshold is above it again after almost any eviction.
func (f Facts) Judge(p Episode, e Eviction) Finding {
	q := f.inquire(p, e)
	switch {
	case e.Rule.OfLimit(), e.Rule == Requests:
		return Finding{Role: Cause, Ground: OwnSpec}
	case !e.Rule.OfDisk():
		return Finding{Role: Undecided}
	case e.Rejected && q.ownSpec && !q.spec.Started: // a kubelet that restarts also rejects pods that were running
		return Finding{Role: Bystander, Ground: NeverRan}
	case e.Rejected:
		return Finding{Role: Undecided}
	case e.By == history.ByCleave && strings.Contains(e.Message, LargerCause):
		return Finding{Role: Undecided, Ground: Chosen}
	case e.By == history.ByCleave:
		return Finding{Role: Cause, Ground: Chosen}
	}
	if growth, ok := q.growth(); ok {
		mayBeImage := growth.Last.IsLedBy(Images) && q.mayStandFor(Images, growth.Last.From)
		return Finding{Role: growth.role(e.Pod), Ground: Grew, Growth: growth, MayBeImage: mayBeImage}
	}
	if next, ok := q.stayedShortUntil(); ok {
		return Finding{Role: Bystander, Ground: StayedShort, Next: next}
	}
	mayBeImage := q.ownSpec && q.mayHavePulledSince(q.onset())
	if times := q.recurrences(); times > 0 {
		return Finding{Role: Suspect, Ground: Recurred, Times: times, MayBeImage: mayBeImage}
	}
	return Finding{Role: Undecided, MayBeImage: mayBeImage}
}

func (q inquiry) inodes() bool { return q.Rule == NodeInodes }

// mayHaveLastingData reports whether the pod may have written to a volume that its eviction does not free. A claim may be a
// directory on the node's own disk.
func (q inquiry) mayHaveLastingData() bool {
	return q.spec == nil || len(q.spec.VolumesOf(HostPath, Claim)) > 0
}
