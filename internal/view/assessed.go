package view

import (
	"slices"
	"time"

	"github.com/cleave-cri/cleave/internal/api/gateway"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/assessment/finding/detect"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/ranking"
)

// Short is a filesystem that has less space or inodes available than the kubelet's threshold, or
// than cleave's own minimum (see Line), or has nothing left at all.
type Short struct {
	Device string `json:"device"`
	// Inodes says that inodes are short, not space.
	Inodes    bool   `json:"inodes,omitempty"`
	Available uint64 `json:"available"`
	Capacity  uint64 `json:"capacity"`
	// Mark is the kubelet's threshold; nil if it has none for this.
	Mark *assessment.Mark `json:"mark,omitempty"`
	// Line is the minimum from filesystems.minAvailablePercent or minInodesFreePercent; 0 if there is
	// a Mark.
	Line uint64 `json:"line,omitempty"`
}

// Beside are the facts of an assessment that a node state does not have.
type Beside struct {
	Decisions []assessment.Decision
	// ImagesUnwatched is as in [KubeletStatus].
	ImagesUnwatched bool
	Pressure        *Pressure
	Failures        Failures
	Health          detect.Health
}

// Facts are all facts about a node state, with some of its holders.
func (b Beside) Facts(state *node.State, holders []node.Holder, now time.Time) assessment.Facts {
	facts := state.ToAssess(holders, now)
	facts.Decisions, facts.Kubelet.ImagesUnwatched, facts.DiskPressure = b.Decisions, b.ImagesUnwatched, b.Pressure.on()
	facts.PullFails = b.Failures.pullFails()
	return facts
}

// assess sets the assessment, and the older keys that repeat parts of it.
func (s *Status) assess(facts assessment.Facts) {
	s.facts, s.Assessment, s.Short = facts, assessment.Of(facts), nil
	for _, d := range s.Assessment.Short() {
		short := Short{Device: d.Device, Inodes: d.Inodes, Available: d.Available, Capacity: d.Capacity, Mark: d.Mark()}
		if short.Mark == nil {
			short.Line = d.Line
		}
		s.Short = append(s.Short, short)
	}
	for i, f := range s.Filesystems {
		s.Filesystems[i].Forecast = s.Assessment.Forecast(f.Device.String())
	}
}

// Shortages are the disks that are short, the worst first.
func (s Status) Shortages() []Disk { return worded(s.Assessment.Short()) }

// Described are the disks that the verdict describes, the shortages first.
func (s Status) Described() []Disk { return worded(s.Assessment.Notable()) }

// ByUrgency are the filesystems in the order of the assessment. Those without a size come last.
func (s Status) ByUrgency() []FilesystemStatus {
	place := func(f FilesystemStatus) int {
		if i := slices.IndexFunc(s.Assessment, func(d assessment.Disk) bool { return d.Device == f.Device.String() }); i >= 0 {
			return i
		}
		return len(s.Assessment)
	}
	return slices.SortedStableFunc(slices.Values(s.Filesystems), func(a, b FilesystemStatus) int { return place(a) - place(b) })
}

// IsShort says whether a filesystem lacks space or inodes.
func (s Status) IsShort(f FilesystemStatus) bool {
	return len(s.Assessment.On(f.Device.String()).Short()) > 0
}

func (s Status) watched(f FilesystemStatus) bool {
	return s.Assessment.Get(f.Device.String(), false).Watched
}

// Marks are the kubelet's thresholds on a filesystem.
func (s Status) Marks(f FilesystemStatus) (out []assessment.Mark) {
	for _, inodes := range []bool{false, true} {
		if d := s.Assessment.Get(f.Device.String(), inodes); !d.Assumed {
			out = append(out, d.Marks...)
		}
	}
	return out
}

// decision is the controller's about a disk; nil if there is none.
func (s Status) decision(d Disk) *assessment.Decision {
	if s.Reclaim == nil {
		return nil
	}
	return assessment.DecisionOn(s.Reclaim.Disks, s.Filesystem(d.Device).Roles, d.Inodes)
}

// Disks lists each filesystem once for `kubectl cleave`, the most urgent first.
func (s Status) Disks() []gateway.Disk {
	rows := gateway.DisksOf(s.Assessment, func(d assessment.Disk, row *gateway.Disk) {
		f := s.Filesystem(d.Device)
		row.Holds = contents(f.Roles)
		row.Stuck = f.Stuck
		if h, ok := ranking.Largest(d, s.Owners()); ok {
			row.Largest = h.Label()
		}
	})
	rows = gateway.WithFindings(rows, s.Detect(time.Now()))
	for i, row := range rows {
		if f := s.Filesystem(row.Device); len(f.Roles) > 0 {
			rows[i].Device = f.Label()
		}
	}
	for _, d := range s.Health.Disks { // one that fails may have no figures
		if i := slices.IndexFunc(rows, func(row gateway.Disk) bool { return row.Device == d.Device }); i >= 0 {
			rows[i].Device = d.Source
		}
	}
	if len(rows) > 0 {
		rows[0].HeldPods = len(s.HeldBack())
		if s.Pressure != nil && !s.Pressure.Unknown {
			rows[0].DiskPressure = new(s.Pressure.on())
		}
	}
	for _, v := range s.FullInMemory {
		rows = append(rows, gateway.Disk{Device: "memory", Holds: v.Name(), Available: v.AvailableBytes, Capacity: v.CapacityBytes, Largest: v.Pod, Failing: true})
	}
	return rows
}
