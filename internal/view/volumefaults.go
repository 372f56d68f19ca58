package view

import (
	"fmt"

	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

func memoryName(v assessment.MemoryVolume) string {
	if v.Volume == "" {
		return "/dev/shm of " + termtext.Name(v.Pod)
	}
	return "memory volume " + termtext.Name(v.Volume) + " of " + termtext.Name(v.Pod)
}

// VolumeWarnings words the memory volumes that are full, and the volumes that are not mounted.
func (s Status) VolumeWarnings() (lines []string) {
	for _, v := range s.FullInMemory {
		lines = append(lines, fmt.Sprintf("%s is full: %s free of %s", memoryName(v), termtext.Bytes(v.AvailableBytes), termtext.Bytes(v.CapacityBytes)))
	}
	for _, v := range s.Unmounted {
		lines = append(lines, fmt.Sprintf("%s of %s has %s on the node's disk %s, because nothing is mounted on %s",
			termtext.Name(v.Name), termtext.Name(v.Owner), termtext.Bytes(v.Bytes), termtext.Name(s.Filesystem(v.Device).Label()), termtext.Name(v.Mountpoint)))
	}
	if most := 2 * shown; len(lines) > most {
		lines = append(lines[:most], fmt.Sprintf("and %d more (`cleave status -o json`)", len(lines)-most))
	}
	return lines
}

func (s Status) addVolumeFaults(out *Lines) {
	for _, line := range s.VolumeWarnings() {
		out.add("VOLUME", line)
	}
}

// volumeSteps say what to do about the first few of them. No command on the node mends them.
func (s Status) volumeSteps() (steps []finding.Step) {
	for _, v := range s.FullInMemory[:min(len(s.FullInMemory), shown)] {
		remedy := "mount an emptyDir with `medium: Memory` and a larger sizeLimit at /dev/shm"
		if v.Volume != "" {
			remedy = "raise the sizeLimit of its emptyDir " + termtext.Name(v.Volume) + ", which has `medium: Memory`"
		}
		steps = append(steps, finding.Step{Risk: finding.Ask, Text: "ask the owner of " + termtext.Name(v.Pod) + " to " + remedy + "; it counts toward the pod's memory limit"})
	}
	for _, v := range s.Unmounted[:min(len(s.Unmounted), shown)] {
		steps = append(steps, finding.Step{
			Device: v.Device, Bytes: int64(v.Bytes), Risk: finding.Ask,
			Text: "ask the owner of " + termtext.Name(v.Name) + " to back up its data before the pod is deleted or the volume is mounted: this may be the only copy",
		})
	}
	return steps
}
