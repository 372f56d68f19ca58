package reclaiming

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/evict"
	"github.com/cleave-cri/cleave/internal/evict/memory"
	"github.com/cleave-cri/cleave/internal/garbage/plan"
	"github.com/cleave-cri/cleave/internal/lib/statefile"
)

// errNoReclaim says that this cleave does not reclaim.
var errNoReclaim = errors.New("reclaim is disabled: set reclaim.enabled in the configuration and restart cleave")

// unavailable returns why reclaim can't run; nil if it can. r may be nil.
func (r *Service) unavailable() error {
	if r == nil {
		return errNoReclaim
	}
	return r.files.Unavailable()
}

// Plan says for each signal of bytes what would be reclaimed now.
func (r *Service) Plan(ctx context.Context) (any, error) {
	if err := r.unavailable(); err != nil {
		return nil, err
	}
	return r.planner.Plan(ctx, r.loop.Status(), r.loop.Pause.State().Reason(), false)
}

// Collect answers [api.CollectPath]. r may be nil.
func (r *Service) Collect(ctx context.Context, request plan.CollectRequest) (any, error) {
	if err := r.unavailable(); err != nil {
		return nil, err
	}
	steps, err := r.loop.Collect(ctx, request.DryRun)
	switch {
	case errors.Is(err, evict.ErrNotActing):
		return nil, err
	case errors.Is(err, evict.ErrPaused) && len(steps) == 0:
		return nil, fmt.Errorf("%w: %s", err, r.loop.Pause.State().Reason())
	}
	c := plan.Collected{DryRun: request.DryRun, Steps: steps, Names: r.planner.NamesIn(ctx, steps)}
	if err != nil {
		c.Problem = err.Error()
	}
	return c, nil
}

// Pause answers [api.PausePath]. r may be nil.
func (r *Service) Pause(_ context.Context, request evict.PauseRequest) (any, error) {
	if r == nil {
		return nil, errNoReclaim
	}
	state, err := r.loop.Pause.Set(request.Pause)
	out := evict.Paused{Asked: request.Pause, Why: state.Reason()}
	if err != nil {
		out.Problem = err.Error()
	} else if r.inPod && request.Pause {
		out.Problem = "it is kept in the chart's pod, and lost with that. For a lasting pause, annotate the node as `cleave pause --help` shows"
	}
	return out, nil
}

// AskPause begins or ends a pause of reclaim and evictions on this node. If no cleave runs, the
// pause holds for the next one on the host.
func AskPause(ctx context.Context, cfg config.Config, pause bool) (out evict.Paused, _ error) {
	socket := cfg.Control.Endpoint.Path()
	err := api.Send(ctx, socket, http.MethodPost, api.PausePath, evict.PauseRequest{Pause: pause}, &out)
	if errors.Is(err, api.ErrNotRunning) {
		if out, err = storePause(cfg, pause); err != nil {
			return out, fmt.Errorf("cleave does not answer on %s, and its state can't be changed: %w", socket, err)
		}
		return out, nil
	}
	if err != nil || pause {
		return out, api.Asked("pause or resume", socket, err)
	}
	return out, endStoredPause(cfg)
}

// endStoredPause follows a daemon's resume. The chart's pod has a state directory of its own, and a pause in the host's
// would return with the next install.
func endStoredPause(cfg config.Config) error {
	if _, err := os.Stat(filepath.Join(cfg.StateDir, memory.PauseFile)); errors.Is(err, os.ErrNotExist) {
		return nil
	}
	_, err := storePause(cfg, false)
	isOfTheDaemon := errors.Is(err, statefile.ErrFolderLocked)
	if err != nil && !isOfTheDaemon {
		return fmt.Errorf("the running cleave has resumed, but a pause in %s may hold for the next one: %w; run `cleave resume` again when that has started", cfg.StateDir, err)
	}
	return nil
}

// storePause writes a pause into a state directory that no daemon uses.
func storePause(cfg config.Config, pause bool) (out evict.Paused, _ error) {
	lock, err := statefile.LockFolder(cfg.StateDir)
	if err != nil {
		return out, err
	}
	defer lock.Close() //nolint:errcheck // it ends with the process at the latest
	var p evict.PauseState
	if p.Pause, _, err = memory.ReadPause(cfg.StateDir); err != nil {
		return out, err
	}
	p = p.Set(pause, time.Now())
	if err := memory.WritePause(cfg.StateDir, p.Pause); err != nil {
		return out, err
	}
	return evict.Paused{Why: p.Reason(), Asked: pause, Stopped: true}, nil
}
