package agent

import (
	"context"
	"sync/atomic"
	"time"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/agent/node"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/proxy"
	"github.com/cleave-cri/cleave/proxy/imagepin"
)

const (
	// pinsEvery is how often the disks are checked for pins, and how long a call waits for that.
	pinsEvery = time.Second
	// pinsFor is how long the result of a check stays valid.
	pinsFor = 5 * time.Second
	// pinsAfter is how long images stay unpinned after a shortage: the kubelet's figures lag.
	pinsAfter = time.Minute
)

// pins reports the images of images.keep as pinned, while it is certain that none of the kubelet's
// thresholds is met: the kubelet would evict pods instead of deleting them. It works without reclaim, too.
type pins struct {
	keep garbage.Keep
	// look says whether all disks are clear of the thresholds.
	look func() (clear, known bool)
	// asks has requests for a check; each is closed after it.
	asks chan chan struct{}
	// clearAt is when the last check began; nil if it allows no pins.
	clearAt atomic.Pointer[time.Time]
}

// newPins returns pins that pin nothing until run.
func newPins(keep []string, n node.Live) *pins {
	return &pins{keep: keep, asks: make(chan chan struct{}), look: func() (bool, bool) {
		s := n.State()
		now, err := n.Poll()
		if err != nil || s.Kubelet.Known() != nil || s.Facts.Images.Guessed {
			return false, false
		}
		return engine.DisksClear(s.Kubelet.Thresholds, now.Observe()), true
	}}
}

// Configure adds the corrections to the proxy.
func (p *pins) Configure(c *proxy.Config) {
	for method, fn := range imagepin.Rewrites(p.pinned) {
		c.Interceptors[method] = proxy.Chain(c.Interceptors[method], fn)
	}
	if c.Gates == nil {
		c.Gates = map[string]proxy.GateFunc{}
	}
	c.Gates[runtimeapi.ImageService_ListImages_FullMethodName] = p.refresh
	c.Gates[runtimeapi.ImageService_StreamImages_FullMethodName] = p.refresh
}

func (p *pins) pinned(names ...string) bool {
	at := p.clearAt.Load()
	return at != nil && time.Since(*at) < pinsFor && p.keep.Matches(names...)
}

// refresh waits for a new check: the kubelet lists images right after it has found a threshold met,
// which may be news to cleave.
func (p *pins) refresh(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, pinsEvery)
	defer cancel()
	done := make(chan struct{})
	select {
	case p.asks <- done:
	case <-ctx.Done():
	}
	select {
	case <-done:
	case <-ctx.Done():
		p.clearAt.Store(nil)
	}
	return nil
}

// Run checks the disks until ctx ends. It may hang on one.
func (p *pins) Run(ctx context.Context) {
	tick := time.NewTicker(pinsEvery)
	defer tick.Stop()
	var short time.Time
	for {
		done := make(chan struct{})
		select {
		case <-ctx.Done():
			return
		case done = <-p.asks:
		case <-tick.C:
		}
		now := time.Now()
		ok, known := p.look()
		if known && !ok {
			short = now
		}
		if known && now.Sub(short) >= pinsAfter {
			p.clearAt.Store(&now)
		} else {
			p.clearAt.Store(nil)
		}
		close(done)
	}
}
