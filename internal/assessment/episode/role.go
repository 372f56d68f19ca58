package episode

import (
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/internal/assessment/history"
)

// Role is the part that a pod had in its own eviction.
type Role string

// The roles.
const (
	Cause     Role = "cause"
	Bystander Role = "bystander"
	// Suspect says that it was the cause unless something has happened that leaves no trace, or is not visible.
	Suspect Role = "suspect"
	// Undecided says that the facts allow both.
	Undecided Role = "undecided"
)

// Ground is the fact that decides a role, or the one that is missing.
type Ground int

// The grounds. Those about an amount have it in [Finding.Amount].
const (
	// NoFigures: nothing says how much the pod had.
	NoFigures Ground = iota
	// OwnSpec: it exceeded its own limit, or its request did not fit.
	OwnSpec
	// Chosen: cleave evicted it for its growth.
	Chosen
	// NeverRan: it was rejected before it could write.
	NeverRan
	// Grew: the history has its growth, and that of the other owner.
	Grew
	// Held: the kubelet recorded what it had.
	Held
	// Freed: the shortage ended with its eviction or right after it, and so much more is available now. Anything else that was
	// deleted since looks the same, so this makes no more than a suspect.
	Freed
	// FreedLittle: the shortage went on after its eviction.
	FreedLittle
	// Uncounted: it could write to a volume that neither the kubelet counts nor an eviction frees.
	Uncounted
	// StillThere: such a volume has so much now.
	StillThere
)

// Finding is a role with its ground.
type Finding struct {
	Role   Role
	Ground Ground
	// Amount is the pod's, in bytes or inodes.
	Amount int64
	// Other is the owner with which it was compared, if one is known.
	Other Owner
	// Ended are the pods that have ended since, and may have freed the Amount.
	Ended []string
	// Images is the most that images had, if that alone keeps the pod from being the cause.
	Images int64
	// Lasting says that the Amount is mostly in volumes that outlast the pod.
	Lasting bool
}

// Owner is a pod or another user of a disk, with an amount.
type Owner struct {
	Name   string
	Amount int64
	// Now says that this is its present usage.
	Now bool
}

// Amounts are compared with the kubelet's threshold, since a message has no other measure of the disk. By default that is
// 10 or 15 % of its space, and 5 % of its inodes.
const (
	// A pod with less than a smallPart of the threshold, or of another owner's amount, did not matter.
	smallPart = 4
	// One with largeTimes the threshold did, unless another owner had more.
	largeTimes = 2
	// comparableFor is for how long after an eviction the present state of a disk still says something about it.
	comparableFor = time.Hour
	// An eviction that follows another within rightAfter is for the same data. Later a new pod may have filled the disk again.
	rightAfter = 20 * time.Second
)

// inquiry has the facts about one eviction for a shortage of space or inodes.
type inquiry struct {
	Eviction
	facts   Facts
	episode Episode
	node    Node
	// spec is nil if it is lost.
	spec   *Pod
	inodes bool
	// later are the evictions for the same resource on its node that followed within comparableFor.
	later []Eviction
	// now is its disk at present; nil if that is unknown, or no longer comparable.
	now *history.Sample
}

// Judge finds the role of an evicted pod. That the shortage ended with its eviction does not make it the cause: a disk that
// is just below the threshold is above it again after almost any eviction. So each blame rests on an amount that was
// recorded, and on knowing the rest of the disk.
func (f Facts) Judge(p Episode, e Eviction) Finding {
	spec, own := f.Spec(e)
	switch {
	case e.Rule.OfLimit(), e.Rule == Requests:
		return Finding{Role: Cause, Ground: OwnSpec}
	case !e.Rule.OfDisk():
		return Finding{Role: Undecided}
	case e.Rejected && own && !spec.Started: // a kubelet that restarts also rejects pods that were running
		return Finding{Role: Bystander, Ground: NeverRan}
	case e.Rejected:
		return Finding{Role: Undecided}
	case e.By == history.ByCleave && strings.Contains(e.Message, LargerCause):
		return Finding{Role: Undecided, Ground: Chosen}
	case e.By == history.ByCleave:
		return Finding{Role: Cause, Ground: Chosen}
	}
	q := inquiry{Eviction: e, facts: f, episode: p, node: f.Node(e.Node), spec: spec, inodes: e.Rule == NodeInodes}
	q.later = slices.DeleteFunc(f.Merged(), func(o Eviction) bool {
		return o.Node != e.Node || o.Rule != e.Rule || !o.At.After(e.At) || o.At.Sub(e.At) > comparableFor
	})
	if disk := q.ofDisk(q.node.Now); len(disk) > 0 && disk[0].At.Sub(e.At) <= comparableFor {
		q.now = &disk[0]
	}
	if found, ok := q.byGrowth(); ok {
		found.Lasting = found.Role == Cause && q.kept() > found.Amount/2
		return found
	}
	found := q.byAmount()
	if kept := q.kept(); kept > found.Amount && kept >= largeTimes*q.threshold() && q.threshold() > 0 {
		return Finding{Role: Suspect, Ground: StillThere, Amount: kept, Lasting: true}
	}
	if found.Role == Bystander && q.uncounted(found) {
		found.Role, found.Ground = Undecided, Uncounted
	}
	return found
}

// LargerCause is in cleave's message if something else has taken more room than the evicted pod.
const LargerCause = "a larger cause"

// byAmount judges by what the pod had, as it was recorded or else as its eviction has freed it.
func (q inquiry) byAmount() Finding {
	held := Finding{Ground: Held, Amount: q.Used(), Other: q.largestOther()}
	if held.Role = q.weigh(held); held.Role == Suspect && q.unrivalled(held) {
		// Nothing says when images were pulled.
		if pulled := q.presentUsage(images) + q.imagesDeleted(); pulled < held.Amount/2 {
			held.Role = Cause
		} else {
			held.Images = pulled
		}
	}
	if held.Role == Cause || held.Role == Suspect || q.allRecorded() {
		return held
	}
	if freed, ok := q.freed(); ok {
		found := Finding{Ground: Freed, Amount: max(freed, held.Amount), Other: held.Other}
		if found.Role = q.weigh(found); found.Role != Bystander {
			found.Ended = append(q.endedSince(), q.rivals()...)
		}
		if found.Role == Suspect && (len(found.Ended) > 0 || !q.freedItsOwn()) {
			found.Role = Undecided
		}
		return found
	}
	if q.wentOn() && (held.Amount == 0 || held.Role == Bystander) {
		return Finding{Role: Bystander, Ground: FreedLittle, Other: held.Other}
	}
	return Finding{Role: Undecided, Other: held.Other}
}

// unrivalled says that no other pod or service can have had half as much as the pod: that would be on the disk, or have come free.
func (q inquiry) unrivalled(f Finding) bool {
	return q.now != nil && len(q.now.Owners) > 0 && f.Other.Amount < f.Amount/2 && q.availableSince()-f.Amount < f.Amount/2
}

// weigh is the role of a pod that had an amount; at most [Suspect].
func (q inquiry) weigh(f Finding) Role {
	excess, threshold := f.Amount, q.threshold()
	if q.spec != nil && !q.inodes {
		excess -= q.spec.RequestBytes()
	}
	switch {
	case threshold == 0:
		return Undecided
	case excess < threshold/smallPart && f.Amount < threshold, isPod(f.Other.Name) && f.Amount < f.Other.Amount/smallPart:
		return Bystander
	case f.Amount <= f.Other.Amount:
		return Undecided
	case excess >= largeTimes*threshold, excess >= threshold && q.now != nil && len(q.now.Owners) > 0:
		return Suspect
	}
	return Undecided
}

// allRecorded says that the message has all of the pod's that matters. It leaves out containers within their requests.
func (q inquiry) allRecorded() bool {
	if q.inodes || q.spec == nil || len(q.spec.VolumesOf(EmptyDir)) > 0 {
		return false
	}
	var unlisted int64
	for _, c := range q.spec.lasting() {
		if q.UsedBytes[c.Name] == 0 {
			unlisted += c.RequestBytes + c.Extra.LimitBytes // SYN-39
		}
	}
	return q.Used()+unlisted > 0 && unlisted < q.Threshold/smallPart
}

// wentOn says that the eviction did little for the disk: the kubelet found it about as short afterwards.
func (q inquiry) wentOn() bool {
	next := q.episode.After(q.Eviction)
	if len(next) == 0 {
		return q.lasted()
	}
	asShort := next[0].At.Sub(q.At) <= rightAfter && (q.Threshold == 0 || next[0].Available-q.Available < q.Threshold/smallPart)
	return asShort && (!q.overtaken() || q.lasted())
}

// lasted says that the shortage did not end soon after the eviction, or that the disk is short now.
func (q inquiry) lasted() bool {
	return q.episode.End == AfterNothing || q.episode.Logged && q.episode.Until.Sub(q.At) > Pause || q.now != nil && q.now.Available.Of(q.inodes) < q.threshold()
}

// uncounted says that the pod may have filled the disk through a volume that stays, and that no other pod is known to have.
// A claim may be a folder on the node's own disk.
func (q inquiry) uncounted(f Finding) bool {
	if isPod(f.Other.Name) && f.Other.Amount >= q.threshold() && q.presentUsage(q.Pod) < f.Other.Amount {
		return false
	}
	return len(q.spec.VolumesOf(HostPath, Claim)) > 0 || q.presentUsage(q.Pod) > q.threshold()/smallPart
}

// isPod tells the name of a pod from those of a disk's other owners.
func isPod(owner string) bool {
	return strings.Index(owner, "/") > 0 && !strings.Contains(owner, " ")
}
