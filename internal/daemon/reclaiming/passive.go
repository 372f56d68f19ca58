package reclaiming

import (
	"cmp"
	"context"
	"maps"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/proxy"
	"github.com/cleave-cri/cleave/reclaim"
)

// unwatchedEvery is how often it is checked whether the kubelet watches the disk of images.
const unwatchedEvery = 5 * time.Second

// Passive returns the service of a process in which reclaim is off. It makes up for what mode crio or a second disk
// costs the kubelet: it collects unused images while [Options.ImagesUnwatched] says so, and corrects evictions if that is
// configured. Until one of these is needed it opens no file and takes no lock, and only notes which images the calls of
// the proxy name.
func Passive(o Options, c *proxy.Config) *Service {
	r := newService(o)
	maps.Copy(c.Holds, r.locks.Holds())
	if o.Config.CorrectsEvictions() {
		r.files.Open()
		r.waits.Configure(c)
		r.admission.Configure(c)
	}
	return r
}

// Unwatched implements [evict.ImageDisk].
func (r *Service) Unwatched() bool { return r.opt.ImagesUnwatched != nil && r.opt.ImagesUnwatched() }

// Rules implements [evict.ImageDisk].
func (r *Service) Rules() (garbage.ImagePolicy, []engine.Threshold, error) {
	k := r.opt.Node.State().Kubelet
	if err := k.Known(); err != nil {
		return garbage.ImagePolicy{}, nil, err
	}
	return reclaim.ImagePolicy(*k.Settings), k.Thresholds, nil
}

// runImagesOnly is [Service.Run] for a process that corrects no evictions.
func (r *Service) runImagesOnly(ctx context.Context) error {
	var parts sync.WaitGroup
	defer parts.Wait()
	cluster, needed := r.opt.Node.Kubernetes, make(chan struct{})
	parts.Go(func() {
		cluster.Run(ctx, func(ctx context.Context, client *kube.Client) {
			if wait.On(ctx, needed) {
				r.loop.Pause.FollowMarks(ctx, client, r.announcer.NodeChanged)
			}
		})
	})
	for !r.Unwatched() {
		if !wait.For(ctx, wait.Beat(unwatchedEvery), nil) {
			return nil
		}
	}
	close(needed)
	parts.Go(func() {
		for ok := true; ok; ok = wait.For(ctx, wait.Beat(unwatchedEvery), nil) {
			if r.Unwatched() {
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
		r.loop.RunImages(ctx, r)
	}
	users.Wait()
	return files.Close(ctx)
}

// Shortfalls say what a service of [Passive] should do in the kubelet's place and can't, and why. r may be nil.
func (r *Service) Shortfalls() (out []string) {
	if r == nil || !r.passive() {
		return nil
	}
	status := r.loop.Status()
	if why := cmp.Or(r.obstacle(), status.Uncollected); why != "" && r.Unwatched() {
		out = append(out, "it does not watch the disk of images, and cleave deletes none there: "+why)
	}
	if why := cmp.Or(r.obstacle(), status.Problem); why != "" && r.opt.Config.CorrectsEvictions() {
		out = append(out, "it may evict the wrong pod for one that fills a disk quickly, and cleave can't correct that: "+why)
	}
	return out
}

// Correcting says whether evictions are corrected at this moment, and if not why; empty if that is not configured. r may be nil.
func (r *Service) Correcting() string {
	if r == nil || !r.opt.Config.CorrectsEvictions() {
		return ""
	}
	why := cmp.Or(r.obstacle(), r.withoutAPIServer())
	if why == "" {
		if err := r.headroom(); err != nil {
			why = "the kubelet may not wait: " + err.Error()
		}
	}
	if why != "" {
		return "not at present: " + why
	}
	return "yes"
}

// withoutAPIServer says why no eviction can be requested; empty if nothing is known against it.
func (r *Service) withoutAPIServer() string {
	if problem := r.opt.Node.Pods().APIServerProblem(); problem != "" && r.opt.Config.Reclaim.EvictBy != config.EvictStandalone {
		return "evictions need the API server: " + problem
	}
	return ""
}

// obstacle says why nothing can be deleted or evicted; empty if something can.
func (r *Service) obstacle() string {
	if err := r.files.Unavailable(); err != nil {
		return err.Error()
	}
	if r.opt.Node.Settings() == nil {
		return "the kubelet's settings are unknown: see `cleave doctor`"
	}
	pause := r.loop.Pause.State()
	if pause.Starting = false; pause.On() {
		return "cleave is paused " + pause.Reason()
	}
	return ""
}

// Corrections is the status of the evictions that a service of [Passive] corrects; nil if it corrects none. r may be nil.
func (r *Service) Corrections() *Status {
	if r == nil || !r.opt.Config.CorrectsEvictions() {
		return nil
	}
	return r.Status()
}
