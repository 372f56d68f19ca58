package snapshot

import (
	"context"
	"errors"
	"fmt"
	"time"

	snapshotsapi "github.com/containerd/containerd/api/services/snapshots/v1"
	"github.com/containerd/errdefs"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// pullEnd is how long a pull is given to record its image after it has found all layers unpacked.
const pullEnd = time.Second

// PlanDrop returns a function that removes a layer with its images and the snapshots on it, so that
// the kubelet pulls it again. The caller has to know that nothing has run on the layer since the
// boot. The error is errdefs.ErrFailedPrecondition if a pull would not bring all of that back.
func (s *Store) PlanDrop(ctx context.Context, snapshotter, chainID string) (func(context.Context) error, error) {
	_, d, err := s.dependents(ctx, snapshotter, chainID)
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context) error {
		// Images first: one that has lost its layers is present to the kubelet, and never pulled.
		for _, image := range d.Images {
			if err := s.deleteImage(ctx, image.Names, false); err != nil {
				return err
			}
		}
		for _, key := range d.Snapshots {
			_, err := snapshotsapi.NewSnapshotsClient(s.conn).Remove(s.in(ctx), &snapshotsapi.RemoveSnapshotRequest{Snapshotter: snapshotter, Key: key})
			if err != nil && status.Code(err) != codes.NotFound {
				return fmt.Errorf("remove snapshot %q: %w", key, err)
			}
		}
		if err := s.deleteLateImages(ctx, snapshotter, chainID); err != nil {
			return err
		}
		return s.Collect(ctx)
	}, nil
}

func (s *Store) dependents(ctx context.Context, snapshotter, chainID string) (c *inventory.Contents, d inventory.Dependents, err error) {
	if c, err = ReadContents(ctx, s.conn); err != nil {
		return nil, d, err
	}
	if len(c.Unread) > 0 {
		return nil, d, errors.New(c.Unread[0])
	}
	if d, err = inventory.Build(c, nil).DependentsOf(s.namespace, snapshotter, chainID); err != nil {
		return nil, d, errdefs.ErrFailedPrecondition.WithMessage(err.Error())
	}
	return c, d, nil
}

// deleteLateImages deletes the images of pulls that skipped a layer just before its removal.
func (s *Store) deleteLateImages(ctx context.Context, snapshotter, chainID string) error {
	select {
	case <-ctx.Done():
	case <-time.After(pullEnd):
	}
	c, d, err := s.dependents(ctx, snapshotter, chainID)
	if err != nil {
		return err
	}
	broken := c.NeedPull(s.namespace, snapshotter)
	for _, image := range d.Images {
		if err := s.deleteImage(ctx, broken[image.ID], false); err != nil {
			return err
		}
	}
	return nil
}
