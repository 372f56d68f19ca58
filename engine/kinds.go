package engine

import "slices"

// Loss is what is lost with a kind of garbage.
type Loss int

// The losses, the least first.
const (
	LosesNothing Loss = iota
	LosesDownload
	LosesData
)

// GarbageKind is a kind of things that nothing uses.
type GarbageKind struct {
	// Name is that of `cleave prune`; empty if that does not delete it.
	Name string
	Loss Loss
	// Step deletes it unasked; empty if none does.
	Step Reclaim
}

// GarbageKinds lists all kinds in the order of deletion, which is that of their losses. Every command and every
// reclaim filters this list. An image that only dead containers use goes right after them.
func GarbageKinds() []GarbageKind {
	return []GarbageKind{
		{"", LosesNothing, OldMessages},
		{"leftovers", LosesNothing, Orphans},
		{"broken-pulls", LosesNothing, Orphans},

		{"images", LosesDownload, UnusedImages},
		{"unchecked-images", LosesDownload, UnusedImages},
		{"other-namespaces", LosesDownload, ""},

		{"old-containers", LosesData, DeadContainers}, // their logs are those of `kubectl logs --previous`
		{"finished-pods", LosesData, DeadContainers},
		{"rotated-logs", LosesData, OldLogs},
		{"journals", LosesData, HostFiles},
		{"host-logs", LosesData, HostFiles},
		{"core-dumps", LosesData, HostFiles},
		{"unpullable-images", LosesData, RemainingImages},
	}
}

// InOrder returns some steps in the order of [GarbageKinds], each once.
func InOrder(steps ...Reclaim) (out []Reclaim) {
	for _, k := range GarbageKinds() {
		if slices.Contains(steps, k.Step) && !slices.Contains(out, k.Step) {
			out = append(out, k.Step)
		}
	}
	return out
}
