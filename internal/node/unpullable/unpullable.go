// Package unpullable knows which of the node's images can't be pulled again, and reports their loss.
package unpullable

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

const (
	// listEvery is how often images are listed without a sign of a change, listGap the
	// shortest time between two lists.
	listEvery, listGap = 5 * time.Minute, 2 * time.Second
	// askTimeout bounds a question about one image, or the list.
	askTimeout = 15 * time.Second
)

// Images are the node's images, with whether each can be pulled again.
type Images struct {
	cri runtimeapi.ImageServiceClient
	// read reads an image from containerd's store, by its names.
	read func(ctx context.Context, names []string) (inventory.Image, error)
	lost func(name string)

	// images are all of them, by ID; nil before the first list.
	images  atomic.Pointer[map[string]imageOrigin]
	changed chan struct{}
}

// New returns images of which none is known before the first list. lost gets the name of each that has gone.
func New(conn *grpc.ClientConn, namespace string, lost func(name string)) *Images {
	return &Images{cri: runtimeapi.NewImageServiceClient(conn), read: snapshot.NewStore(conn, namespace).Image, lost: lost, changed: make(chan struct{}, 1)}
}

type imageOrigin struct {
	// names are its tags and digests: with others it may have another origin.
	names      []string
	unpullable bool
	// pinned says that the runtime itself pins it.
	pinned bool
}

// all are the images of the last list. The caller must not change them.
func (u *Images) all() map[string]imageOrigin {
	return *cmp.Or(u.images.Load(), new(map[string]imageOrigin))
}

// Has says whether an image can't be pulled again. For an unknown image it returns false and
// requests a new list: the kubelet deletes none that is new to it. It does not block.
func (u *Images) Has(id string) bool {
	image, known := u.all()[id]
	if !known {
		u.Refresh()
	}
	return image.unpullable
}

// Any says whether there is such an image that the runtime does not pin itself.
func (u *Images) Any() bool {
	for _, image := range u.all() {
		if image.unpullable && !image.pinned {
			return true
		}
	}
	return false
}

// Refresh brings the next list forward.
func (u *Images) Refresh() {
	wait.Wake(u.changed)
}

// Unused returns the names of those that no container uses; nil if there are none.
func (u *Images) Unused(w node.Workloads) []string {
	var names []string
	for id, image := range u.all() {
		uses := func(c node.Container) bool { return c.ImageID == id || slices.Contains(image.names, c.ImageID) }
		if image.unpullable && !image.pinned && !slices.ContainsFunc(w.Containers, uses) {
			names = append(names, image.names[0])
		}
	}
	slices.Sort(names)
	return names
}

// Run keeps the images up to date until ctx ends.
func (u *Images) Run(ctx context.Context) {
	for retry := listGap; ; {
		rest := listEvery
		if u.List(ctx) {
			retry = listGap
		} else { // an image may be unreadable for good
			rest, retry = retry, min(2*retry, listEvery)
		}
		if !wait.For(ctx, listGap, nil) || !wait.For(ctx, rest, u.changed) {
			return
		}
	}
}

// List lists the images, and reads the new ones. An image without a tag is left to the kubelet: nothing
// can ask for it. It reports whether it could read all.
func (u *Images) List(ctx context.Context) (complete bool) {
	listing, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	answer, err := u.cri.ListImages(listing, &runtimeapi.ListImagesRequest{})
	if err != nil {
		return false
	}
	complete = true
	before, now := u.all(), map[string]imageOrigin{}
	tagged := map[string]bool{} // all tags, and the IDs of their images
	for _, listed := range answer.GetImages() {
		id := listed.GetId()
		for _, tag := range listed.GetRepoTags() {
			tagged[tag], tagged[id] = true, true
		}
		image, known := before[id]
		switch names := slices.Concat(listed.GetRepoTags(), listed.GetRepoDigests()); {
		case !tagged[id]:
			image = imageOrigin{names: names}
		case !slices.Equal(names, image.names):
			reading, cancel := context.WithTimeout(ctx, askTimeout)
			found, err := u.read(reading, append([]string{id}, names...))
			cancel()
			// After an error what was known stays, and the next list tries again.
			if complete = complete && err == nil; err == nil {
				image = imageOrigin{names: names, unpullable: found.NotRepullable != ""}
			} else if !known {
				continue
			}
		}
		image.pinned = listed.GetPinned()
		now[id] = image
	}
	u.images.Store(&now)
	// containerd deletes an image's tags first, so it is lost with its last one, unless another image has taken its name.
	for id, image := range before {
		if image.unpullable && !tagged[id] && !tagged[image.names[0]] {
			u.lost(image.names[0])
		}
	}
	return complete
}
