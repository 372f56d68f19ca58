package daemon

import (
	"context"
	"errors"
	"fmt"

	"github.com/cleave-cri/cleave/internal/evict"
	"github.com/cleave-cri/cleave/internal/view"
)

// errNoReclaim says that this cleave does not reclaim.
var errNoReclaim = errors.New("reclaim is disabled: set reclaim.enabled in the configuration and restart cleave")

// unavailable returns why reclaim can't run; nil if it can. r may be nil.
func (r *reclaiming) unavailable() error {
	if r == nil {
		return errNoReclaim
	}
	if r.files.second.Load() {
		return errSecond
	}
	return r.files.err()
}

// status is nil where cleave does not reclaim.
func (r *reclaiming) status() *view.ReclaimStatus {
	if r == nil {
		return nil
	}
	s, pause := view.ReclaimOf(r.loop.Status()), r.loop.Pause.State()
	pause.Starting = false // it is over in moments, and nobody has asked for it
	s.Paused, s.ReportsOnly, s.Kube = view.PauseReason(pause), !r.evicts(), r.messenger.reporter.Load().Status()
	s.RefusedPulls, s.KubeletWaits = r.pulls.Refusals(), r.waits.Counts()
	s.HeldBack = r.admission.Holds()
	if err := r.unavailable(); err != nil {
		s.Problem = err.Error()
	}
	if k := r.node.Settings(); k != nil {
		s.KubeletPID = k.PID
	}
	if r.node.Client() != nil {
		s.Sources = r.node.Pods().Sources
	}
	if recorder := r.files.recorder.Load(); recorder != nil {
		s.Records = new(recorder.Counters())
	}
	return s
}

func (r *reclaiming) explain(request view.ExplainRequest) (view.Explained, error) {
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

// plan says for each signal of bytes what would be reclaimed now.
func (r *reclaiming) plan(ctx context.Context) (any, error) {
	if err := r.unavailable(); err != nil {
		return nil, err
	}
	return r.planner.plan(ctx, r.loop.Status(), view.PauseReason(r.loop.Pause.State()), false)
}

func (r *reclaiming) collect(ctx context.Context, request view.CollectRequest) (any, error) {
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
	c := view.Collected{DryRun: request.DryRun, Steps: steps, Names: r.namesIn(ctx, steps)}
	if err != nil {
		c.Problem = err.Error()
	}
	return c, nil
}

func (r *reclaiming) pause(_ context.Context, request view.PauseRequest) (any, error) {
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

func (r *reclaiming) requests(context.Context) (any, error) {
	if err := r.unavailable(); err != nil {
		return nil, err
	}
	out := view.Requests{}
	for _, w := range r.files.peaks.List() {
		out = append(out, view.Request{Workload: w, Suggestion: w.Suggest()})
	}
	return out, nil
}
