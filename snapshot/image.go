package snapshot

import (
	"context"
	"errors"
	"fmt"
	"slices"

	contentapi "github.com/containerd/containerd/api/services/content/v1"
	imagesapi "github.com/containerd/containerd/api/services/images/v1"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// maxBlobs bounds the blobs of one image: an index of many platforms has some
// hundred.
const maxBlobs = 10_000

var errManyBlobs = fmt.Errorf("it has more than %d blobs", maxBlobs)

// Image returns one image of the namespace by its names, as a picture has it, but
// without any usage. Some of the names may be missing: the CRI removes them one by
// one, so an interrupted removal leaves the others.
//
// It is for the last look before an image is deleted. So it asks containerd each
// time, for this image alone: events may not have arrived yet, and a whole picture
// would take too long while a disk fills up.
func (s *Store) Image(ctx context.Context, names []string) (inventory.Image, error) {
	image, _, err := s.ImageWithRecords(ctx, names)
	return image, err
}

// ImageWithRecords is [Store.Image] with the records for [Store.RemoveImage].
func (s *Store) ImageWithRecords(ctx context.Context, names []string) (inventory.Image, []inventory.Record, error) {
	target, err := s.target(ctx, names)
	if err != nil {
		return inventory.Image{}, nil, err
	}
	namespaces, err := s.namespaces(ctx)
	if err != nil {
		return inventory.Image{}, nil, err
	}
	c := &inventory.Contents{}
	for _, name := range namespaces {
		ns := inventory.Namespace{Name: name}
		in := NewStore(s.conn, name)
		if ns.Images, err = in.images(ctx, `target.digest=="`+target+`"`); err != nil {
			return inventory.Image{}, nil, fmt.Errorf("read namespace %s: %w", name, err)
		}
		ns.Images = slices.DeleteFunc(ns.Images, func(r inventory.Record) bool { return r.Target != target })
		if len(ns.Images) == 0 {
			continue
		}
		if ns.Containers, err = in.containers(ctx); err != nil {
			return inventory.Image{}, nil, fmt.Errorf("read namespace %s: %w", name, err)
		}
		ns.Blobs, err = in.blobsBelow(ctx, target)
		if errors.Is(err, errManyBlobs) {
			return inventory.Image{NotRepullable: err.Error()}, nil, nil
		}
		if err != nil {
			return inventory.Image{}, nil, fmt.Errorf("read namespace %s: %w", name, err)
		}
		c.Namespaces = append(c.Namespaces, ns)
	}
	r := NewReader(s.conn)
	if err := r.readDocuments(ctx, c); err != nil {
		return inventory.Image{}, nil, err
	}
	c.Documents = r.documents
	p := inventory.Build(c, nil)
	for _, image := range p.Images {
		if image.Namespace == s.namespace {
			return image, p.Records(image.Key), nil
		}
	}
	return inventory.Image{}, nil, fmt.Errorf("read image %q: it was removed meanwhile", names)
}

// target is the digest that an image's names refer to.
func (s *Store) target(ctx context.Context, names []string) (target string, _ error) {
	client := imagesapi.NewImagesClient(s.conn)
	missing := errors.New("it has no name")
	for _, name := range names {
		answer, err := client.Get(s.in(ctx), &imagesapi.GetImageRequest{Name: name})
		if status.Code(err) == codes.NotFound {
			missing = err
			continue
		}
		if err != nil {
			return "", fmt.Errorf("read image %q: %w", name, err)
		}
		digest := answer.GetImage().GetTarget().GetDigest()
		if digest == "" || target != "" && digest != target {
			return "", fmt.Errorf("read image %q: its target is %q, and %q by another name", name, digest, target)
		}
		target = digest
	}
	if target == "" {
		return "", fmt.Errorf("read image %q: no name of it is in the store: %w", names, missing)
	}
	return target, nil
}

// blobsBelow returns a blob and those that it refers to, directly or not, as far
// as they are in the namespace.
func (s *Store) blobsBelow(ctx context.Context, digest string) (out []inventory.Blob, _ error) {
	client := contentapi.NewContentClient(s.conn)
	next, seen := []string{digest}, map[string]bool{digest: true}
	for len(next) > 0 {
		digest, next = next[len(next)-1], next[:len(next)-1]
		answer, err := client.Info(s.in(ctx), &contentapi.InfoRequest{Digest: digest})
		if status.Code(err) == codes.NotFound {
			continue // of another platform, or discarded after it was unpacked
		}
		if err != nil {
			return nil, fmt.Errorf("read blob %s: %w", digest, err)
		}
		b := blobOf(answer.GetInfo())
		out = append(out, b)
		for _, other := range b.References() {
			if !seen[other] {
				seen[other] = true
				next = append(next, other)
			}
		}
		if len(seen) > maxBlobs {
			return nil, errManyBlobs
		}
	}
	return out, nil
}
