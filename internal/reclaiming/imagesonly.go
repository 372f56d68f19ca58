package reclaiming

import (
	"context"
	"errors"
	"maps"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/internal/wait"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/proxy"
	"github.com/cleave-cri/cleave/reclaim"
)

// unwatchedEvery is how often it is checked whether the kubelet watches the disk of images.
const unwatchedEvery = 5 * time.Second

// ImagesOnly returns the service of a process in which reclaim is off, but whose kubelet may not watch the
// disk of images. While unwatched says so, it collects unused images in the kubelet's place. Until that first
// happens it opens no file and takes no lock, and only notes which images the calls of the proxy name.
func ImagesOnly(o Options, c *proxy.Config, unwatched func() bool) *Service {
	r := newService(o)
	r.imageDisk = &imageDisk{node: o.Node, unwatched: unwatched}
	maps.Copy(c.Holds, r.locks.Holds())
	return r
}

// imageDisk implements [evict.ImageDisk].
type imageDisk struct {
	node      node.Live
	unwatched func() bool
}

func (d *imageDisk) Unwatched() bool { return d.unwatched() }

func (d *imageDisk) Rules() (garbage.ImagePolicy, []engine.Threshold, error) {
	k := d.node.State().Kubelet
	if err := k.Known(); err != nil {
		return garbage.ImagePolicy{}, nil, err
	}
	return reclaim.ImagePolicy(*k.Settings), k.Thresholds, nil
}

// runImagesOnly is [Service.Run] for [ImagesOnly].
func (r *Service) runImagesOnly(ctx context.Context) error {
	var parts sync.WaitGroup
	defer parts.Wait()
	cluster, needed := r.opt.Node.Kubernetes, make(chan struct{})
	parts.Go(func() {
		cluster.Run(ctx, func(ctx context.Context, client *kube.Client) {
			if wait.On(ctx, needed) {
				r.loop.Pause.FollowMarks(ctx, client)
			}
		})
	})
	for !r.imageDisk.Unwatched() {
		if !wait.For(ctx, wait.Beat(unwatchedEvery), nil) {
			return nil
		}
	}
	close(needed)
	parts.Go(func() {
		for ok := true; ok; ok = wait.For(ctx, wait.Beat(unwatchedEvery), nil) {
			if r.imageDisk.Unwatched() {
				cluster.WantPods(ctx, 0) // that keeps the connection on which the pause marks arrive
			}
		}
	})
	files := r.files
	if files.Open(); !files.AwaitOpen(ctx) {
		return nil
	}
	var users sync.WaitGroup // of the files
	users.Go(func() { r.loop.Pause.AwaitMarks(ctx, cluster, time.Now()) })
	users.Go(func() { files.Watch(ctx) })
	users.Go(func() {
		if err := r.opt.Store.Run(ctx); err != nil {
			r.loop.Log.Warn("following containerd's store ended", zap.Error(err))
		}
	})
	if files.TakeOver(ctx) {
		users.Go(func() { files.Act(ctx, ctx) })
		r.loop.RunImages(ctx, r.imageDisk)
	}
	users.Wait()
	return files.Close(ctx)
}

// Uncollected says why nothing deletes the unused images on a disk that the kubelet does not watch; nil if
// that is not so. r may be nil.
func (r *Service) Uncollected() error {
	if r == nil || r.imageDisk == nil || !r.imageDisk.Unwatched() {
		return nil
	}
	if err := r.files.Unavailable(); err != nil {
		return err
	}
	if r.opt.Node.Settings() == nil {
		return errors.New("the kubelet's settings are unknown: see `cleave doctor`")
	}
	pause := r.loop.Pause.State()
	if pause.Starting = false; pause.On() {
		return errors.New("cleave is paused " + view.PauseReason(pause))
	}
	if problem := r.loop.Status().Problem; problem != "" {
		return errors.New(problem)
	}
	return nil
}
