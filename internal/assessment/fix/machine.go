package fix

import (
	"slices"
	"strings"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/assessment/finding"
)

// Machine says which remedies can work on a machine. Its zero value promises none.
type Machine struct {
	// Installs says that `cleave install` can move the images.
	Installs bool `json:"installs,omitempty"`
	// AvailableMemoryBytes is the kernel's MemAvailable.
	AvailableMemoryBytes int64 `json:"availableMemoryBytes,omitempty"`
	// Snapshotter is the one that containerd uses for pods.
	Snapshotter string `json:"snapshotter,omitempty"`
	// Root is containerd's root. NewRoot is set if that is in memory, and a disk has room for it.
	Root    string   `json:"root,omitempty"`
	NewRoot *NewRoot `json:"newRoot,omitempty"`
	// Config is nil unless a command can change containerd's settings: containerd and the kubelet are units of their usual
	// names, crictl and ctr are there, and the file is writable.
	Config *ContainerdConfig `json:"containerdConfig,omitempty"`
}

// ContainerdConfig is what containerd's configuration file says.
type ContainerdConfig struct {
	Path string `json:"path"`
	// RootLine is the number of the line that sets Root. It is 0 if Root is the default.
	Root     string `json:"root"`
	RootLine int    `json:"rootLine,omitempty"`
	// Snapshotters are the values of all keys of that name.
	Snapshotters []string `json:"snapshotters,omitempty"`
	// DiscardsDownloads says that an image can't be unpacked again without a pull.
	DiscardsDownloads bool `json:"discardsDownloads,omitempty"`
}

// Filesystem is a disk that is short or nearly full, as far as remedies for the machine depend on it.
type Filesystem struct {
	fsstats.Filesystem
	// Top is the mount point that shows most of it.
	Top string
	// HasImages says that containerd's layers are on it. LayerShare is the share of its capacity that they take.
	HasImages  bool
	LayerShare float64
	// SharesExtents says that its files take much less space than their sizes.
	SharesExtents bool
}

// ForStore returns the lasting steps for a disk that is short because of where or how containerd stores layers; none if that
// is not the cause.
func (m Machine) ForStore(f Filesystem) []finding.Step {
	if !f.HasImages {
		return nil
	}
	return slices.Concat(m.leaveMemory(f), m.stopCopying(f))
}

// LargerDisk is the lasting step for images that are all needed.
func (m Machine) LargerDisk(device string) finding.Step {
	if m.Installs {
		return Lasting(device, "", "give the images a larger disk, or a second disk (`cleave install --images`)")
	}
	return Lasting(device, "", "give the images a larger disk, or mount a second disk at the runtime's root")
}

// Lasting returns a step that makes no room now, but keeps a disk from filling again.
func Lasting(device, command, text string) finding.Step {
	return finding.Step{Device: device, Command: command, Text: "lasting: " + text, Risk: finding.Ask, Lasting: true}
}

// withoutPods returns a command that removes the node's pods, and then runs others. containerd and the kubelet are started
// again even if one of them fails, and the exit code is then that of the failure.
func withoutPods(commands ...string) string {
	all := append([]string{"systemctl stop kubelet", "crictl -t 1m rmp -fa"}, commands...)
	return "(" + strings.Join(all, " && ") + "; code=$?; systemctl start containerd kubelet && exit $code)"
}

// roomToStopPods is what containerd's disk must have available for a command of [withoutPods].
const roomToStopPods = 4 << 20

// drainFirst is the warning for a command of [withoutPods].
const drainFirst = "Drain the node first: this restarts all of its pods"
