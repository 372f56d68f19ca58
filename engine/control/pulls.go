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
	// pullStopTime is how long a pull may go on writing after the poll that cancels it.
	pullStopTime = 250 * time.Millisecond
	// pullBlameShare: pulls fill a disk if they have written one part in so many of what it has lost.
	// xfs allocates up to twice what a growing file has.
	pullBlameShare = 3
	// pullExhaustedFor is how long a disk is not searched again on which too little could be deleted.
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
	// Least and Likely estimate all that it writes. Written is measured. Each is zero while unknown.
	Least, Likely, Written PullSize
	// Earlier is why its last try was cancelled, within [PullRememberedFor].
	Earlier PullRefusal

	// found is the most that each disk has had available since the pull began or started over, and
	// before what it had written there by then.
	found, before map[engine.Signal]int64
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

// StartOver treats the pull as if it began now, as far as one disk is concerned.
func (p Pull) StartOver(d PullDisk) Pull {
	p.found, p.before = with(p.found, d.Signal, d.Available), with(p.before, d.Signal, d.of(p.Written))
	return p
}

// Exhausted notes that less was freed than [WatchPulls] asked for.
func (p Pull) Exhausted(d PullDisk, now time.Time) Pull {
	p.exhausted = with(p.exhausted, d.Signal, now)
	return p
}

// PullRefusal says that a pull does not fit on a disk. Need is the least that it takes there, and Room
// what it may take. Written is 0 if an estimate has stopped it.
type PullRefusal struct {
	On                  PullDisk
	Need, Room, Written int64
}

// JudgePull compares a pull with the room that it would have alone, once all is reclaimed that can be.
// It is refused only if it can't fit. short are the indexes of the disks on which it probably does not;
// if there are any, nothing is deleted in advance. Reclaimable matters only on disks that are short
// without it.
func JudgePull(p Pull, running []Pull, disks []PullDisk) (refusal *PullRefusal, short []int) {
	if p.Likely.UnpackBytes == 0 {
		return nil, nil // it is present
	}
	for i, d := range disks {
		found, tooLittle := d.Available, int64(0)
		for _, other := range running {
			found = max(found, other.found[d.Signal])
		}
		if p.Earlier.On.Signal == d.Signal {
			tooLittle = p.Earlier.Written
		}
		need := max(d.of(p.Least), tooLittle+tooLittle/10) // a retry is worth it only with clearly more room
		room := max(d.room(found), d.room(found+d.Reclaimable))
		if max(need, d.of(p.Likely)) > room {
			short = append(short, i)
		}
		if small := tooLittle == 0 && need <= smallPullBytes; refusal == nil && need > room && !small && !p.Exempt {
			refusal = &PullRefusal{On: d, Need: max(d.of(p.Least), tooLittle), Room: room}
		}
	}
	return refusal, short
}

// PullVerdict is what to do about running pulls, which it names by index. The zero value lets them go on.
type PullVerdict struct {
	// Cause is the pull that fills the disk. Either all pulls of its image are cancelled, or FreeBytes
	// are deleted for it on FreeOn.
	Cause     int
	Cancel    *PullRefusal
	FreeBytes int64
	FreeOn    PullDisk
	// StartOver are the pulls that are not to blame for what the disk has lost so far.
	StartOver []int
}

// AtLine says whether the disk is below the line of any of these pulls.
func (d PullDisk) AtLine(running ...Pull) bool {
	return d.Guarded && slices.ContainsFunc(running, func(p Pull) bool { return d.Available < d.line(p.found[d.Signal]) })
}

// Due says that pulls have to be measured for [WatchPulls]. busy says that space may be about to come
// free, which is waited for down to half of the line.
func (d PullDisk) Due(running []Pull, busy bool) bool {
	return d.AtLine(running...) && (!busy || d.urgent(running))
}

func (d PullDisk) urgent(running []Pull) bool {
	return slices.ContainsFunc(running, func(p Pull) bool { return d.Available-d.ahead() < d.line(p.found[d.Signal])/2 })
}

// ahead is what the disk loses until a pull has stopped.
func (d PullDisk) ahead() int64 { return d.Speed / int64(time.Second/pullStopTime) }

// WatchPulls decides for one of the disks, which is due.
func WatchPulls(now time.Time, running []Pull, d PullDisk, disks []PullDisk) (v PullVerdict) {
	cause, others := d.cause(running)
	if cause >= 0 && d.AtLine(running[cause]) {
		p := running[cause]
		if v.Cause = cause; d.urgent(running) || now.Sub(p.exhausted[d.Signal]) < pullExhaustedFor {
			written := d.of(p.Written)
			v.Cancel = &PullRefusal{On: d, Need: max(d.of(p.Least), written), Room: max(0, written+d.Available-d.line(p.found[d.Signal])), Written: written}
		} else if i := slices.IndexFunc(disks, func(d PullDisk) bool { return d.Layers }); d.Inodes() && i >= 0 {
			v.FreeOn, v.FreeBytes = disks[i], disks[i].Margin // how many inodes a deletion frees shows only afterwards
		} else {
			v.FreeOn, v.FreeBytes = d, max(d.ahead()-d.Spare(), 1)
		}
	}
	for i, p := range running {
		if v.Cancel != nil || others && d.AtLine(p) { // after a cancellation the rest go on while its space comes back
			v.StartOver = append(v.StartOver, i)
		}
	}
	return v
}

// cause is the largest pull if pulls fill the disk, or -1. Close to the hard threshold, a pull with too
// many files to be measured is taken for it. others says that something else fills the disk.
func (d PullDisk) cause(running []Pull) (_ int, others bool) {
	largest, unmeasured, written, counted := -1, -1, int64(0), map[string]bool{}
	size := func(p Pull) int64 { return max(d.of(p.Written), d.of(p.Likely)) }
	for i, p := range running {
		if p.Written.Partial && !p.Exempt {
			unmeasured = i
		}
		if p.Exempt || d.of(p.Written) == 0 {
			continue
		}
		if !counted[p.Image] {
			counted[p.Image], written = true, written+d.of(p.Written)-p.before[d.Signal]
		}
		small := !d.Inodes() && max(d.of(p.Written), d.of(p.Least)) <= smallPullBytes
		if !small && (largest < 0 || size(p) > size(running[largest])) {
			largest = i
		}
	}
	switch {
	case largest >= 0 && written*pullBlameShare >= running[largest].found[d.Signal]-d.Available:
		return largest, false
	case unmeasured >= 0 && d.Available-d.ahead() < d.Hard+d.Margin/4:
		return unmeasured, false
	}
	return -1, unmeasured < 0
}
