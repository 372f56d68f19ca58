package reclaim

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"cmp"

	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// Kind is a kind of [Garbage]. Its value is that of `cleave prune --include`.
type Kind string

// The kinds. The engine has their order.
const (
	Leftovers        Kind = "leftovers"
	BrokenPulls      Kind = "broken-pulls"
	OldContainers    Kind = "old-containers"
	PullableImages   Kind = "images"
	UncheckedImages  Kind = "unchecked-images"
	FinishedPods     Kind = "finished-pods"
	RotatedLogs      Kind = "rotated-logs"
	Journals         Kind = "journals"
	HostLogs         Kind = "host-logs"
	CoreDumps        Kind = "core-dumps"
	OtherNamespaces  Kind = "other-namespaces"
	UnpullableImages Kind = "unpullable-images"
)

// Garbage is something that nothing uses, and that a person may ask cleave to delete.
type Garbage struct {
	Kind Kind
	// Also is a second kind that has to be allowed for it; empty for most.
	Also Kind
	// ID is unique. Name is for people: the containers and sandboxes of a finished pod share theirs.
	ID, Name string
	// Doubt is what speaks against pulling an image again, or what was not checked.
	Doubt string
	// Unsure says that an answer of its registry might make it a lesser loss.
	Unsure bool
	// Since is when it was pulled, last ran or was last written.
	Since time.Time
	// After are the IDs of garbage that has to go first, such as the containers of an image.
	After []string
	// Files is its usage outside of the images' store, by a name that is the same for the same files. Object is what
	// it is in that store.
	Files  map[string]inventory.Figure
	Object inventory.Ref

	// downloads are those of a broken pull.
	downloads []inventory.Ingest
	// remove checks it again, and deletes it.
	remove func(context.Context) error
}

// KeptError is the reason for which the second look keeps something.
type KeptError struct{ error }

// kept is the result of a deletion that the second look has stopped. What is gone already counts as deleted.
func kept(why error) error {
	if why == errGone { //nolint:errorlint // wrapped, it is one of several possible reasons
		return nil
	}
	return KeptError{why}
}

// Delete checks the garbage again, and deletes it. Once begun it is completed, even if ctx ends. The space of
// containerd's objects comes free with [Deleter.Collect]. It may be called for several items at once.
func (g Garbage) Delete(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), deleteTimeout)
	defer cancel()
	return g.remove(ctx)
}

// ErrUnsure is the problem of a survey that has found all images, but is [Garbage.Unsure] of some.
var ErrUnsure = errors.New("some stay until their registry confirms them")

// Survey is all garbage of a node.
type Survey struct {
	// Garbage has each item after those that have to go first.
	Garbage []Garbage
	// Picture is that of containerd's store; nil if it could not be read.
	Picture *inventory.Picture
	// Problems say what was not searched, and why.
	Problems []error
}

// Survey finds all garbage, and changes nothing.
func (r *Reclaimer) Survey(ctx context.Context) (s Survey) {
	add := func(what string, find func(context.Context) ([]Garbage, error)) {
		found, err := find(ctx)
		if err != nil {
			s.Problems = append(s.Problems, fmt.Errorf("%s: %w", what, err))
		}
		slices.SortStableFunc(found, func(a, b Garbage) int { return a.Since.Compare(b.Since) })
		s.Garbage = append(s.Garbage, found...)
	}
	add("logs of pods", r.logGarbage)
	add("files of the host", r.hostGarbage)
	if r.Files.Down != nil {
		add("files of the runtime", r.offlineGarbage)
		s.Problems = append(s.Problems, r.Files.Down)
		return s
	}
	unknownPods := r.Demand.Unknown(ctx) // it waits for their list, which the containers need too
	add("containers", r.containerGarbage)
	add("images", func(ctx context.Context) ([]Garbage, error) {
		look := &recent[imageLook]{read: r.lookAtImages}
		first, err := look.get(ctx)
		if err != nil {
			return nil, err
		}
		s.Picture, unknownPods = first.picture, cmp.Or(first.unknownPods, unknownPods)
		return r.imageGarbage(ctx, first, look, s.Garbage)
	})
	if unknownPods != nil {
		s.Problems = append(s.Problems, fmt.Errorf("pods: %w", unknownPods))
	}
	if s.Picture != nil {
		add("leftovers", func(ctx context.Context) ([]Garbage, error) { return r.Orphans.garbage(ctx, s.Picture) })
	}
	add("layers", r.strandedGarbage)
	return s
}
