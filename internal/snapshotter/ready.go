package snapshotter

import (
	"context"
	"errors"
	"net/http"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/lib/notready"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/snapshot/split/fence"
)

const (
	// readyEvery is how often the kubelet asks for the runtime's status, too.
	readyEvery = 5 * time.Second
	// readyTimeout is above the time that the fence gives a disk.
	readyTimeout = 3 * time.Second
	// passingFor is how long a snapshotter may be silent, as in a restart or on a busy disk, before that counts.
	passingFor = 30 * time.Second
)

// Obstacle is why the snapshotter can't make snapshots, so that no container can be created.
type Obstacle struct {
	// Cause is empty if there is none.
	Cause string `json:"cause,omitempty"`
	// Root is the root that is missing or the wrong one. It is empty if the cause may pass by itself.
	Root string `json:"root,omitempty"`
	// Remedy says what to do.
	Remedy string `json:"remedy,omitempty"`
}

func (p *process) obstacle(context.Context) (any, error) {
	err := p.backend.Ready()
	closed, ok := errors.AsType[*fence.Closed](err)
	if !ok || len(closed.Reasons) == 0 {
		return Obstacle{}, err
	}
	r := closed.Reasons[0]
	o := Obstacle{Cause: r.Root + ": " + r.What, Remedy: r.Remedy}
	if !errors.Is(err, fence.ErrNoAnswer) {
		o.Root = r.Root
	}
	return o, nil
}

// FetchObstacle asks the snapshotter. One that is too old to tell has none.
func FetchObstacle(ctx context.Context, socket string) (o Obstacle) {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	if err := api.Ask(ctx, socket, http.MethodGet, pathObstacle, &o); errors.Is(err, api.ErrNotRunning) || err != nil && ctx.Err() != nil {
		return Obstacle{Cause: "the split snapshotter does not answer", Remedy: "run `systemctl restart cleave-snapshotter`, and see `journalctl -u cleave-snapshotter`"}
	}
	return o
}

// Readiness makes the node NotReady while the snapshotter has an obstacle, so that pods go to other nodes.
type Readiness struct {
	// Obstacle returns the present one; none if containerd does not use the snapshotter.
	Obstacle func(context.Context) Obstacle
	Log      *zap.Logger

	cause atomic.Pointer[string]
}

// Run watches until ctx ends.
func (r *Readiness) Run(ctx context.Context) {
	for lastClear := time.Now(); ; {
		o := r.Obstacle(ctx)
		if o.Cause == "" {
			lastClear = time.Now()
		}
		if o.Cause == "" && r.cause.Swap(nil) != nil {
			r.Log.Info("containers can be created again")
		}
		if ctx.Err() == nil && (o.Root != "" || time.Since(lastClear) >= passingFor) && r.cause.Swap(&o.Cause) == nil {
			r.Log.Error("no container can be created, so the node is reported as not ready", zap.String("cause", o.Cause))
		}
		if !wait.For(ctx, wait.Beat(readyEvery), nil) {
			return
		}
	}
}

// RuntimeStatus is an interceptor of the CRI's Status.
func (r *Readiness) RuntimeStatus(_ context.Context, answer []byte) ([]byte, error) {
	cause := r.cause.Load()
	if cause == nil {
		return nil, nil
	}
	return notready.Answer(answer, "SnapshotterNotReady", *cause+"; `cleave status` on the node has the remedy")
}
