package view

import (
	"cmp"
	"fmt"
	"slices"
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
	if f.Type == "tmpfs" {
		return fmt.Sprintf("%s (in memory: %s)", f.Label(), contents(f.Roles))
	}
	if slices.Contains(f.Roles, fsstats.Machine) {
		return f.Label() + " on " + termtext.Name(cmp.Or(f.Top, f.Mountpoint))
	}
	return fmt.Sprintf("%s (%s)", f.Label(), contents(f.Roles))
}

// In says how much is available, and below what the kubelet of a status acts.
func (d Disk) In(s Status) string { return s.diskFacts().Describe(d.Disk) }
