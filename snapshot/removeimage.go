package snapshot

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	imagesapi "github.com/containerd/containerd/api/services/images/v1"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// ErrChanged says that an image is no longer as it was read.
var ErrChanged = errors.New("it has changed")

// RemoveImage deletes the records of an image, unless one has another target or other labels by now, or a container
// was created from one. With collect it returns when containerd has freed the space (CTD-82); otherwise one
// [Store.Collect] serves many images.
func (s *Store) RemoveImage(ctx context.Context, records []inventory.Record, collect bool) error {
	var names, createdFrom []string
	for _, r := range records {
		createdFrom = append(createdFrom, "image=="+strconv.Quote(r.Name))
		answer, err := imagesapi.NewImagesClient(s.conn).Get(s.in(ctx), &imagesapi.GetImageRequest{Name: r.Name})
		if status.Code(err) == codes.NotFound {
			continue
		}
		if err != nil {
			return fmt.Errorf("read image %s: %w", r.Name, err)
		}
		if now := answer.GetImage(); now.GetTarget().GetDigest() != r.Target || !maps.Equal(thatMatter(now.GetLabels()), r.Labels) {
			return fmt.Errorf("%w: %s was pulled, tagged or pinned", ErrChanged, r.Name)
		}
		names = append(names, r.Name)
	}
	switch users, err := s.containers(ctx, createdFrom...); {
	case err != nil:
		return err
	case len(users) > 0:
		return fmt.Errorf("%w: container %s uses it", ErrChanged, users[0].ID)
	}
	return s.deleteImage(ctx, names, collect)
}

func (s *Store) deleteImage(ctx context.Context, names []string, collect bool) error {
	// The name with the digest goes last: after an interruption it still says which image this is.
	for i, name := range slices.SortedFunc(slices.Values(names), func(a, b string) int { return strings.Count(a, "@") - strings.Count(b, "@") }) {
		_, err := imagesapi.NewImagesClient(s.conn).Delete(s.in(ctx), &imagesapi.DeleteImageRequest{Name: name, Sync: collect && i == len(names)-1})
		if err != nil && status.Code(err) != codes.NotFound {
			return fmt.Errorf("delete image %s: %w", name, err)
		}
	}
	return nil
}
