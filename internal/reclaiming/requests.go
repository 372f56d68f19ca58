package reclaiming

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/evict"
	"github.com/cleave-cri/cleave/internal/evict/memory"
	"github.com/cleave-cri/cleave/internal/garbage/plan"
	"github.com/cleave-cri/cleave/internal/statefile"
	"github.com/cleave-cri/cleave/internal/view"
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

// Status is nil where cleave does not reclaim.
func (r *Service) Status() *view.ReclaimStatus {
	if r == nil {
		return nil
	}
	s, pause := view.ReclaimOf(r.loop.Status()), r.loop.Pause.State()
	pause.Starting = false // it is over in moments, and no operator has asked for it
	s.Paused, s.ReportsOnly, s.Kube = view.PauseReason(pause), !r.evicts(), r.messenger.reporter.Load().Status()
	s.RefusedPulls, s.KubeletWaits = r.pulls.Refusals(), r.waits.Counts()
	s.HeldBack = r.admission.Holds()
	if err := r.unavailable(); err != nil {
		s.Problem = err.Error()
	}
	if k := r.opt.Node.Settings(); k != nil {
		s.KubeletPID = k.PID
	}
	if r.opt.Node.Client() != nil {
		s.Sources = r.opt.Node.Pods().Sources
	}
	if recorder := r.files.Recorder(); recorder != nil {
		s.Records = new(recorder.Counters())
	}
	return s
}

// Explain says which pod cleave would evict first, and why.
func (r *Service) Explain(request view.ExplainRequest) (view.Explained, error) {
	if err := r.unavailable(); err != nil {
		return view.Explained{}, err
	}
	e, err := view.ExplainRanking(r.loop.Status(), request)
	e.ReportsOnly = !r.evicts()
	for _, h := range r.admission.Holds() {
		if request.Pod == h.Pod.Name || request.Pod == h.Pod.String() {
			e.HeldBack, err = append(e.HeldBack, h), nil // it may be too new to be ranked
		}
	}
	return e, err
}

// Plan says for each signal of bytes what would be reclaimed now.
func (r *Service) Plan(ctx context.Context) (any, error) {
	if err := r.unavailable(); err != nil {
		return nil, err
	}
	return r.planner.Plan(ctx, r.loop.Status(), view.PauseReason(r.loop.Pause.State()), false)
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
		return nil, fmt.Errorf("%w: %s", err, view.PauseReason(r.loop.Pause.State()))
	}
	c := plan.Collected{DryRun: request.DryRun, Steps: steps, Names: r.planner.NamesIn(ctx, steps)}
	if err != nil {
		c.Problem = err.Error()
	}
	return c, nil
}

// Pause answers [api.PausePath]. r may be nil.
func (r *Service) Pause(_ context.Context, request view.PauseRequest) (any, error) {
	if r == nil {
		return nil, errNoReclaim
	}
	state, err := r.loop.Pause.Set(request.Pause)
	out := view.Paused{Asked: request.Pause, Why: view.PauseReason(state)}
	if err != nil {
		out.Problem = err.Error()
	}
	return out, nil
}

// Requests answers [api.RequestsPath]. r may be nil.
func (r *Service) Requests(context.Context) (any, error) {
	if err := r.unavailable(); err != nil {
		return nil, err
	}
	out := view.Requests{}
	for _, w := range r.files.Peaks() {
		out = append(out, view.Request{Workload: w, Suggestion: w.Suggest()})
	}
	return out, nil
}

// AskPause begins or ends a pause of reclaim and evictions on this node. If no cleave runs, the
// pause holds for the next one.
func AskPause(ctx context.Context, cfg config.Config, pause bool) (out view.Paused, _ error) {
	socket := cfg.Control.Endpoint.Path()
	err := api.Send(ctx, socket, http.MethodPost, api.PausePath, view.PauseRequest{Pause: pause}, &out)
	if !errors.Is(err, api.ErrNotRunning) {
		return out, api.Asked("pause or resume", socket, err)
	}
	lock, err := statefile.LockFolder(cfg.StateDir)
	if err != nil {
		return out, fmt.Errorf("cleave does not answer on %s, and its state can't be changed: %w", socket, err)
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
	return view.Paused{Why: view.PauseReason(p), Asked: pause, Stopped: true}, nil
}
