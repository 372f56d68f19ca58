package nri

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"time"

	"github.com/containerd/nri/pkg/api"
	"go.uber.org/zap"
)

// reconnectEvery is the pause while the runtime is down, or has NRI switched off.
const reconnectEvery = 2 * time.Second

// Gate refuses containers. While it is not connected the runtime creates them all.
//
// It refuses no sandbox: containerd asks when that is running, and 2.1 then leaves it behind, with each of the kubelet's
// retries (internal/cri/server/sandbox_run.go).
type Gate struct {
	Socket string
	// Refuses says why a pod may not create a container; "" allows it.
	Refuses func(ctx context.Context, uid, namespace, name string) string
	Log     *zap.Logger

	connected atomic.Bool
}

// Connected says whether the runtime asks the gate.
func (g *Gate) Connected() bool { return g.connected.Load() }

// Run keeps the gate connected until ctx ends.
func (g *Gate) Run(ctx context.Context) {
	plugin := Plugin{
		// First, so that no other plugin prepares a container that is then refused.
		Name: "cleave-hold", Index: "00", Log: g.Log,
		Synchronized: func(r *api.SynchronizeRequest) { g.connected.Store(!r.GetMore()) },
		Create: func(r *api.CreateContainerRequest) (*api.CreateContainerResponse, error) {
			if why := g.Refuses(ctx, r.GetPod().GetUid(), r.GetPod().GetNamespace(), r.GetPod().GetName()); why != "" {
				return nil, errors.New("cleave: " + why)
			}
			return &api.CreateContainerResponse{}, nil
		},
	}
	for first := true; ; first = false {
		conn, err := (&net.Dialer{}).DialContext(ctx, "unix", g.Socket)
		if err == nil {
			err = plugin.Serve(ctx, conn)
		}
		if (g.connected.Swap(false) || first) && ctx.Err() == nil {
			g.Log.Warn("no pod is held back until NRI answers", zap.Error(err))
		}
		select {
		case <-time.After(reconnectEvery):
		case <-ctx.Done():
			return
		}
	}
}
