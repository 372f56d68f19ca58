package view

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// Disk is an assessment with the words for it.
type Disk struct{ assessment.Disk }

// Unit is a disk that only picks and words amounts.
func Unit(inodes bool) Disk { return Disk{assessment.Disk{Inodes: inodes}} }

func worded(all assessment.Disks) (out []Disk) {
	for _, d := range all {
		out = append(out, Disk{d})
	}
	return out
}

// figure is an amount without the word for inodes.
func (d Disk) figure(n uint64) string {
	if d.Inodes {
		return strconv.FormatUint(n, 10)
	}
	return termtext.Bytes(n)
}

// contents says what is on a filesystem by its roles.
func contents(roles []fsstats.Role) string {
	var out []string
	for _, of := range []struct {
		role fsstats.Role
		what string
	}{
		{fsstats.NodeFS, "volumes"}, {fsstats.ImageFS, "images"}, {fsstats.ContainerFS, "writable layers"}, {fsstats.Logs, "logs"},
		{fsstats.Runtime, "containerd's files"}, {fsstats.RuntimeState, "containerd's state"}, {fsstats.Snapshots, "snapshots"},
		{fsstats.Volume, "local volumes"}, {fsstats.HostPath, "hostPaths"}, {fsstats.Configured, "a configured folder"},
		{fsstats.Machine, "the machine's files"},
	} {
		if slices.Contains(roles, of.role) {
			out = append(out, of.what)
		}
	}
	if len(out) == 0 {
		return "image content"
	}
	return strings.Join(out, ", ")
}

// name names a filesystem, with what is on it. Those in memory have no device to tell them apart.
func (f FilesystemStatus) name() string {
	if slices.Contains(f.Roles, fsstats.Machine) && f.Type != "tmpfs" {
		return f.Label() + " on " + termtext.Name(cmp.Or(f.Top, f.Mountpoint))
	}
	return fmt.Sprintf("%s (%s)", f.Label(), contents(f.Roles))
}

// In says how much is available, and below what the kubelet of a status acts.
func (d Disk) In(s Status) string {
	return fmt.Sprintf("%s: %s free of %s; %s", s.Filesystem(d.Device).name(), d.Format(d.Available), d.figure(d.Capacity), s.lineText(d))
}

func (s Status) lineText(d Disk) string {
	text, kubeletFound := "the kubelet has no threshold for it", s.Kubelet.found()
	switch marked := len(d.Marks) > 0; {
	case s.noRuntime():
		return "it counts as short below " + d.figure(d.Line)
	case !kubeletFound && marked:
		return "no kubelet was found; by default it evicts " + d.marksText()
	case !kubeletFound:
		text = "no kubelet was found"
	case !d.Watched:
		text = "the kubelet does not watch this disk"
	case d.Assumed && !marked:
		text = "the kubelet's thresholds are unknown"
	case d.Assumed:
		return "the kubelet's thresholds are unknown; by default it evicts " + d.marksText()
	case marked:
		return "the kubelet evicts " + d.marksText()
	}
	if d.Line == 0 {
		return text
	}
	return text + "; it counts as short below " + d.figure(d.Line)
}

// marksText begins with the line, and names a hard threshold below a soft one too.
func (d Disk) marksText() string {
	text := "below " + d.figure(d.Line)
	if soft := d.Soft(); soft != nil {
		if text += " after " + termtext.Roughly(soft.GraceSeconds); d.Hard() != nil {
			text += ", and at once below " + d.figure(d.Hard().Least)
		}
	}
	return text
}
