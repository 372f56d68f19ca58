package daemon

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/internal/wait"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

const (
	// unpullableEvery is how often images are listed without a sign of a change, unpullableGap the
	// shortest time between two lists.
	unpullableEvery, unpullableGap = 5 * time.Minute, 2 * time.Second
	// unpullableTimeout bounds a question about one image, or the list.
	unpullableTimeout = 15 * time.Second
)

// unpullable knows which of the node's images can't be pulled again, and reports their loss.
type unpullable struct {
	cri runtimeapi.ImageServiceClient
	// read reads an image from containerd's store, by its names.
	read func(ctx context.Context, names []string) (inventory.Image, error)
	lost func(explain.Event)

	// images are all of them, by ID; nil before the first list.
	images  atomic.Pointer[map[string]imageOrigin]
	changed chan struct{}
	// protected says whether the kubelet is told that they are pinned, and whether that has ended because
	// their disk is filling; nil where it never is.
	protected func() (pinned, filling bool)
}

type imageOrigin struct {
	// names are its tags and digests: with others it may have another origin.
	names      []string
	unpullable bool
	// pinned says that the runtime itself pins it.
	pinned bool
}

// all are the images of the last list. The caller must not change them.
func (u *unpullable) all() map[string]imageOrigin {
	return *cmp.Or(u.images.Load(), new(map[string]imageOrigin))
}

// has says whether an image can't be pulled again. For an unknown image it returns false and
// requests a new list: the kubelet deletes none that is new to it. It does not block.
func (u *unpullable) has(id string) bool {
	image, known := u.all()[id]
	if !known {
		u.refresh()
	}
	return image.unpullable
}

// any says whether there is such an image that the runtime does not pin itself.
func (u *unpullable) any() bool {
	for _, image := range u.all() {
		if image.unpullable && !image.pinned {
			return true
		}
	}
	return false
}

// refresh brings the next list forward.
func (u *unpullable) refresh() {
	wait.Wake(u.changed)
}

// unused returns those that no container uses; nil if there are none.
func (u *unpullable) unused(w node.Workloads) *view.Unpullable {
	var names []string
	for id, image := range u.all() {
		uses := func(c node.Container) bool { return c.ImageID == id || slices.Contains(image.names, c.ImageID) }
		if image.unpullable && !image.pinned && !slices.ContainsFunc(w.Containers, uses) {
			names = append(names, image.names[0])
		}
	}
	if names == nil {
		return nil
	}
	slices.Sort(names)
	out := &view.Unpullable{Images: names}
	if u.protected != nil {
		out.Protected, out.Filling = u.protected()
	}
	return out
}

// run keeps the images up to date until ctx ends.
func (u *unpullable) run(ctx context.Context) {
	for {
		rest := unpullableEvery
		if !u.list(ctx) {
			rest = unpullableGap
		}
		if !wait.For(ctx, unpullableGap, nil) || !wait.For(ctx, rest, u.changed) {
			return
		}
	}
}

// list lists the images, and reads the new ones. An image without a tag is left to the kubelet: nothing
// can ask for it.
func (u *unpullable) list(ctx context.Context) (ok bool) {
	listing, cancel := context.WithTimeout(ctx, unpullableTimeout)
	defer cancel()
	answer, err := u.cri.ListImages(listing, &runtimeapi.ListImagesRequest{})
	if err != nil {
		return false
	}
	before, now := maps.Clone(u.all()), map[string]imageOrigin{}
	for _, listed := range answer.GetImages() {
		image, known := before[listed.GetId()]
		delete(before, listed.GetId())
		names := slices.Concat(listed.GetRepoTags(), listed.GetRepoDigests())
		if !known || !slices.Equal(names, image.names) {
			image = imageOrigin{names: names}
			if len(listed.GetRepoTags()) > 0 {
				reading, cancel := context.WithTimeout(ctx, unpullableTimeout)
				found, err := u.read(reading, append([]string{listed.GetId()}, names...))
				if cancel(); err != nil {
					continue // the next list tries again
				}
				image.unpullable = found.NotRepullable != ""
			}
		}
		image.pinned = listed.GetPinned()
		now[listed.GetId()] = image
	}
	u.images.Store(&now)
	for _, image := range before {
		if image.unpullable {
			u.lost(view.LostImage(time.Now(), image.names[0]))
		}
	}
	return true
}
