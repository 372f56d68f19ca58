package main

import (
	"context"
	"net"
	"path/filepath"
	"syscall"
	"time"

	snapshotsapi "github.com/containerd/containerd/api/services/snapshots/v1"
	"github.com/containerd/containerd/v2/contrib/snapshotservice"
	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/containerd/v2/plugins/snapshots/overlay"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"
)

// unmeasured is a snapshotter whose snapshots are all empty.
type unmeasured struct{ snapshots.Snapshotter }

func (unmeasured) Usage(context.Context, string) (snapshots.Usage, error) {
	return snapshots.Usage{}, nil
}

// serveLeast is a minimal stand-in for cleave on a node. It copies the kubelet's bytes, serves containerd's own overlayfs
// snapshotter without measuring anything, and looks at one disk each second. Its sockets and layers are in dir.
func serveLeast(ctx context.Context, upstream, dir string) error {
	layers, err := overlay.NewSnapshotter(dir)
	if err != nil {
		return err
	}
	l, err := net.Listen("unix", filepath.Join(dir, "snapshots.sock"))
	if err != nil {
		return err
	}
	server := grpc.NewServer(grpc.StaticStreamWindowSize(1<<20), grpc.StaticConnWindowSize(1<<20), grpc.NumStreamWorkers(1))
	snapshotsapi.RegisterSnapshotsServer(server, snapshotservice.FromSnapshotter(unmeasured{layers}))
	parts, ctx := errgroup.WithContext(ctx)
	context.AfterFunc(ctx, server.Stop)
	parts.Go(func() error { return server.Serve(l) })
	parts.Go(func() error { return serveByteRelay(ctx, upstream, filepath.Join(dir, "cri.sock")) })
	parts.Go(func() (err error) {
		for err == nil {
			if err = pause(ctx, time.Second); err == nil {
				err = syscall.Statfs(dir, new(syscall.Statfs_t))
			}
		}
		return err
	})
	return parts.Wait()
}
