package view

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/assessment/fix"
	"github.com/cleave-cri/cleave/internal/assessment/known"
	"github.com/cleave-cri/cleave/internal/lib/shell"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/docker"
	"github.com/cleave-cri/cleave/internal/node/idledisk"
)

// Surroundings are what the machine has beside Kubernetes, as far as it matters to the disks that the verdict describes.
type Surroundings struct {
	Docker *docker.Usage `json:"docker,omitempty"`
	Idle   *IdleDisk     `json:"idleDisk,omitempty"`
	// Machine says which remedies can work.
	Machine fix.Machine `json:"machine,omitzero"`
}

// IdleDisk is a disk that could take load off the system's.
type IdleDisk struct {
	idledisk.Disk
	// For is the device of the system's disk.
	For string `json:"for"`
	// RuntimeRoot is the folder that has the images. Installs says that `cleave install` can move it.
	RuntimeRoot string `json:"runtimeRoot,omitempty"`
	Installs    bool   `json:"installs,omitempty"`
}

func (d IdleDisk) String() string {
	if d.Mountpoint == "" {
		return fmt.Sprintf("the disk %s has %s, and is not mounted", termtext.Name(d.Source), termtext.Bytes(d.Bytes))
	}
	return fmt.Sprintf("%s on %s has %s free, and no pod uses it", termtext.Name(d.Source), termtext.Name(d.Mountpoint), termtext.Bytes(d.Bytes))
}

// forImages is the way to move the images there from a disk.
func (d IdleDisk) forImages(from Disk) (command, text string) {
	folder := shell.Quote(path.Join(d.Mountpoint, "cleave"))
	switch install := "cleave install --images " + folder + " --containers " + folder; {
	case d.Mountpoint == "":
		return "lsblk -f " + shell.Quote(d.Source), "if that disk has no other use, mount it, and ask again for the way to move the images"
	case d.Installs && from.Short():
		return install + " --ignore-pressure", "shows how to move the images. Drain before --yes, or running pods are ended"
	case d.Installs:
		return install, "shows the steps that move images and writable layers there"
	}
	return "", "drain the node, stop the runtime, move " + termtext.Name(d.RuntimeRoot) + " with the images to " + termtext.Name(d.Mountpoint) + ", and bind-mount it back"
}

// idleFor is nil if no disk can help.
func (s Surroundings) idleFor(r Disk) *IdleDisk {
	if s.Idle == nil || s.Idle.For != r.Device {
		return nil
	}
	return s.Idle
}

// forRemedies describes a disk to [fix.Machine].
func (s Status) forRemedies(r Disk) fix.Filesystem {
	f := s.Filesystem(r.Device)
	var layers uint64
	for _, c := range f.Classes {
		if slices.Contains([]string{node.ClassImages, node.ClassContainers, node.ClassDead, node.ClassSandboxes}, c.Class) {
			layers += r.Pick(c.Bytes, c.Inodes)
		}
	}
	return fix.Filesystem{
		Filesystem: f.Filesystem, Top: cmp.Or(f.Top, f.Mountpoint), HasImages: slices.Contains(f.Roles, fsstats.ImageFS),
		LayerShare: float64(layers) / float64(max(r.Capacity, 1)), SharesExtents: s.notable(r).SharedBytes > 0,
	}
}

// dockerLogs are those that matter on a disk.
func (s Surroundings) dockerLogs(r Disk) (out []docker.Log) {
	if s.Docker == nil || s.Docker.Device != r.Device || r.Inodes {
		return nil
	}
	for _, l := range s.Docker.Logs {
		if uint64(l.Bytes) > r.Capacity/50 {
			out = append(out, l)
		}
	}
	return out
}

// addDocker says what Docker's folders have in them.
func (s Surroundings) addDocker(out *Lines, r Disk) {
	var lines []string
	if u := s.Docker; u != nil && u.ImageDevice == r.Device {
		if u.Unused > 0 {
			lines = append(lines, termtext.Count(u.Unused, "unused image")+", the largest: "+termtext.Name(fitting(u.UnusedNames)))
		}
		if u.CacheBytes > 0 {
			lines = append(lines, signedBytes(u.CacheBytes)+" of unused build cache")
		}
		if u.Problem != "" {
			lines = append(lines, "what is unused is unknown: "+termtext.Name(u.Problem))
		}
	}
	for _, l := range s.dockerLogs(r) {
		lines = append(lines, signedBytes(l.Bytes)+" in the log of container "+termtext.Name(l.Container))
	}
	out.add("DOCKER", lines...)
}

// dockerSteps are Docker's own commands, with its own figures.
func (s Status) dockerSteps() []finding.Step {
	u := s.Docker
	if u == nil {
		return nil
	}
	steps := []finding.Step{{Device: u.ImageDevice, Bytes: u.CacheBytes, Risk: finding.Lossy, Roughly: true, Command: "docker builder prune -af", Text: "Docker's build cache; the next builds take longer"}}
	if strings.Contains(s.Runtime.Name, "docker") { // its images are the pods'
		return steps
	}
	return append(steps, finding.Step{
		Device: u.ImageDevice, Bytes: u.UnusedBytes, Risk: finding.Lossy, Roughly: true, Command: "docker image prune -af",
		Text: termtext.Count(u.Unused, "unused image") + "; any that no registry has is lost",
	})
}

// dockersImages says that known data is containerd's only in name.
func (s Status) dockersImages(name string) bool {
	return name == known.Containerd && s.noRuntime() && s.Docker != nil && s.Docker.InContainerd
}
