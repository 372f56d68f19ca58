package snapshot

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	contentapi "github.com/containerd/containerd/api/services/content/v1"
	leasesapi "github.com/containerd/containerd/api/services/leases/v1"
	snapshotsapi "github.com/containerd/containerd/api/services/snapshots/v1"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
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

// DeleteLease deletes a lease. That makes containerd schedule a collection, which deletes what only the lease has held.
func (s *Store) DeleteLease(ctx context.Context, id string) error {
	_, err := leasesapi.NewLeasesClient(s.conn).Delete(s.in(ctx), &leasesapi.DeleteRequest{ID: id})
	if err != nil && status.Code(err) != codes.NotFound {
		return fmt.Errorf("delete lease %s: %w", id, err)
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
	return collectUnless(gone, func() error {
		if err := s.Ready(ctx, snapshotter); err != nil {
			return err // its files would stay (CTD-63)
		}
		return s.Collect(ctx)
	})
}

// CollectBlob does the same for a blob.
func (s *Store) CollectBlob(ctx context.Context, digest string) error {
	gone := func() (bool, error) {
		info, err := s.blobInfo(ctx, digest)
		return info == nil, err
	}
	return collectUnless(gone, func() error { return s.Collect(ctx) })
}

// CollectFile does the same for a file of the content store that has no record. containerd looks for such files only
// when it has collected a blob or a download (core/metadata/db.go: dirtyCS), so it is given an empty download.
func (s *Store) CollectFile(ctx context.Context, path string) error {
	gone := func() (bool, error) {
		_, err := os.Lstat(path)
		if errors.Is(err, fs.ErrNotExist) {
			return true, nil
		}
		return false, err
	}
	name := "cleave-collect-" + rand.Text()
	download := func(ctx context.Context) error {
		w, err := contentapi.NewContentClient(s.conn).Write(metadata.AppendToOutgoingContext(ctx, leaseHeader, name))
		if err == nil {
			err = errors.Join(w.Send(&contentapi.WriteContentRequest{Action: contentapi.WriteAction_STAT, Ref: name}), w.CloseSend(),
				each(w.Recv, func(*contentapi.WriteContentResponse) {}))
		}
		if err != nil {
			return fmt.Errorf("begin an empty download: %w", err)
		}
		return nil
	}
	return collectUnless(gone, func() error { return s.withLease(ctx, name, download) })
}

// collectUnless collects something, unless the collection for another orphan took it too.
func collectUnless(gone func() (bool, error), collect func() error) error {
	if done, err := gone(); done || err != nil {
		return err
	}
	if err := collect(); err != nil {
		return err
	}
	if done, err := gone(); done || err != nil {
		return err
	}
	return errors.New("containerd's garbage collector keeps it")
}
