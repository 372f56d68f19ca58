package reclaim

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"cmp"

	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// namingTime is how long after its first name an image has all that its pull gives it.
const namingTime = time.Second

// ImageDemand knows which images the node's pods are going to need. It takes the place of an [ImageLock] where the
// kubelet's calls can't be seen.
type ImageDemand interface {
	// Wanted names a pod that needs an image, or whose successor could not pull it; nil if none is known.
	Wanted(names []string) error
	// Unknown says why pods may be waiting to start whose images are not known; nil if none can be.
	Unknown(ctx context.Context) error
}

// imageLook is one reading of all images and their users.
type imageLook struct {
	picture *inventory.Picture
	// held are the names of images that the CRI pins, or has mounted into a container.
	held        map[string]bool
	unknownPods error
}

func (r *Reclaimer) lookAtImages(ctx context.Context) (look imageLook, err error) {
	r.Store.Forget(ctx)
	if look.picture, err = r.Store.Picture(ctx, 0, nil); err != nil {
		return look, err
	}
	if unread := look.picture.Unread; len(unread) > 0 { // a user may be in that part, and layers would stay (CTD-63)
		return look, errors.New(unread[0])
	}
	listed, err := r.Images.list(ctx)
	if err != nil {
		return look, err
	}
	look.held, look.unknownPods = map[string]bool{}, r.Demand.Unknown(ctx)
	for _, image := range listed {
		look.held[image.GetId()] = image.GetPinned()
	}
	users, err := r.Images.users(ctx)
	for _, u := range users {
		for _, name := range u.Volumes {
			look.held[name] = true
		}
	}
	return look, err
}

// needed says why an image stays even when its users are gone; nil if it need not.
func (r *Reclaimer) needed(look imageLook, image inventory.Image) error {
	names, ofCRI := append([]string{image.ID}, image.Names...), image.Namespace == r.Namespace
	switch {
	case image.Pinned, ofCRI && slices.ContainsFunc(names, func(name string) bool { return look.held[name] }):
		return errPinned
	case r.Images.Keep.Matches(image.Names...):
		return errKeep
	case !ofCRI:
		return nil
	case look.unknownPods != nil && !image.Repullable:
		return look.unknownPods // such a pod could never start
	}
	return r.Demand.Wanted(names)
}

// judgeImage says what garbage an image is that is not needed. also is [Garbage.Also].
func (r *Reclaimer) judgeImage(look imageLook, e evidence, image inventory.Image) (o origin, also Kind) {
	switch ofCRI := image.Namespace == r.Namespace; {
	case !ofCRI && image.Repullable:
		return origin{kind: OtherNamespaces, doubt: "not checked: other tools have their own ways to registries"}, ""
	case !ofCRI:
		return origin{kind: UnpullableImages}, OtherNamespaces
	}
	switch o = e.origin(look.picture, image); {
	case look.unknownPods == nil:
	case o.kind == UnpullableImages:
		also = UncheckedImages
	default:
		o.kind = UncheckedImages
	}
	return o, also
}

// imageGarbage lists the images that have no users but other garbage. The error says which answers are missing.
func (r *Reclaimer) imageGarbage(ctx context.Context, first imageLook, again *recent[imageLook], others []Garbage) (out []Garbage, _ error) {
	dead := map[string]bool{}
	for _, g := range others {
		dead[g.ID] = true
	}
	unused := slices.DeleteFunc(slices.Clone(first.picture.Images), func(image inventory.Image) bool {
		// No specification names the image of a sandbox, and the next pod needs it.
		return slices.ContainsFunc(image.Users, func(u inventory.User) bool { return u.Kind != inventory.UserContainer || !dead[u.ID] }) || r.needed(first, image) != nil
	})
	e, unknown := r.evidenceFor(ctx, first.picture, unused), map[string]bool{}
	later := &recent[evidence]{read: func(ctx context.Context) (evidence, error) {
		return r.evidenceFor(ctx, first.picture, unused), ctx.Err()
	}}
	for _, image := range unused {
		o, also := r.judgeImage(first, e, image)
		if o.unknown {
			unknown[strings.TrimPrefix(o.doubt, "not checked: ")] = true
		}
		g := Garbage{Kind: o.kind, Also: also, Doubt: o.doubt, Unsure: o.unknown, ID: image.Namespace + "/" + image.ID, Name: imageName(image), Object: inventory.Ref{Namespace: image.Namespace, Image: image.ID}}
		if image.Namespace != r.Namespace {
			g.Name += " in namespace " + image.Namespace
		}
		for _, u := range image.Users {
			g.After = append(g.After, u.ID)
		}
		records := first.picture.Records(image.Key)
		g.Since = first.picture.PulledAt(image.Key)
		g.remove = func(ctx context.Context) error { return r.removeImage(ctx, again, later, g, records) }
		out = append(out, g)
	}
	if len(unknown) > 0 {
		return out, fmt.Errorf("%w: %s", ErrUnsure, strings.Join(slices.Sorted(maps.Keys(unknown)), "; "))
	}
	return out, nil
}

// removeImage deletes an image if it is still the same garbage. Its records, the containers that were created from it
// and the pods that want it are checked at this moment, all else by a recent reading.
func (r *Reclaimer) removeImage(ctx context.Context, again *recent[imageLook], later *recent[evidence], g Garbage, records []inventory.Record) error {
	// A pull records an image's names one by one, so the plan may have only the first of them.
	settled := g.Since.Add(namingTime)
	if g.Since.After(time.Now()) { // the clock was set back
		settled = time.Time{}
	}
	e, err := later.get(ctx) // first, since it may take seconds
	if err != nil {
		return err
	}
	look, err := again.after(ctx, settled)
	if err != nil {
		return fmt.Errorf("look at it again: %w", err)
	}
	image, ok := look.picture.Image(inventory.Key{Namespace: g.Object.Namespace, ID: g.Object.Image})
	if !ok {
		return kept(errGone)
	}
	unplanned := func(a inventory.Record) bool { // some may be gone: an attempt can run out of space halfway
		return !slices.ContainsFunc(records, func(b inventory.Record) bool {
			return a.Name == b.Name && a.CreatedAt.Equal(b.CreatedAt) && maps.Equal(a.Labels, b.Labels)
		})
	}
	o, also := r.judgeImage(look, e, image)
	switch err := r.needed(look, image); {
	case err != nil:
		return kept(err)
	case o.kind != g.Kind && o.kind != PullableImages, also != "" && also != g.Also:
		return kept(fmt.Errorf("it now counts as %s", cmp.Or(also, o.kind)))
	case slices.ContainsFunc(look.picture.Records(image.Key), unplanned):
		return kept(errChanged)
	case slices.ContainsFunc(image.Users, func(u inventory.User) bool { return !slices.Contains(g.After, u.ID) }):
		return kept(errInUse)
	}
	err = r.StoreOf(image.Namespace).RemoveImage(ctx, records, false)
	if errors.Is(err, snapshot.ErrChanged) {
		return kept(err)
	}
	return err
}

// imageName has all tags of an image, or else a name with a digest.
func imageName(image inventory.Image) string {
	if tags := slices.DeleteFunc(slices.Clone(image.Names), func(name string) bool { return strings.Contains(name, "sha256:") }); len(tags) > 0 {
		return strings.Join(tags, ", ")
	}
	return slices.MaxFunc(image.Names, func(a, b string) int { return len(a) - len(b) })
}
