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
	traits    traits
	// price is what is lost with it. A kind without one is deleted by default.
	price string
}

// traits are what advice needs to know about a kind that has a price.
type traits uint8

const (
	// plainFiles can be deleted while containerd has no space to record a deletion.
	plainFiles traits = 1 << iota
	// irreplaceable data may be needed again, so a person should see the list first.
	irreplaceable
)

func has(k reclaim.Kind, t traits) bool {
	return slices.ContainsFunc(kinds(), func(other kind) bool { return other.Kind == k && other.traits&t != 0 })
}

// Irreplaceable says whether the offer includes a kind that should not be deleted unseen.
func (o Offer) Irreplaceable() bool {
	return slices.ContainsFunc(o.Include, func(name string) bool { return has(reclaim.Kind(name), irreplaceable) })
}

// kinds are in the order in which they are picked, the cheapest first.
func kinds() []kind {
	return []kind{
		{reclaim.Leftovers, "leftover", "leftovers", 0, ""},
		{reclaim.BrokenPulls, "broken pull", "broken pulls", 0, ""},
		{reclaim.OldContainers, "old container", "old containers", 0, ""},
		{reclaim.PullableImages, "unused image", "unused images", 0, ""},
		{reclaim.UncheckedImages, "unchecked image", "unchecked images", 0, "a pod that is waiting to start may have to pull its image again"},
		{reclaim.FinishedPods, "finished pod", "finished pods", plainFiles, "their logs and the files in their containers are lost"},
		{reclaim.RotatedLogs, "rotated log of a pod", "rotated logs of pods", plainFiles, "lines that were not shipped are lost"},
		{reclaim.Journals, "archived journal", "archived journals", plainFiles, "journalctl loses the older entries"},
		{reclaim.HostLogs, "rotated log of the host", "rotated logs of the host", plainFiles, "lines that were not shipped are lost"},
		{reclaim.CoreDumps, "core dump", "core dumps", plainFiles, "those crashes can no longer be debugged"},
		{reclaim.OtherNamespaces, "unused image outside Kubernetes", "unused images outside Kubernetes", 0, "Docker, BuildKit or ctr has to pull them again"},
		{reclaim.UnpullableImages, "image that can't be pulled again", "images that can't be pulled again", irreplaceable, "they may have to be imported, built or tagged again, or their registry is down"},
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
