package snapshot

import (
	"context"
	"errors"
	"fmt"
	"time"

	contentapi "github.com/containerd/containerd/api/services/content/v1"
	snapshotsapi "github.com/containerd/containerd/api/services/snapshots/v1"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// AbortDownload deletes an unfinished download, unless it was written to after a time.
func (s *Store) AbortDownload(ctx context.Context, ref string, written time.Time) error {
	ctx = s.in(ctx)
	content := contentapi.NewContentClient(s.conn)
	now, err := content.Status(ctx, &contentapi.StatusRequest{Ref: ref})
	switch {
	case status.Code(err) == codes.NotFound:
		return nil
	case err != nil:
		return fmt.Errorf("get the status of download %s: %w", ref, err)
	case now.GetStatus().GetUpdatedAt().AsTime().After(written):
		return fmt.Errorf("download %s has been resumed", ref)
	}
	if _, err := content.Abort(ctx, &contentapi.AbortRequest{Ref: ref}); err != nil && status.Code(err) != codes.NotFound {
		return fmt.Errorf("abort download %s: %w", ref, err)
	}
	return nil
}

// CollectSnapshot has containerd's garbage collector delete a snapshot, so that containerd itself
// checks once more that nothing refers to it.
func (s *Store) CollectSnapshot(ctx context.Context, snapshotter, key string) error {
	gone := func() (bool, error) {
		_, err := snapshotsapi.NewSnapshotsClient(s.conn).Stat(s.in(ctx), &snapshotsapi.StatSnapshotRequest{Snapshotter: snapshotter, Key: key})
		if status.Code(err) == codes.NotFound {
			return true, nil
		}
		return false, err
	}
	if done, err := gone(); done || err != nil {
		return err // the collection for another snapshot took this one too
	}
	if err := s.Ready(ctx, snapshotter); err != nil {
		return err // its files would stay (CTD-63)
	}
	if err := s.Collect(ctx); err != nil {
		return err
	}
	if done, err := gone(); done || err != nil {
		return err
	}
	return errors.New("containerd's garbage collector keeps it")
}
