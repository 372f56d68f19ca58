package install

import (
	"context"
	"errors"
	"fmt"
	"time"

	contentapi "github.com/containerd/containerd/api/services/content/v1"
	eventsapi "github.com/containerd/containerd/api/services/events/v1"
	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// unpackPause is how long after a layer was unpacked its image is looked at. An import labels the image after its last layer.
const unpackPause = 5 * time.Second

// DropOverlayCopies has containerd delete the layers that it unpacks for overlayfs in the pods' namespace, until ctx ends. It is for
// a node whose images and writable layers are [Apart]. `ctr images import` unpacks for overlayfs, which is on the node's own disk,
// and pods never use that copy.
func DropOverlayCopies(ctx context.Context, cfg config.Config, conn *grpc.ClientConn, log *zap.Logger) {
	unpacked := make(chan struct{}, 1)
	var parts errgroup.Group
	parts.Go(func() error { watchOverlay(ctx, conn, cfg.Runtime.Namespace, unpacked); return nil })
	for wait.On(ctx, unpacked) && wait.For(ctx, unpackPause, nil) {
		if !(node{cfg: cfg}).disks().Settled() {
			continue
		}
		switch dropped, err := dropOverlayCopies(ctx, conn, cfg.Runtime.Namespace); {
		case err != nil && ctx.Err() == nil:
			log.Warn("deleting the copies of images that were unpacked for overlayfs failed", zap.Error(err))
		case dropped > 0:
			log.Info("deleted the copies of images that were unpacked for overlayfs", zap.Int("images", dropped))
		}
	}
	_ = parts.Wait() //nolint:errcheck // it returns none
}

// watchOverlay reports each layer that is unpacked for overlayfs, and each connect, before which some may have been.
func watchOverlay(ctx context.Context, conn *grpc.ClientConn, namespace string, unpacked chan struct{}) {
	filter := fmt.Sprintf(`topic=="/snapshot/commit",namespace==%q,event.snapshotter=="overlayfs"`, namespace)
	for again := true; again; again = wait.For(ctx, unpackPause, nil) {
		stream, err := eventsapi.NewEventsClient(conn).Subscribe(ctx, &eventsapi.SubscribeRequest{Filters: []string{filter}}, grpc.WaitForReady(true))
		for ; err == nil; _, err = stream.Recv() {
			wait.Wake(unpacked)
		}
	}
}

// dropOverlayCopies leaves those of the images that the split snapshotter neither has nor can unpack. containerd keeps the
// layers that a container uses.
func dropOverlayCopies(ctx context.Context, conn *grpc.ClientConn, namespace string) (dropped int, _ error) {
	var contents *inventory.Contents
	var unread error
	replaceable := func(info *contentapi.Info) bool {
		if contents == nil && unread == nil {
			contents, unread = snapshot.ReadContents(ctx, conn)
		}
		if unread != nil || len(contents.Unread) > 0 || !contents.Unpacks(namespace, snapshot.Split, info.GetDigest()) {
			return false
		}
		dropped++
		return true
	}
	s, inNamespace := newStore(conn), withNamespace(ctx, namespace)
	if err := s.unlabel(inNamespace, "overlayfs", replaceable); err != nil || dropped == 0 {
		return 0, errors.Join(err, unread)
	}
	return dropped, s.collect(inNamespace)
}
