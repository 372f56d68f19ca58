package snapshotter

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/containerd/errdefs"

	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/snapshot/split"
)

const (
	// pathStatus returns a [Status].
	pathStatus = "/v1/status"
	// pathObstacle returns an [Obstacle]. It costs next to nothing.
	pathObstacle = "/v1/obstacle"
	// pathConfirm runs, on POST, the clean-up that waits for confirmation.
	pathConfirm = "/v1/confirm-cleanup"
	// pathUsage returns the usage of all snapshots, a [split.SnapshotUsage] each;
	// pathChanging leaves out the layers.
	pathUsage    = "/v1/usage"
	pathChanging = "/v1/usage/changing"
	// pathLimits returns the limits of writable layers, a [split.LayerLimit]
	// each. pathLimit sets one, on POST of a [LimitRequest], and returns a
	// [LimitAnswer].
	pathLimits = "/v1/limits"
	pathLimit  = "/v1/limit"
)

// LimitRequest asks to limit a writable layer.
type LimitRequest struct {
	// Namespace is containerd's namespace, Snapshot the snapshot's name in it,
	// which is the ID of the container.
	Namespace string `json:"namespace"`
	Snapshot  string `json:"snapshot"`
	// Bytes is how much the layer may take, 0 for no limit.
	Bytes uint64 `json:"bytes"`
}

// LimitAnswer is the result.
type LimitAnswer struct {
	// Limit is the layer's limit and usage, nil if no limit was set. Then either
	// there is no such writable layer, and Unknown says so, or it can't be
	// limited, and Refused has the reason as text.
	Limit   *split.LayerLimit `json:"limit,omitempty"`
	Unknown bool              `json:"unknown,omitempty"`
	Refused string            `json:"refused,omitempty"`
}

// ErrNotRunning says that no snapshotter answers on the status socket.
var ErrNotRunning = errors.New("the snapshotter is not running")

// routes are all routes of the status socket, to which only root may connect.
func (p *process) routes() map[string]api.Func {
	return map[string]api.Func{
		"GET " + pathStatus:   api.Without(func(ctx context.Context) (any, error) { return p.status(ctx), nil }),
		"GET " + pathObstacle: api.Without(p.obstacle),
		"POST " + pathConfirm: api.Without(func(ctx context.Context) (any, error) { return nil, p.backend.ConfirmCleanup(ctx) }),
		"GET " + pathUsage:    api.Without(func(ctx context.Context) (any, error) { return p.backend.Usages(ctx) }),
		"GET " + pathChanging: api.Without(func(context.Context) (any, error) { return p.backend.ChangingUsages(), nil }),
		"GET " + pathLimits:   api.Without(func(ctx context.Context) (any, error) { return p.backend.Limits(ctx) }),
		"POST " + pathLimit:   api.With(p.setLimit),
	}
}

// setLimit limits a writable layer, or returns why it can't.
func (p *process) setLimit(ctx context.Context, r LimitRequest) (any, error) {
	limit, err := p.backend.SetLimit(ctx, r.Namespace, r.Snapshot, r.Bytes)
	switch {
	case errdefs.IsNotFound(err):
		return LimitAnswer{Unknown: true}, nil
	case errdefs.IsFailedPrecondition(err):
		return LimitAnswer{Refused: err.Error()}, nil
	case err != nil:
		return nil, err
	}
	return LimitAnswer{Limit: &limit}, nil
}

// FetchStatus asks the running snapshotter for its status. It returns
// [ErrNotRunning] if none answers on the socket.
func FetchStatus(ctx context.Context, socket string) (Status, error) {
	var status Status
	if err := ask(ctx, socket, http.MethodGet, pathStatus, &status); err != nil {
		return Status{}, fmt.Errorf("ask the snapshotter for its status on %s: %w", socket, err)
	}
	return status, nil
}

// ConfirmCleanup has the running snapshotter do the clean-up that its alarm
// holds back. It returns [ErrNotRunning] if none answers on the socket.
func ConfirmCleanup(ctx context.Context, socket string) error {
	if err := ask(ctx, socket, http.MethodPost, pathConfirm, nil); err != nil {
		return fmt.Errorf("the snapshotter on %s: %w", socket, err)
	}
	return nil
}

// FetchUsage asks the running snapshotter for the usage of its snapshots, as
// far as it knows. That measures nothing.
func FetchUsage(ctx context.Context, socket string) (usage []split.SnapshotUsage, err error) {
	if err := ask(ctx, socket, http.MethodGet, pathUsage, &usage); err != nil {
		return nil, fmt.Errorf("ask the snapshotter for the usage of its snapshots on %s: %w", socket, err)
	}
	return usage, nil
}

// FetchChangingUsage is [FetchUsage] for the snapshots that can change. A snapshotter of an
// older version answers with all.
func FetchChangingUsage(ctx context.Context, socket string) (usage []split.SnapshotUsage, err error) {
	if ask(ctx, socket, http.MethodGet, pathChanging, &usage) != nil {
		return FetchUsage(ctx, socket)
	}
	return usage, nil
}

// FetchLimits asks the running snapshotter for the limits and usage of writable
// layers that have a project ID.
func FetchLimits(ctx context.Context, socket string) (limits []split.LayerLimit, err error) {
	if err := ask(ctx, socket, http.MethodGet, pathLimits, &limits); err != nil {
		return nil, fmt.Errorf("ask the snapshotter for limits on %s: %w", socket, err)
	}
	return limits, nil
}

// SetLimit has the running snapshotter limit a writable layer. If the layer
// can't be limited, or does not exist, that is in the answer and no error.
func SetLimit(ctx context.Context, socket string, r LimitRequest) (answer LimitAnswer, err error) {
	if err := explained(api.Send(ctx, socket, http.MethodPost, pathLimit, r, &answer)); err != nil {
		return LimitAnswer{}, fmt.Errorf("have the snapshotter on %s limit the writable layer of container %s: %w", socket, r.Snapshot, err)
	}
	return answer, nil
}

// ask calls the status socket.
func ask(ctx context.Context, socket, method, path string, into any) error {
	return explained(api.Ask(ctx, socket, method, path, into))
}

// explained adds the remedy to an error if no snapshotter answers.
func explained(err error) error {
	if errors.Is(err, api.ErrNotRunning) {
		return fmt.Errorf("%w: start `cleave snapshotter`, or set snapshotter.statusEndpoint", ErrNotRunning)
	}
	return err
}
