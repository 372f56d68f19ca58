// Package prune is `cleave prune`: it picks from the Reclaimer's survey what a person has allowed, says what that
// frees, has it deleted, and reports what the disks have gained.
package prune

import (
	"slices"
	"strings"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/internal/assessment/fix"
	"github.com/cleave-cri/cleave/reclaim"
)

// kind describes a kind of garbage.
type kind struct {
	// one and many name its items.
	one, many string
	traits    traits
	// price is what is lost with it, or at risk.
	price string
}

// traits say how a kind is deleted.
type traits uint8

const (
	// plainFiles can be deleted while containerd has no space to record a deletion.
	plainFiles traits = 1 << iota
	// irreplaceable data may be needed again, so a person should see the list first.
	irreplaceable
	// byDefault needs no --include.
	byDefault
)

func has(k reclaim.Kind, t traits) bool { return kinds[k].traits&t != 0 }

// Irreplaceable says whether the offer includes a kind that should not be deleted unseen.
func (o Offer) Irreplaceable() bool {
	return slices.ContainsFunc(o.Include, func(name string) bool { return has(reclaim.Kind(name), irreplaceable) })
}

// kinds describes those of [engine.GarbageKinds] that have a name.
var kinds = map[reclaim.Kind]kind{
	reclaim.Leftovers:        {"leftover", "leftovers", byDefault, ""},
	reclaim.BrokenPulls:      {"broken pull", "broken pulls", byDefault, ""},
	reclaim.OldContainers:    {"old container", "old containers", byDefault, fix.LostLogs},
	reclaim.PullableImages:   {"unused image", "unused images", byDefault, ""},
	reclaim.UncheckedImages:  {"unchecked image", "unchecked images", 0, "a pod may need one of them, and its pull may fail"},
	reclaim.FinishedPods:     {"finished pod", "finished pods", plainFiles, "their logs and the files in their containers are lost"},
	reclaim.RotatedLogs:      {"rotated log of a pod", "rotated logs of pods", plainFiles, "lines that were not shipped are lost"},
	reclaim.Journals:         {"archived journal", "archived journals", plainFiles, "journalctl loses the older entries"},
	reclaim.HostLogs:         {"rotated log of the host", "rotated logs of the host", plainFiles, "lines that were not shipped are lost"},
	reclaim.CoreDumps:        {"core dump", "core dumps", plainFiles, "those crashes can no longer be debugged"},
	reclaim.OtherNamespaces:  {"unused image outside Kubernetes", "unused images outside Kubernetes", 0, "Docker, BuildKit or ctr has to pull them again"},
	reclaim.UnpullableImages: {"image that can't be pulled again", "images that can't be pulled again", irreplaceable, "this node may have the only copy"},
}

// rank is the place of a kind in the order of deletion.
func rank(k reclaim.Kind) int {
	return slices.IndexFunc(engine.GarbageKinds(), func(other engine.GarbageKind) bool { return other.Name == string(k) })
}

// LosesData says whether more than a download is lost with some item.
func (list Items) LosesData() bool {
	return slices.ContainsFunc(list, func(i Item) bool { return engine.GarbageKinds()[rank(i.Kind)].Loss == engine.LosesData })
}

// Price names each loss of the items, and their doubts.
func (list Items) Price() string {
	var parts []string
	for _, some := range slices.Backward(list.byKind()) {
		if price := kinds[some[0].Kind].price; price != "" && !slices.Contains(parts, price) {
			parts = append(parts, price)
		}
	}
	return strings.Join(append(parts, list.doubts()...), "; ")
}

// Optional are the kinds that are deleted only if they are named.
func Optional() (names []string) {
	for _, k := range engine.GarbageKinds() {
		if k.Name != "" && !has(reclaim.Kind(k.Name), byDefault) {
			names = append(names, k.Name)
		}
	}
	return names
}
