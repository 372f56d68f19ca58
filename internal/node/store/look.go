// Package store reads containerd's store for a command, and lists its images for `cleave images` and the metrics.
package store

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"google.golang.org/grpc"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/node/upstream"
	"github.com/cleave-cri/cleave/snapshot"
)

// LookTimeout bounds reading the store for a command.
const LookTimeout = 2 * time.Minute

// Connected calls do with a connection to the runtime.
func Connected(ctx context.Context, cfg config.Config, do func(context.Context, *grpc.ClientConn) error) error {
	path := cfg.Runtime.Endpoint.Path()
	conn, err := upstream.Connect(path, upstream.Plain(path))
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, LookTimeout)
	defer cancel()
	if err = Reachable(ctx, conn); err == nil {
		err = do(ctx, conn)
	}
	return errors.Join(err, conn.Close())
}

// Reachable returns nil if containerd answers, and else an error for a command that needs it.
func Reachable(ctx context.Context, conn *grpc.ClientConn) error {
	err := upstream.Ping(ctx, conn)
	if err == nil || os.Geteuid() != 0 {
		return err
	}
	return fmt.Errorf("%w. Only the runtime knows what can be deleted; `cleave status` and `cleave du` work without it", err)
}

// NewCache returns a cache of the store's picture as r reads it.
func NewCache(r *snapshot.Reader) *snapshot.Cache {
	return snapshot.NewCache(r, Devices())
}

// Devices finds the device of a path.
func Devices() snapshot.DeviceOf {
	prober := fsstats.NewProber()
	return func(path string) (string, error) {
		fs, err := prober.FilesystemOf(path)
		return fs.Device.String(), err
	}
}

// ListImages reads the store of the configured runtime and lists its images.
func ListImages(ctx context.Context, cfg config.Config) (list Images, _ error) {
	return list, Connected(ctx, cfg, func(ctx context.Context, conn *grpc.ClientConn) error {
		p, err := snapshot.ReadPicture(ctx, conn, Devices())
		if err == nil {
			list = ImagesOf(p)
		} else if errors.Is(err, snapshot.ErrUnsupported) {
			list, err = reportedImages(ctx, conn)
		}
		return err
	})
}
