package inspect

import (
	"context"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/cleave-cri/cleave/internal/diskpressure"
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
	// value is nil if the condition could not be read.
	value *view.Pressure
	at    time.Time
}

// current is nil while the condition is unknown.
func (c *pressureCache) current() *view.Pressure {
	if last := c.last.Load(); last != nil && (c.lasting || time.Since(last.at) < pressureFor) {
		return last.value
	}
	return nil
}

// readPressure answers [api.PressurePath]. A late answer serves the next request.
func (in *Inspector) readPressure(ctx context.Context) (any, error) {
	c := &in.pressure
	read := c.reading.DoChan("", func() (any, error) {
		asking, cancel := context.WithTimeout(context.WithoutCancel(ctx), pressureLimit)
		defer cancel()
		c.last.Store(&pressureReading{in.askPressure(asking), time.Now()})
		return nil, nil
	})
	select {
	case <-read:
	case <-ctx.Done():
	case <-time.After(pressureWait):
	}
	return c.current(), nil
}

// askPressure asks the API server with the kubelet's identity; nil if that fails.
func (in *Inspector) askPressure(ctx context.Context) *view.Pressure {
	client, err := kubeletapi.Connect(in.cfg.Reclaim.Kubeconfig, in.node.Settings())
	if err != nil {
		return nil
	}
	since, known := diskpressure.Since(ctx, client)
	if !known {
		return nil
	}
	return &view.Pressure{Since: since}
}
