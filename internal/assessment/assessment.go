// Package assessment says of each disk where its line is, what state it is in, how fast it fills and who fills it. The
// daemon, a command without one and the kubectl plugin all call [Of], and differ only in their facts. It is pure, and builds
// for every system.
package assessment

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/internal/assessment/history"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// State says how a disk is doing.
type State string

// The states. A disk has the first that applies.
const (
	// Short: less than its line is available, or nothing.
	Short State = "short"
	// Stuck: it does not answer.
	Stuck State = "stuck"
	// Pressure: the node has DiskPressure, though no disk of the kubelet is short any more; this one is the closest.
	Pressure State = "pressure"
	// Filling: it has a forecast.
	Filling State = "filling"
	// Tight: it is nearly full.
	Tight State = "tight"
	OK    State = "ok"
)

// Disk is the assessment of the space or of the inodes of a filesystem.
type Disk struct {
	Device string `json:"device"`
	// Inodes says that the amounts are inodes, not bytes.
	Inodes bool `json:"inodes,omitempty"`
	// Signal is that of its first role; empty for a filesystem that is none of nodefs, imagefs and containerfs.
	Signal    engine.Signal `json:"signal,omitempty"`
	State     State         `json:"state"`
	Available uint64        `json:"available"`
	Capacity  uint64        `json:"capacity"`
	// Line is what has to be available: the highest of Marks, or without any the configured minimum.
	Line uint64 `json:"line"`
	// Marks are the kubelet's thresholds for it. Assumed says that they are its defaults, since its own are unknown.
	Marks   []Mark `json:"marks,omitempty"`
	Assumed bool   `json:"assumed,omitempty"`
	// Watched says that a kubelet measures it.
	Watched bool `json:"watched,omitempty"`
	// PullFails says that an image does not fit on it.
	PullFails bool `json:"pullFails,omitempty"`
	// PerSecond is how fast it fills; 0 if it does not, or that is not known.
	PerSecond float64 `json:"perSecond,omitempty"`
	// Forecast is when it will be short; nil if that is not in sight, or if it is short.
	Forecast *history.Forecast `json:"forecast,omitempty"`
	// Causes are the owners that have taken its room or are taking it, the most important first.
	Causes []Cause `json:"causes,omitempty"`
	// HostWriter is the ID of the process of the host that will make it short, or has done so; empty if there is none.
	HostWriter string `json:"hostWriter,omitempty"`
}

// Disks are in the order of urgency: those that are short, then those that will be within a day, then the others, the closest
// to its line first.
type Disks []Disk

// Of assesses the space and the inodes of each filesystem, as far as it limits them.
func Of(facts Facts) (out Disks) {
	for _, f := range facts.Filesystems {
		f.Holders = slices.DeleteFunc(slices.Clone(f.Holders), func(h Holder) bool { return h.Writer == Cleave })
		both := Disks{f.Disk(facts.Kubelet, false), f.Disk(facts.Kubelet, true)}
		both[0].PullFails = facts.PullFails && slices.Contains(f.Roles, imageFS)
		trend := f.trend(facts.History, history.AmountOf(both[0].Line, both[1].Line))
		for _, d := range both {
			if d.Capacity == 0 {
				continue
			}
			if !f.Stuck {
				a := assessor{Disk: &d, fs: f, history: facts.History, decision: DecisionOn(facts.Decisions, f.Roles, d.Inodes)}
				a.findCauses()
				a.project(trend)
				a.findHostWriter()
			}
			out = append(out, d)
		}
	}
	slices.SortStableFunc(out, func(a, b Disk) int { return cmp.Compare(a.Room(), b.Room()) })
	if facts.DiskPressure && !slices.ContainsFunc(out, func(d Disk) bool { return d.evictsFor() && d.Short() }) {
		if i := slices.IndexFunc(out, Disk.evictsFor); i >= 0 && out[i].State != Stuck {
			out[i].State = Pressure
		}
	}
	slices.SortStableFunc(out, func(a, b Disk) int { return cmp.Compare(a.urgency(), b.urgency()) })
	return out
}

// assessor has the facts of one disk.
type assessor struct {
	*Disk
	fs      Filesystem
	history history.Trend
	// decision is nil without a controller.
	decision *Decision
}

// DecisionOn is the one about the space or the inodes of a filesystem with some roles; nil if there is none.
func DecisionOn[Role ~string](all []Decision, roles []Role, inodes bool) *Decision {
	for i, d := range all {
		if d.Inodes() == inodes && slices.Contains(roles, Role(roleOf(d.Signal))) {
			return &all[i]
		}
	}
	return nil
}

// Urgency sorts disks by the time until they are short, up to the [Horizon]; the most urgent has the lowest.
func Urgency(short bool, inSeconds *float64) float64 {
	switch {
	case short:
		return -1
	case inSeconds != nil:
		return min(*inSeconds, Horizon.Seconds())
	}
	return Horizon.Seconds()
}

func (d Disk) urgency() float64 {
	if d.Forecast == nil {
		return Urgency(d.Short(), nil)
	}
	return Urgency(d.Short(), &d.Forecast.InSeconds)
}

// Short says that it is below its line.
func (d Disk) Short() bool { return d.State == Short }

// evictsFor says that a kubelet evicts pods when it is short.
func (d Disk) evictsFor() bool { return d.Watched && len(d.Marks) > 0 }

// Pick returns the figure in its unit.
func (d Disk) Pick(bytes, inodes uint64) uint64 {
	if d.Inodes {
		return inodes
	}
	return bytes
}

// Format words an amount in its unit.
func (d Disk) Format(n uint64) string {
	if d.Inodes {
		return fmt.Sprintf("%d inodes", n)
	}
	return termtext.Bytes(n)
}

// Figure is [Disk.Format] without the word for inodes.
func (d Disk) Figure(n uint64) string {
	if d.Inodes {
		return strconv.FormatUint(n, 10)
	}
	return termtext.Bytes(n)
}

func (all Disks) where(match func(Disk) bool) Disks {
	return slices.DeleteFunc(slices.Clone(all), func(d Disk) bool { return !match(d) })
}

// Short are those that are below their lines.
func (all Disks) Short() Disks { return all.where(Disk.Short) }

// On are the space and the inodes of one device.
func (all Disks) On(device string) Disks {
	return all.where(func(d Disk) bool { return d.Device == device })
}

// Get is the space or the inodes of a device. It has no figures if there is no such disk.
func (all Disks) Get(device string, inodes bool) Disk {
	if i := slices.IndexFunc(all, func(d Disk) bool { return d.Device == device && d.Inodes == inodes }); i >= 0 {
		return all[i]
	}
	return Disk{Device: device, Inodes: inodes}
}

// Notable are those that a person should look at: first the short ones, then once each other filesystem that is nearly full,
// under pressure, too small for a pull, or minutes from its line.
func (all Disks) Notable() Disks {
	out := all.Short()
	for _, d := range all[len(out):] {
		if (d.NearlyFull() || d.State == Pressure || d.Imminent() || d.PullFails) && len(out.On(d.Device)) == 0 {
			out = append(out, d)
		}
	}
	return out
}

// Evicting says that a kubelet has a disk to evict pods for.
func (all Disks) Evicting() bool { return slices.ContainsFunc(all.Short(), Disk.evictsFor) }
