package inspect

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/cleave-cri/cleave/internal/assessment/finding/detect"
	"github.com/cleave-cri/cleave/internal/evict/diskpressure"
	"github.com/cleave-cri/cleave/internal/node/kubeletapi"
	"github.com/cleave-cri/cleave/internal/view"
)

// A request waits pressureWait for the node's condition, and the API server has pressureLimit. Its answer is shown for pressureFor.
const pressureWait, pressureLimit, pressureFor = podsWithin, 15 * time.Second, 20 * time.Second

// pressureCache has the node's condition DiskPressure, as it was last read.
type pressureCache struct {
	reading singleflight.Group
	last    atomic.Pointer[pressureReading]
	// lasting is for a command, which reads it once.
	lasting bool
}

type pressureReading struct {
	// value is nil if the node has no such condition.
	value *view.Pressure
	at    time.Time
}

// current is nil unless the condition was asked for a moment ago.
func (c *pressureCache) current() *view.Pressure {
	if last := c.last.Load(); last != nil && (c.lasting || time.Since(last.at) < pressureFor) {
		return last.value
	}
	return nil
}

// readPressure answers [api.PressurePath]. A late answer serves the next request.
func (in *Inspector) readPressure(ctx context.Context) (any, error) {
	c := &in.pressure
	if in.node.Settings() == nil || in.node.Standalone() {
		return c.current(), nil
	}
	before := c.last.Load()
	read := c.reading.DoChan("", func() (any, error) {
		asking, cancel := context.WithTimeout(context.WithoutCancel(ctx), pressureLimit)
		defer cancel()
		defer in.survive("reading the node's condition")
		c.last.Store(&pressureReading{in.askPressure(asking), time.Now()})
		return nil, nil
	})
	select {
	case <-read:
	case <-ctx.Done():
	case <-time.After(pressureWait):
		if c.current() == nil {
			c.last.CompareAndSwap(before, &pressureReading{&view.Pressure{Unknown: true}, time.Now()})
		}
	}
	return c.current(), nil
}

// askPressure asks the API server with the kubelet's identity.
func (in *Inspector) askPressure(ctx context.Context) *view.Pressure {
	client, err := kubeletapi.Connect(in.cfg.Reclaim.Kubeconfig, in.node.Settings())
	if err != nil {
		return &view.Pressure{Unknown: true}
	}
	object, err := client.NodeObject(ctx)
	if err != nil {
		return &view.Pressure{Unknown: true}
	}
	since, err := diskpressure.SinceOf(object)
	notReady := detect.NotReadyMessage(object)
	if errors.Is(err, diskpressure.ErrUnset) && notReady == "" {
		return nil
	}
	return &view.Pressure{Since: since, ByCleave: diskpressure.ByCleave(object), NotReady: notReady}
}
