package snapshot

import (
	"context"
	"fmt"

	contentapi "github.com/containerd/containerd/api/services/content/v1"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// DeleteBlob deletes the record of a blob, whatever refers to it. A pull that needs the blob downloads it again.
func (s *Store) DeleteBlob(ctx context.Context, digest string) error {
	_, err := contentapi.NewContentClient(s.conn).Delete(s.in(ctx), &contentapi.DeleteContentRequest{Digest: digest})
	if err != nil && status.Code(err) != codes.NotFound {
		return fmt.Errorf("delete blob %s: %w", digest, err)
	}
	return nil
}
