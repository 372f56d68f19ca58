// Package detect turns the facts about a node into findings. Each kind has a small pure function in a file of its own, and a
// row in the list below. It builds for every system, so the plugin uses it too.
//
// To add a kind, copy nearlimit.go, add its row with the kinds that it hides, and a case to TestAll. The verdict, doctor, the
// plugin, the page and the metrics then show it. A new fact about whether pods can start is gathered in internal/node/health;
// other facts come through view.Status.Detect. An older daemon does not send a new fact, so conclude nothing from an absent one.
package detect

import (
	"cmp"
	"slices"

	"github.com/cleave-cri/cleave/internal/assessment/finding"
)

// detector finds the problems of one kind.
type detector struct {
	kind finding.Kind
	find func(Facts) []finding.Finding
	// hides are the kinds that follow from a finding of this kind, if both are about one disk or either is about none.
	// Only a finding that is at least as grave hides another.
	hides []finding.Kind
}

// detectors returns all of them. Among findings of one severity this is the order, so a cause comes before its symptoms.
func detectors() []detector {
	podSymptoms := []finding.Kind{PodsFail, PodsStall, PodsWait, NotReady, CutOff}
	nodeSymptoms := append([]finding.Kind{RuntimeDown, KubeletDown, SnapshotterDown, SandboxImage}, podSymptoms...)
	diskSymptoms := append([]finding.Kind{DatabaseDamaged, RootReplaced, Directory, FilesystemErrors, Stuck, InstallStopped, Soon, Tight}, nodeSymptoms...)
	return []detector{
		{DeviceGone, deviceGone, append([]finding.Kind{IOErrors, ReadOnly}, diskSymptoms...)},
		{IOErrors, ioErrors, append([]finding.Kind{ReadOnly}, diskSymptoms...)},
		{ReadOnly, readOnly, diskSymptoms},
		{Stuck, stuck, nodeSymptoms},
		{Frozen, frozen, nodeSymptoms},
		{InstallStopped, installStopped, append([]finding.Kind{NotMounted, Directory}, nodeSymptoms...)},
		{NotMounted, notMounted, append([]finding.Kind{Directory}, nodeSymptoms...)},
		{DatabaseDamaged, databaseDamaged, append([]finding.Kind{InstallStopped}, nodeSymptoms...)},
		{DatabaseLocked, databaseLocked, nodeSymptoms},
		{RootReplaced, rootReplaced, append([]finding.Kind{Directory}, nodeSymptoms...)},
		{MountedOver, mountedOver, nodeSymptoms},
		{Directory, directory, nodeSymptoms},
		{RuntimeDown, runtimeDown, append([]finding.Kind{KubeletDown}, podSymptoms...)},
		{SnapshotterDown, snapshotterDown, podSymptoms},
		{KubeletDown, kubeletDown, podSymptoms},
		{SandboxImage, sandboxImage, podSymptoms},
		{LayersTruncated, layersTruncated, podSymptoms},
		{LostContainers, lostContainers, nil},
		{Short, short, nil},
		{StorageBroken, storageBroken, podSymptoms},
		{CutOff, cutOff, []finding.Kind{DiskPressure}},
		{NotReady, notReady, []finding.Kind{PodsFail, PodsStall, PodsWait}},
		{PodsFail, podsFail, nil},
		{PodsStall, podsStall, []finding.Kind{PodsWait}},
		{CallFails, callFails, nil},
		{PullFails, pullFails, nil},
		{KernelLimit, kernelLimit, nil},
		{NoSpace, noSpace, nil},
		{DiskPressure, diskPressure, nil},
		{FilesystemErrors, filesystemErrors, nil},
		{Undone, undone, nil},
		{Held, held, nil},
		{PullRefused, pullRefused, nil},
		{MemoryVolume, memoryVolume, nil},
		{VolumeNotMounted, volumeNotMounted, nil},
		{PodsWait, podsWait, nil},
		{Soon, soon, nil},
		{Unpullable, unpullable, nil},
		{RepeatedImage, repeatedImage, nil},
		{Tight, tight, nil},
		{NearLimit, nearLimit, nil},
	}
}

// All returns the findings of a node, the gravest first, without those that follow from others.
func All(facts Facts) finding.Findings {
	var all finding.Findings
	hides := map[finding.Kind][]finding.Kind{}
	for _, d := range detectors() {
		hides[d.kind] = d.hides
		for _, f := range d.find(facts) {
			f.Kind = d.kind
			all = append(all, f)
		}
	}
	shown := all.Where(func(symptom finding.Finding) bool {
		return !slices.ContainsFunc(all, func(cause finding.Finding) bool {
			return slices.Contains(hides[cause.Kind], symptom.Kind) && mayExplain(cause, symptom)
		})
	})
	slices.SortStableFunc(shown, func(a, b finding.Finding) int { return cmp.Compare(a.Severity.Rank(), b.Severity.Rank()) })
	return shown
}

func mayExplain(cause, symptom finding.Finding) bool {
	related := cause.Device == "" || symptom.Device == "" || cause.Device == symptom.Device
	return related && cause.Severity.Rank() <= symptom.Severity.Rank()
}
