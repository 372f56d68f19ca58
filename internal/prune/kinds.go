// Package prune is `cleave prune`: it picks from the Reclaimer's survey what a person has allowed, says what that
// frees, has it deleted, and reports what the disks have gained.
package prune

import (
	"slices"

	"github.com/cleave-cri/cleave/reclaim"
)

// kind describes a kind of garbage.
type kind struct {
	reclaim.Kind
	// one and many name its items.
	one, many string
	// price is what is lost with it. A kind without one is deleted by default.
	price string
}

// kinds are in the order in which they are picked, the cheapest first.
func kinds() []kind {
	return []kind{
		{reclaim.Leftovers, "leftover", "leftovers", ""},
		{reclaim.BrokenPulls, "broken pull", "broken pulls", ""},
		{reclaim.OldContainers, "old container", "old containers", ""},
		{reclaim.PullableImages, "unused image", "unused images", ""},
		{reclaim.UncheckedImages, "unchecked image", "unchecked images", "a pod that is waiting to start may have to pull its image again"},
		{reclaim.FinishedPods, "finished pod", "finished pods", "their logs and the files in their containers are lost"},
		{reclaim.RotatedLogs, "rotated log of a pod", "rotated logs of pods", "lines that were not shipped are lost"},
		{reclaim.Journals, "archived journal", "archived journals", "journalctl loses the older entries"},
		{reclaim.HostLogs, "rotated log of the host", "rotated logs of the host", "lines that were not shipped are lost"},
		{reclaim.CoreDumps, "core dump", "core dumps", "those crashes can no longer be debugged"},
		{reclaim.OtherNamespaces, "unused image outside Kubernetes", "unused images outside Kubernetes", "Docker, BuildKit or ctr has to pull them again"},
		{reclaim.UnpullableImages, "image that can't be pulled again", "images that can't be pulled again", "they may have to be imported, built or tagged again"},
	}
}

func rank(k reclaim.Kind) int {
	return slices.IndexFunc(kinds(), func(other kind) bool { return other.Kind == k })
}

// Optional are the kinds that are deleted only if they are named.
func Optional() (names []string) {
	for _, k := range kinds() {
		if k.price != "" {
			names = append(names, string(k.Kind))
		}
	}
	return names
}
