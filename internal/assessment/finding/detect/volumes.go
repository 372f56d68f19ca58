package detect

import (
	"fmt"

	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// MemoryVolume is a pod's /dev/shm or emptyDir in memory that is full. It is on no disk.
const MemoryVolume finding.Kind = "memory-volume"

// VolumeNotMounted is a persistent volume whose data is on a disk of the node, because its own is not mounted.
const VolumeNotMounted finding.Kind = "volume-not-mounted"

// mostAsked is for how many volumes of a kind there is a step.
const mostAsked = 3

func memoryVolume(facts Facts) (found []finding.Finding) {
	for i, v := range facts.Volumes.FullInMemory {
		f := finding.Finding{Severity: finding.Warning, Label: "VOLUME"}
		f.Summary = fmt.Sprintf("%s is full: %s free of %s", v.Name(), termtext.Bytes(v.AvailableBytes), termtext.Bytes(v.CapacityBytes))
		f.Headline = "A pod's /dev/shm or memory volume is full, though no known disk is below its threshold."
		if i < mostAsked {
			f.Steps = []finding.Step{{Risk: finding.Ask, Text: "ask the owner of " + termtext.Name(v.Pod) + " to " + memoryRemedy(v)}}
		}
		found = append(found, f)
	}
	return found
}

// memoryRemedy goes by what sets the size: the kubelet takes the lowest of the sizeLimit, the pod's memory limit and the node's memory.
func memoryRemedy(v assessment.MemoryVolume) string {
	const counted = "; it counts toward the pod's memory limit"
	emptyDir := "its emptyDir " + termtext.Name(v.Volume) + ", which has `medium: Memory`"
	switch {
	case v.Volume == "":
		return "mount an emptyDir with `medium: Memory` and a larger sizeLimit at /dev/shm" + counted
	case v.SizedBy == assessment.BySizeLimit:
		return "raise the sizeLimit of " + emptyDir + counted
	case v.SizedBy == assessment.ByMemoryLimit:
		return "raise the pod's memory limit: that sets the size of " + emptyDir
	}
	return "raise the pod's memory limit, and the sizeLimit if there is one: the lower sets the size of " + emptyDir
}

func volumeNotMounted(facts Facts) (found []finding.Finding) {
	for i, v := range facts.Volumes.Unmounted {
		f := finding.Finding{Severity: finding.Warning, Label: "VOLUME", Device: v.Device}
		f.Summary = fmt.Sprintf("%s of %s has %s on the node's disk %s, because nothing is mounted on %s",
			termtext.Name(v.Name), termtext.Name(v.Owner), termtext.Bytes(v.Bytes), termtext.Name(facts.filesystem(v.Device).Label), termtext.Name(v.Mountpoint))
		if i < mostAsked {
			f.Steps = []finding.Step{{
				Device: v.Device, Bytes: clamp.Int64(v.Bytes), Risk: finding.Ask,
				Text: "ask the owner of " + termtext.Name(v.Name) + " to back up its data before the pod is deleted or the volume is mounted: this may be the only copy",
			}}
		}
		found = append(found, f)
	}
	return found
}
