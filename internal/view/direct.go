package view

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/internal/clamp"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/page"
)

// ModeNone is the mode in a status that no running cleave has made.
const ModeNone = "none"

// Direct is the part of a status that a command has measured by itself, in place of a daemon's history.
type Direct struct {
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

// The least growth in a second that is worth naming.
const leastBytesPerSecond, leastInodesPerSecond = 64 << 10, 20

func (s Status) partial() bool { return s.Direct != nil && s.Direct.Partial }

func (s Status) noRuntime() bool { return s.Direct != nil && s.Direct.NoRuntime }

// Growing are those that grow in a node state.
func Growing(state *node.State) (out []Grower) {
	if state.Rates == nil {
		return nil
	}
	for _, h := range state.Holders() {
		if r := state.Rates.Holders[h.ID()]; r.Bytes >= leastBytesPerSecond || r.Inodes >= leastInodesPerSecond {
			out = append(out, Grower{Name: HolderName(h), Device: h.Device, BytesPerSecond: int64(r.Bytes), InodesPerSecond: int64(r.Inodes)})
		}
	}
	slices.SortFunc(out, func(a, b Grower) int {
		return cmp.Or(cmp.Compare(b.BytesPerSecond, a.BytesPerSecond), cmp.Compare(b.InodesPerSecond, a.InodesPerSecond), cmp.Compare(a.Name, b.Name))
	})
	return out
}

// rateOf is a holder's growth in what is short.
func (s Short) rateOf(g Grower) uint64 {
	return s.Pick(clamp.Uint64(g.BytesPerSecond), clamp.Uint64(g.InodesPerSecond))
}

// growingOn are those that take what is available of a filesystem, the fastest first.
func (s Status) growingOn(r Short) []Grower {
	if s.Direct == nil {
		return nil
	}
	list := slices.DeleteFunc(slices.Clone(s.Direct.Growing), func(g Grower) bool {
		return g.Device != r.Device || r.rateOf(g) < r.Pick(leastBytesPerSecond, leastInodesPerSecond)
	})
	slices.SortStableFunc(list, func(a, b Grower) int { return cmp.Compare(r.rateOf(b), r.rateOf(a)) })
	return list
}

// growerFirst puts the holder that grows fastest before the others.
func (s Status) growerFirst(r Short, holders []node.Holder) []node.Holder {
	for _, g := range s.growingOn(r) {
		is := func(h node.Holder) bool { return h.Device == g.Device && HolderName(h) == g.Name }
		if i := slices.IndexFunc(s.Holders, is); i >= 0 && g.Name != node.HolderNone {
			return append([]node.Holder{s.Holders[i]}, slices.DeleteFunc(slices.Clone(holders), is)...)
		}
	}
	return holders
}

// growers says who takes what is available of a filesystem, and how long that will last; empty if nothing grows.
func (s Status) growers(r Short) string {
	var names []string
	var whole, named uint64
	for _, g := range s.growingOn(r) {
		if g.Name == node.HolderNone {
			whole = r.rateOf(g)
		} else if named += r.rateOf(g); len(names) < shownHolders {
			names = append(names, g.Name+" +"+r.amount(r.rateOf(g)))
		}
	}
	if whole > 2*named {
		names = append(names, node.HolderUnknown+" +"+r.amount(whole-named))
	}
	if len(names) == 0 {
		return ""
	}
	text := strings.Join(names, ", ") + " a second"
	if whole > 0 && r.Available > 0 {
		text += fmt.Sprintf("; at this rate the disk is full in %s", page.Roughly(float64(r.Available)/float64(whole)))
	}
	return text
}

// addGrowing says who grows on the filesystems that are not short.
func (s Status) addGrowing(out *Lines) {
	said := map[string]bool{}
	for _, r := range s.rooms() {
		f := s.Filesystem(r.Device)
		if text := s.growers(r); text != "" && !s.IsShort(f) && !said[r.Device] {
			said[r.Device] = true
			out.addf("GROWS", "on %s: %s", f.source(), text)
		}
	}
}

// Names says whether the verdict names a holder that is no pod.
func (s Status) Names(holder string) bool {
	return slices.ContainsFunc(s.Described(), func(short Short) bool {
		return slices.ContainsFunc(short.Top(s.Owners()), func(h node.Holder) bool { return h.UID == "" && h.Name == holder })
	})
}
