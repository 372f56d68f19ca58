package view

import (
	"cmp"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/assessment/history"
	"github.com/cleave-cri/cleave/internal/node"
)

// ModeNone is the mode in a status that no running cleave has made.
const ModeNone = "none"

// Direct is the part of a status that a command has measured by itself, in place of a daemon's history.
type Direct struct {
	// Skipped says that large trees were left unfinished, for a verdict that does without them.
	Skipped bool `json:"skipped,omitempty"`
	// Partial says that the measurement has not ended, so that the holders' figures are lower bounds.
	Partial bool `json:"partial,omitempty"`
	// NoRuntime says that the machine has neither Kubernetes nor a CRI runtime, so that only its disks were looked at.
	NoRuntime bool `json:"noRuntime,omitempty"`
	// Counted is how many inodes it had counted then.
	Counted int64 `json:"counted,omitempty"`
	// Growing are the holders that grew between two looks, the fastest first. [node.HolderNone] stands for a whole filesystem.
	Growing []Grower `json:"growing,omitempty"`
	// PressureSince is since when the node has the condition DiskPressure; nil if it has not, or that is not known.
	PressureSince *time.Time `json:"pressureSince,omitempty"`
}

// Grower is a holder with its growth on a filesystem.
type Grower struct {
	Name            string `json:"name"`
	Device          string `json:"device"`
	BytesPerSecond  int64  `json:"bytesPerSecond"`
	InodesPerSecond int64  `json:"inodesPerSecond"`
}

// Partial reports whether a command is still measuring.
func (s Status) Partial() bool { return s.Direct != nil && s.Direct.Partial }

func (s Status) noRuntime() bool { return s.Direct != nil && s.Direct.NoRuntime }

// Growing are those that grow in a node state.
func Growing(state *node.State) (out []Grower) {
	if state.Rates == nil {
		return nil
	}
	for _, h := range state.Holders() {
		if r := state.Rates.Holders[h.ID()]; assessment.Noticeable(history.Amount{Bytes: int64(r.Bytes), Inodes: int64(r.Inodes)}) {
			out = append(out, Grower{Name: h.Label(), Device: h.Device, BytesPerSecond: int64(r.Bytes), InodesPerSecond: int64(r.Inodes)})
		}
	}
	slices.SortFunc(out, func(a, b Grower) int {
		return cmp.Or(cmp.Compare(b.BytesPerSecond, a.BytesPerSecond), cmp.Compare(b.InodesPerSecond, a.InodesPerSecond), cmp.Compare(a.Name, b.Name))
	})
	return out
}

// Names says whether the verdict names a holder that is no pod.
func (s Status) Names(holder string) bool {
	return slices.ContainsFunc(s.Described(), func(short Disk) bool {
		return slices.ContainsFunc(s.Named(short), func(h node.Holder) bool { return h.UID == "" && h.Name == holder })
	})
}
