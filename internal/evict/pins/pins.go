// Package pins reports the images of images.keep, and those that can't be pulled again, as pinned. It
// does so only while the kubelet acts for none of its thresholds: otherwise that would evict pods
// instead of deleting them. It works without reclaim, too.
package pins

import (
	"context"
	"sync/atomic"
	"time"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/internal/assessment/history"
	"github.com/cleave-cri/cleave/internal/evict/diskpressure"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/kubeletapi"
	"github.com/cleave-cri/cleave/internal/node/unpullable"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/proxy"
	"github.com/cleave-cri/cleave/proxy/imagepin"
)

const (
	// pinsEvery is how often the disks are checked while there is an image to pin, pinsWait how long a
	// list waits for a check of its own.
	pinsEvery, pinsWait = 4 * time.Second, time.Second
	// pinsFor is how long the result of a check stays valid.
	pinsFor = 5 * time.Second
	// pinsAfter is how long images stay unpinned after a shortage: the kubelet's figures lag.
	pinsAfter = time.Minute
	// collectAhead is how far the growth of the disk of images is projected where only the kubelet deletes
	// them: it collects every five minutes. Growth counts once it has lasted two periods of growthOver.
	collectAhead, growthOver = 10 * time.Minute, 30 * time.Second
)

// Pins decides which images are pinned now.
type Pins struct {
	node       node.Live
	keep       garbage.Keep
	unpullable *unpullable.Images
	// look says whether the kubelet has no disk to act for, and how far the disk of images is from
	// being short.
	look func(context.Context) (clear, known bool, roomBytes int64)
	// deletes says whether cleave deletes images itself before a disk is short.
	deletes func() bool
	// asks has requests for a check; each is closed after it.
	asks chan chan struct{}
	// clearAt is when the last check began; nil if it allows no pins.
	clearAt atomic.Pointer[time.Time]
	// filling says that the kubelet needs the images that can't be pulled again to prevent a shortage.
	filling atomic.Bool
}

// New returns pins that pin nothing until run. deletes says whether cleave deletes images itself.
func New(cfg config.Config, n node.Live, u *unpullable.Images, deletes func() bool) *Pins {
	kubelet := diskpressure.Tracker{Condition: diskpressure.FromAPIServer(func() (*kube.Client, error) {
		return kubeletapi.Connect(cfg.Reclaim.Kubeconfig, n.Settings())
	})}
	return &Pins{node: n, deletes: deletes, keep: cfg.Images.Keep, unpullable: u, asks: make(chan chan struct{}), look: func(ctx context.Context) (bool, bool, int64) {
		s := n.State()
		now, err := n.Poll()
		if err != nil || s.Kubelet.Known() != nil || s.Facts.Images.Guessed {
			return false, false, 0
		}
		return !kubelet.Acting(ctx, s.Kubelet.Thresholds, now.Observe()), true, -n.Lacks(engine.ImageFSAvailable)
	}}
}

// Protected says whether the kubelet is told that the images that can't be pulled again are pinned, and whether that has
// ended because their disk is filling.
func (p *Pins) Protected() (pinned, filling bool) {
	s, filling := p.node.Settings(), p.filling.Load()
	return s != nil && p.node.Proxied(*s) && p.clearAt.Load() != nil && !filling, filling
}

// Configure adds the corrections to the proxy.
func (p *Pins) Configure(c *proxy.Config) {
	for method, fn := range imagepin.Rewrites(p.pinned) {
		c.Interceptors[method] = proxy.Chain(c.Interceptors[method], fn)
	}
	const remove = runtimeapi.ImageService_RemoveImage_FullMethodName
	c.Interceptors[remove] = proxy.Chain(c.Interceptors[remove], func(context.Context, []byte) ([]byte, error) {
		p.unpullable.Refresh()
		return nil, nil
	})
	c.Gate(runtimeapi.ImageService_ListImages_FullMethodName, p.refresh)
	c.Gate(runtimeapi.ImageService_StreamImages_FullMethodName, p.refresh)
}

func (p *Pins) pinned(id string, names []string) bool {
	at, unpullable := p.clearAt.Load(), p.unpullable.Has(id)
	return at != nil && time.Since(*at) < pinsFor && (p.keep.Matches(names...) || unpullable && !p.filling.Load())
}

// needed says whether there may be an image to pin.
func (p *Pins) needed() bool { return len(p.keep) > 0 || p.unpullable.Any() }

// refresh waits for a new check: the kubelet lists images right after it has found a threshold met,
// which may be news to cleave.
func (p *Pins) refresh(ctx context.Context) error {
	if !p.needed() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, pinsWait)
	defer cancel()
	done := make(chan struct{})
	select {
	case p.asks <- done:
	case <-ctx.Done():
	}
	if !wait.On(ctx, done) {
		p.clearAt.Store(nil)
	}
	return nil
}

// Run checks the disks until ctx ends. It may hang on one.
func (p *Pins) Run(ctx context.Context) {
	var short time.Time
	var room history.Levels
	for {
		done := make(chan struct{})
		select {
		case <-ctx.Done():
			return
		case done = <-p.asks:
		case <-time.After(wait.Beat(pinsEvery)):
			if !p.needed() {
				continue
			}
		}
		now := time.Now()
		ok, known, roomBytes := p.look(ctx)
		if known && !ok {
			short = now
		}
		if known {
			room = room.Add(history.Level{At: now, Available: roomBytes}, 2*growthOver)
			p.filling.Store(runsOut(room) && !p.deletes())
		}
		if known && now.Sub(short) >= pinsAfter {
			p.clearAt.Store(&now)
		} else {
			p.clearAt.Store(nil)
		}
		close(done)
	}
}

// runsOut says whether the room of a disk is used up now or within collectAhead.
func runsOut(room history.Levels) bool {
	left := room[len(room)-1].Available
	return left <= 0 || room.Span() >= 2*growthOver && room.Rates(2)[0]*collectAhead.Seconds() > float64(left)
}
