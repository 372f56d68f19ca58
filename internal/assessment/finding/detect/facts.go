package detect

import (
	"time"

	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/assessment/enospc"
	"github.com/cleave-cri/cleave/internal/assessment/episode"
	"github.com/cleave-cri/cleave/internal/assessment/podusage"
)

// Facts are what is known of a node. Any of them may be missing, and nothing is concluded from a missing one.
type Facts struct {
	Now         time.Time
	Disks       assessment.Disks
	Filesystems []Filesystem
	// KubeletFound says that a kubelet runs. NoRuntime says that the machine is no node, and has only disks.
	KubeletFound, NoRuntime bool
	Conditions              Conditions
	Health                  Health

	// InstallStopped says why the disks of cleave's install keep all pods from starting, and what to run.
	InstallStopped string
	// Undone lists what `cleave install` has set up and is no longer in effect.
	Undone []string
	Held   []assessment.Hold

	FailingPods  []enospc.Failure
	KernelLimits []enospc.Limit
	// FailedCall is the last call to the runtime that has failed for lack of space.
	FailedCall *Event
	// FailedCallIsPull says that this call was the pull of an image.
	FailedCallIsPull bool
	// RefusedPulls are the pulls of the last minutes that did not fit, the newest last.
	RefusedPulls []Event

	Volumes    assessment.VolumeFaults
	NearLimits []podusage.NearLimit
	Unpullable UnpullableImages
	// RepeatedImages are those that the kubelet keeps deleting, the most often first.
	RepeatedImages []episode.RepeatedImage
}

// Filesystem is one whose space is assessed.
type Filesystem struct {
	Device string
	// Name says which it is and what it holds, Label only which it is.
	Name, Label string
	// Essential says that every pod needs it.
	Essential bool
	// Stuck says that it does not answer.
	Stuck bool
	// Minimum says when it is short where the kubelet has no threshold.
	Minimum assessment.Lines
}

// Conditions are the node's, at the API server.
type Conditions struct {
	// Unknown says that the API server was asked, and has not answered.
	Unknown bool
	// DiskPressureSince is nil if the node does not have that condition.
	DiskPressureSince *time.Time
	// PressureByCleave is why cleave has set that condition; empty if the kubelet has.
	PressureByCleave string
	// NotReady is the message of the condition Ready, if that is not true.
	NotReady string
	// StorageBroken is the message of [BrokenCondition], if that is true. It is only for those who can't check the node.
	StorageBroken string
}

// Event is something that has happened, in words that are safe to print.
type Event struct {
	At   time.Time
	Text string
}

// UnpullableImages are the unused images that no registry has.
type UnpullableImages struct {
	Names []string
	// Device is the filesystem of images, and CollectedAtPercent how full it gets before the kubelet deletes some.
	Device             string
	CollectedAtPercent int32
	// Protected says that the kubelet leaves them alone. Filling says that their disk is filling.
	Protected, Filling bool
}

func (f Facts) filesystem(device string) Filesystem {
	for _, fs := range f.Filesystems {
		if fs.Device == device {
			return fs
		}
	}
	return Filesystem{Device: device, Name: device, Label: device}
}
