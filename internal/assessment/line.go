package assessment

import (
	"cmp"
	"slices"
	"strings"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/internal/assessment/history"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
)

const (
	// nearlyFull is the share that is available of a disk that is nearly full. Others act earlier than the kubelet: Longhorn
	// stops using a disk there, and alerts usually fire at a fifth.
	nearlyFull = 0.25
	// An eviction may be near when less than nearShare of a disk is available above its line, or less than lowShare in all:
	// the kubelet's thresholds may be unknown.
	nearShare, lowShare = 0.2, 0.3
	// imagesAhead is the share of a disk by which a warning comes before images are deleted.
	imagesAhead = 0.05
)

// The roles that have signals.
const nodeFS, imageFS, containerFS = "nodefs", "imagefs", "containerfs"

func roleOf(s engine.Signal) string {
	role, _, _ := strings.Cut(string(s), ".")
	return role
}

func signalOf(role string, inodes bool) engine.Signal {
	if inodes {
		return engine.Signal(role + ".inodesFree")
	}
	return engine.Signal(role + ".available")
}

// Mark is a threshold on a filesystem.
type Mark struct {
	Signal engine.Signal `json:"signal"`
	// Text is the threshold as text.
	Text string `json:"text"`
	// Least is what has to be available: bytes or inodes, depending on the signal.
	Least uint64 `json:"least"`
	// GraceSeconds is the threshold's grace period; 0 if it acts at once.
	GraceSeconds float64 `json:"graceSeconds,omitempty"`
	Met          bool    `json:"met,omitempty"`
	// InSeconds is the time until it will be met at the present speed, nil if not within a day.
	InSeconds *float64 `json:"inSeconds,omitempty"`
}

// Inodes says that it is about inodes, not bytes.
func (m Mark) Inodes() bool { return m.Signal.Resource() == engine.Inodes }

// Disk is the part of an assessment that needs only the filesystem's present figures: its line, and the states that follow from that.
func (f Filesystem) Disk(k Kubelet, inodes bool) Disk {
	seen := engine.Observation{Available: f.Available.Of(inodes), Capacity: f.Capacity.Of(inodes)}
	d := Disk{Device: f.Device, Inodes: inodes, State: OK, Available: clamp.Uint64(seen.Available), Capacity: clamp.Uint64(seen.Capacity)}
	has := func(role string) bool { return slices.Contains(f.Roles, role) }
	for _, role := range []string{containerFS, imageFS, nodeFS} {
		if has(role) {
			d.Signal, d.Assumed = signalOf(role, inodes), k.Assumed
		}
	}
	takenForImages := has(imageFS)
	if k.ImagesUnwatched {
		takenForImages = has(containerFS)
	}
	takenForLayers := has(containerFS) && k.SeesContainerFS
	d.Watched = k.Found && (has(nodeFS) || takenForImages || takenForLayers)
	for _, t := range k.Thresholds {
		role := roleOf(t.Signal)
		applies := has(role)
		if role == imageFS { // on a disk that the kubelet does not watch at all, it still says what counts as short
			applies = takenForImages || has(imageFS) && !has(nodeFS)
		}
		if t.Inert || t.Signal != signalOf(role, inodes) || !applies {
			continue
		}
		least := t.Value.Of(seen.Capacity)
		m := Mark{Signal: t.Signal, Text: t.String(), Least: clamp.Uint64(least.Value()), GraceSeconds: t.Grace.Seconds(), Met: t.Met(seen)}
		if !has(role) {
			m.Signal = d.Signal
		}
		d.Marks, d.Line = append(d.Marks, m), max(d.Line, m.Least)
	}
	if len(d.Marks) == 0 {
		d.Line = f.Lines.Of(d.Capacity, inodes)
	}
	switch {
	case d.Capacity == 0:
	case below(d.Available, d.Line):
		d.State = Short
	case f.Stuck:
		d.State = Stuck
	case d.NearlyFull():
		d.State = Tight
	}
	return d
}

func below(available, line uint64) bool { return available < line || available == 0 }

// Room is the share of it that is available above its line; negative below it.
func (d Disk) Room() float64 {
	return (float64(d.Available) - float64(d.Line)) / float64(max(d.Capacity, 1))
}

func (d Disk) availableShare() float64 { return float64(d.Available) / float64(max(d.Capacity, 1)) }

// NearlyFull says that little of it is available, wherever its line is.
func (d Disk) NearlyFull() bool { return d.availableShare() <= nearlyFull }

// margin is how far above its line reclaim takes a disk.
func (d Disk) margin() int64 {
	signal := signalOf(nodeFS, d.Inodes)
	margin, _ := engine.Line(nil, signal, engine.Single, engine.Observations{signal: {Capacity: clamp.Int64(d.Capacity)}})
	return margin
}

// Lacks is how much more it needs to be a margin above its line; 0 or less if it is that far.
func (d Disk) Lacks() int64 { return clamp.Int64(d.Line) + d.margin() - clamp.Int64(d.Available) }

// Enough is how much a person should make available: a margin above the line, and unless it is short, so much that it
// is not nearly full.
func (d Disk) Enough() int64 {
	enough := clamp.Int64(d.Line) + d.margin()
	if d.Short() {
		return enough
	}
	return max(enough, int64(nearlyFull*float64(d.Capacity)))
}

// Hard is the highest mark that acts at once; nil if there is none.
func (d Disk) Hard() *Mark { return d.highest(func(m Mark) bool { return m.GraceSeconds == 0 }) }

// Soft is the highest mark with a grace period; nil unless it is above all others.
func (d Disk) Soft() *Mark {
	hard := cmp.Or(d.Hard(), &Mark{})
	return d.highest(func(m Mark) bool { return m.GraceSeconds > 0 && m.Least > hard.Least })
}

// Mark is the one that the kubelet acts on first; nil if there is none.
func (d Disk) Mark() *Mark {
	if hard := d.Hard(); hard != nil && hard.Met {
		return hard
	}
	return cmp.Or(d.Soft(), d.Hard())
}

func (d Disk) highest(match func(Mark) bool) (found *Mark) {
	for _, m := range d.Marks {
		if match(m) && (found == nil || m.Least > found.Least) {
			found = &m
		}
	}
	return found
}

// EvictionNear says whether the kubelet may soon evict pods for a filesystem that containers write to.
func (facts Facts) EvictionNear() bool {
	return slices.ContainsFunc(facts.Filesystems, func(f Filesystem) bool {
		near := func(inodes bool) bool {
			d := f.Disk(facts.Kubelet, inodes)
			return d.Capacity > 0 && (len(d.Marks) > 0 && d.Room() < nearShare || d.availableShare() < lowShare)
		}
		return (slices.Contains(f.Roles, nodeFS) || slices.Contains(f.Roles, containerFS)) && (near(false) || near(true))
	})
}

// LosesImagesSoon says whether images will soon be deleted from a device, if the kubelet collects them at highPercent used.
func (all Disks) LosesImagesSoon(device string, highPercent int32) bool {
	return slices.ContainsFunc(all.On(device), func(d Disk) bool {
		return d.Forecast != nil || d.Room() <= imagesAhead || !d.Inodes && 1-d.availableShare()+imagesAhead >= float64(highPercent)/100
	})
}

// Thresholds are the lines of a device as the history keeps them. reclaims says that cleave deletes for shortages.
func (all Disks) Thresholds(device string, reclaims bool) (out []history.Threshold) {
	add := func(by string, applies func(Disk) bool) {
		on := all.where(applies)
		if lines := history.AmountOf(on.Get(device, false).Line, on.Get(device, true).Line); lines != (history.Amount{}) {
			out = append(out, history.Threshold{By: by, Amount: lines})
		}
	}
	byKubelet := func(d Disk) bool { return d.evictsFor() && !d.Assumed }
	add(history.ByKubelet, byKubelet)
	add(history.ByMinimum, func(d Disk) bool { return !byKubelet(d) })
	add(history.ByCleave, func(d Disk) bool { return reclaims && d.Signal != "" && !d.Assumed })
	return out
}

// WasShort says whether the space or the inodes were short in a sample with such thresholds. cleave's own do not count: in
// records they can lie above the line.
func WasShort(s history.Sample, inodes bool) bool {
	var line int64
	for _, t := range s.Thresholds {
		if t.By != history.ByCleave {
			line = max(line, t.Of(inodes))
		}
	}
	return s.Capacity.Of(inodes) > 0 && below(clamp.Uint64(s.Available.Of(inodes)), clamp.Uint64(line))
}
