package reclaim

import (
	"context"
	"fmt"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// containerdStore is containerd's store as it is needed just before and after an
// image is deleted.
type containerdStore struct {
	*snapshot.Store

	snapshotter string
}

// NewImageStore returns an ImageStore on a connection to containerd's socket.
// namespace is the CRI's, snapshotter the one that its images are unpacked to.
func NewImageStore(conn grpc.ClientConnInterface, namespace, snapshotter string) ImageStore {
	return containerdStore{snapshot.NewStore(conn, namespace), snapshotter}
}

// Image implements [ImageStore].
func (s containerdStore) Image(ctx context.Context, names []string) (ImageFacts, error) {
	image, records, err := s.ImageWithRecords(ctx, names)
	facts := factsOf(&image)
	facts.Records = records
	return facts, err
}

// Ready implements [ImageStore].
func (s containerdStore) Ready(ctx context.Context) error { return s.Store.Ready(ctx, s.snapshotter) }

// Collect implements [ImageStore]. Another runtime has no garbage collector to wait for.
func (s containerdStore) Collect(ctx context.Context) error {
	if err := s.Store.Collect(ctx); status.Code(err) != codes.Unimplemented {
		return err
	}
	return nil
}

func factsOf(image *inventory.Image) ImageFacts {
	facts := ImageFacts{Names: image.Names, Pinned: image.Pinned, NotPullable: image.NotRepullable}
	for _, u := range image.Users {
		facts.Users = append(facts.Users, fmt.Sprintf("%s %s of namespace %s", u.Kind, u.ID, u.Namespace))
	}
	return facts
}

// InventoryOf returns the facts for choosing images to free space on one filesystem, named
// by its device, "major:minor". An image of the CRI that the picture does not have
// is left out, so that it is kept. Unread parts of the store don't keep all images:
// a layer that was not read counts as freeing nothing, and an image's users are
// checked again just before it is deleted.
func InventoryOf(p *inventory.Picture, namespace, filesystem string) ImageInventory {
	out := ImageInventory{Facts: map[string]ImageFacts{}, Layers: map[string][]garbage.Layer{}}
	for i, parts := range p.AllParts() {
		image := &p.Images[i]
		if image.Namespace != namespace || !image.Resolved {
			continue
		}
		layers := []garbage.Layer{}
		for _, part := range parts {
			if part.Held || part.Known && part.Figure.Filesystem != filesystem {
				continue
			}
			layer := garbage.Layer{ID: part.ID}
			if part.Known { // otherwise the space that it frees is unknown, but it is shared all the same
				layer.Bytes = part.Figure.Bytes
			}
			layers = append(layers, layer)
		}
		out.Facts[image.ID], out.Layers[image.ID] = factsOf(image), layers
	}
	return out
}

// Outside of imagefs, a layer or blob with less than this is no reason to delete an image. Each image has a manifest
// and a configuration in the content store, also where its compressed layers are discarded, and each blob has an inode.
const leastBytes, leastInodes = 128 << 10, 32

// inventoryOutside is [InventoryOf] for the bytes or the inodes of a filesystem that is not imagefs. An image may have
// little or nothing there, so only those parts count that are known to be there, and are not tiny.
func inventoryOutside(p *inventory.Picture, namespace, filesystem string, short engine.Resource) ImageInventory {
	out := ImageInventory{Facts: map[string]ImageFacts{}, Layers: map[string][]garbage.Layer{}, FreesAlone: map[string]int64{}}
	users, amounts := map[string]int{}, map[string]int64{}
	for i, parts := range p.AllParts() {
		image := &p.Images[i]
		if image.Namespace != namespace || !image.Resolved {
			continue
		}
		layers := []garbage.Layer{}
		for _, part := range parts {
			amount, least := part.Figure.Bytes, int64(leastBytes)
			if short == engine.Inodes {
				amount, least = part.Figure.Inodes, leastInodes
			}
			if !part.Held && part.Known && part.Figure.Filesystem == filesystem && amount >= least {
				layers = append(layers, garbage.Layer{ID: part.ID, Bytes: part.Figure.Bytes})
				users[part.ID], amounts[part.ID] = users[part.ID]+1, amount
			}
		}
		out.Facts[image.ID], out.Layers[image.ID] = factsOf(image), layers
	}
	for id, layers := range out.Layers {
		for _, l := range layers {
			if users[l.ID] == 1 {
				out.FreesAlone[id] += amounts[l.ID]
			}
		}
	}
	return out
}
