package control

import (
	"slices"
	"time"

	"github.com/cleave-cri/cleave/engine"
)

const (
	// PullRememberedFor is how long a cancellation counts: the tag may be moved to a smaller image.
	PullRememberedFor = 30 * time.Minute
	// smallPullBytes is the most that a pull writes which is never stopped, such as a sandbox's.
	smallPullBytes = 4 << 20
	// pullDeleteTime is how long pulls go on writing until a deletion has made room.
	pullDeleteTime = 250 * time.Millisecond
	// pullBlameShare: pulls fill a disk if they have written one part in so many of what it has lost.
	// xfs allocates up to twice what a growing file has.
	pullBlameShare = 3
	// pullExhaustedFor is how long it counts that too little could be deleted. The disk is searched again after half of it.
	pullExhaustedFor = 10 * time.Second
)

// PullSize is what pulls write. Partial says that a part could not be measured in time.
type PullSize struct {
	DownloadBytes, UnpackBytes, Inodes int64
	Partial                            bool
}

// Pull is what is known of a pull. Pulls are decided outside of [Step], since they can't wait for a
// pass: by [JudgePull] once their size is known, and by [WatchPulls] while they run.
type Pull struct {
	Image string
	// Exempt says that the image is pulled for a pod whose pulls are never stopped.
	Exempt bool
	// Priority is its pod's. Held is what less protected pods hold on each disk; see [engine.HeldAhead].
	Priority int32
	Held     map[engine.Signal]int64
	// Movable says that its pod goes to another node if the pull is stopped, at no cost to its owner.
	Movable bool
	// InPass is ignored.
	//
	// Deprecated: a Job's pull is judged like any other.
	InPass bool
	// Least and Likely estimate all that it writes. Written is measured. Each is zero while unknown.
	Least, Likely, Written PullSize
	// Earlier is why its last try was cancelled, within [PullRememberedFor].
	Earlier PullRefusal

	// found is the most that each disk has had available since the pull began or started over.
	found map[engine.Signal]int64
	// exhausted is when too little could last be deleted for it.
	exhausted map[engine.Signal]time.Time
}

// Saw notes the disks' present figures.
func (p Pull) Saw(disks ...PullDisk) Pull {
	for _, d := range disks {
		p.found = with(p.found, d.Signal, max(p.found[d.Signal], d.Available))
	}
	return p
}

// StartOver forgets what a disk has lost above its hard threshold. It is for when another pull has ended, whose
// bytes would otherwise be taken for those of a pod or the host.
func (p Pull) StartOver(d PullDisk) Pull {
	p.found = with(p.found, d.Signal, max(d.Available, min(p.found[d.Signal], d.Hard)))
	return p
}

// Exhausted notes that less was freed than [WatchPulls] asked for.
func (p Pull) Exhausted(d PullDisk, now time.Time) Pull {
	p.exhausted = with(p.exhausted, d.Signal, now)
	return p
}

// held is what the pull may take from less protected pods, beyond the room that it has. A retry costs no pod unless it
// is likely to fit then.
func (p Pull) held(d PullDisk, room int64) int64 {
	if p.Earlier.On.Signal == d.Signal && d.kept(p.Likely) > room+p.Held[d.Signal] {
		return 0
	}
	return p.Held[d.Signal]
}

// PullRefusal says that a pull does not fit on a disk. Need is the least that it takes there, and Room
// what it may take. Written is 0 if an estimate has stopped it.
type PullRefusal struct {
	On                  PullDisk
	Need, Room, Written int64
	// InPass is false.
	//
	// Deprecated: pulls are judged alike within a pass of the kubelet and outside.
	InPass bool
}

// JudgePull compares a pull with the room that it would have alone, once all is reclaimed that can be.
// It is refused only if it can't fit, even in the place of less protected pods. short are the indexes of the disks on
// which it probably does not fit beside them; if there are any, nothing is deleted in advance. Reclaimable and Held
// matter only on disks that are short without them.
func JudgePull(p Pull, running []Pull, disks []PullDisk) (refusal *PullRefusal, short []int) {
	if p.Likely.UnpackBytes == 0 {
		return nil, nil // it is present
	}
	for i, d := range disks {
		found, tooLittle := d.found(running), int64(0)
		room := max(d.room(found), d.room(found+d.Reclaimable))
		if p.Earlier.On.Signal == d.Signal { // a retry gets only what the others leave
			room, tooLittle = min(d.Available, found-d.retried(running, p.Image))+d.Reclaimable-d.floor(d.Hard), p.Earlier.Written
		}
		need := max(d.kept(p.Least), tooLittle)
		if max(need, d.kept(p.Likely)) > room {
			short = append(short, i)
		}
		if small := tooLittle == 0 && need <= smallPullBytes; refusal == nil && need > room+p.held(d, room) && !small && !p.Exempt {
			refusal = &PullRefusal{On: d, Need: need, Room: max(0, room)}
		}
	}
	return refusal, short
}

// retried is what the running retries of all images but one are known to need on the disk.
func (d PullDisk) retried(running []Pull, except string) (sum int64) {
	counted := map[string]bool{except: true}
	for _, p := range running {
		if p.Earlier.On.Signal == d.Signal && !counted[p.Image] {
			counted[p.Image], sum = true, sum+p.Earlier.Written
		}
	}
	return sum
}

// PullVerdict is what to do about running pulls, which it names by index. The zero value lets them go on.
type PullVerdict struct {
	// Cause is the pull that fills the disk. Either all pulls of its image are cancelled, or FreeBytes
	// are deleted for it on FreeOn.
	Cause     int
	Cancel    *PullRefusal
	FreeBytes int64
	FreeOn    PullDisk
	// Cancels has one pull of each image whose pulls are cancelled, Cause among them.
	Cancels map[int]PullRefusal
	// UntilPass is false.
	//
	// Deprecated: no pull goes on until the kubelet's next pass.
	UntilPass bool
	// StartOver is empty.
	//
	// Deprecated: pulls start over only when another one ends.
	StartOver []int
}

// AtLine says that the disk is so close to a threshold that garbage is deleted for these pulls.
func (d PullDisk) AtLine(running ...Pull) bool {
	return d.Guarded && slices.ContainsFunc(running, func(p Pull) bool {
		return d.Available < engine.PullStop(d.Hard, d.Highest, d.Margin, p.found[d.Signal])
	})
}

// Due says that pulls have to be measured for [WatchPulls]. busy says that space is about to come free.
func (d PullDisk) Due(running []Pull, busy bool) bool { return !busy && d.AtLine(running...) }

// Idle says that [WatchPulls] would do nothing, whatever the pulls have written.
func (d PullDisk) Idle(now time.Time, running []Pull) bool {
	return d.Available >= d.Hard && d.exhausted(running, now.Add(-pullExhaustedFor/2))
}

// exhausted says that since some time too little could be deleted for one of the pulls.
func (d PullDisk) exhausted(running []Pull, since time.Time) bool {
	return slices.ContainsFunc(running, func(p Pull) bool { return p.exhausted[d.Signal].After(since) })
}

// WatchPulls decides for one of the disks, which is due. Pulls are cancelled only once they have taken it below its hard
// threshold, and nothing more can be deleted. Its Reclaimable is what only the kubelet can delete.
func WatchPulls(now time.Time, running []Pull, d PullDisk, disks []PullDisk) (v PullVerdict) {
	order := d.causes(running)
	if len(order) == 0 {
		return v
	}
	v.Cause = order[len(order)-1]
	if d.exhausted(running, now.Add(-pullExhaustedFor)) {
		v.Cancels = d.excess(running, order)
	}
	for _, i := range order {
		if r, ok := v.Cancels[i]; ok {
			v.Cause, v.Cancel = i, &r
		}
	}
	switch i := slices.IndexFunc(disks, func(d PullDisk) bool { return d.Layers }); {
	case v.Cancel != nil || d.exhausted(running, now.Add(-pullExhaustedFor/2)):
	case d.Inodes() && i >= 0:
		v.FreeOn, v.FreeBytes = disks[i], disks[i].Margin // how many inodes a deletion frees shows only afterwards
	default:
		v.FreeOn, v.FreeBytes = d, max(d.Speed/int64(time.Second/pullDeleteTime)-d.Spare(), 1)
	}
	return v
}

// areCrowdedOut reports whether the pulls would fit but for what others have written meanwhile. The shortage is then that
// of the others, and may be a temporary file that the kubelet never sees. Less than half of the margin may be an error
// in measuring the pulls.
func (d PullDisk) areCrowdedOut(running []Pull, order []int) bool {
	found := d.found(running)
	left := found - d.Hard
	byOthers := found - d.Available
	for _, i := range order {
		if running[i].Written.Partial {
			return false
		}
		left -= d.expected(running[i])
		byOthers -= d.of(running[i].Written)
	}
	return left >= 0 && byOthers > d.Margin/2
}

// expected is what a pull will probably have added to the disk in the end.
func (d PullDisk) expected(p Pull) int64 { return max(d.kept(p.Written), d.kept(p.Likely)) }

// causes has one pull of each image, in the order in which they get room: exempt ones, then by priority, then those
// that are not Movable, then the smaller, then the older. It is empty if something else fills the disk. A pull with too many files to be measured is
// taken to fill it.
func (d PullDisk) causes(running []Pull) (order []int) {
	for i, p := range running {
		small := max(d.of(p.Written), d.of(p.Least)) <= smallPullBytes && !d.Inodes() || p.Written == PullSize{}
		if small && !p.Written.Partial {
			continue
		}
		if same := slices.IndexFunc(order, func(j int) bool { return running[j].Image == p.Image }); same < 0 {
			order = append(order, i)
		} else if d.of(p.Written) > d.of(running[order[same]].Written) {
			order[same] = i
		}
	}
	written, partial := int64(0), false
	for _, i := range order {
		written, partial = written+d.of(running[i].Written), partial || running[i].Written.Partial
	}
	if !partial && written*pullBlameShare < d.found(running)-d.Available {
		return nil
	}
	keys := func(p Pull) []int64 {
		priority, movable := int64(p.Priority), int64(0)
		if p.Exempt {
			priority = int64(engine.SystemCritical)
		} else if p.Movable {
			movable = 1
		}
		return []int64{-priority, movable, d.expected(p)}
	}
	slices.SortStableFunc(order, func(i, j int) int { return slices.Compare(keys(running[i]), keys(running[j])) })
	return order
}

// excess are the pulls that get no room, if together they have written more than there is. Estimates decide only how
// many have to wait for their retry: the first to get room is judged by what it has written.
func (d PullDisk) excess(running []Pull, order []int) (out map[int]PullRefusal) {
	room, taken := d.Available+d.Reclaimable-d.floor(d.found(running)), int64(0)
	for _, i := range order {
		room, taken = room+d.of(running[i].Written), taken+d.kept(running[i].Written)
	}
	if d.Hard == 0 || taken <= room || d.areCrowdedOut(running, order) {
		return nil
	}
	first := true
	for _, i := range order {
		p := running[i]
		written, need := d.kept(p.Written), d.expected(p)
		if first {
			need = written
		}
		if p.Exempt || need == 0 && !p.Written.Partial || need <= room+p.held(d, room) {
			if p.Exempt || d.expected(p) <= room+p.held(d, room) { // no room is kept for one that is likely to be cancelled later
				need = d.expected(p)
			}
			room, first = room-need, false
		} else {
			out = with(out, i, PullRefusal{On: d, Need: max(d.kept(p.Least), written), Room: max(0, room), Written: written})
		}
	}
	return out
}
