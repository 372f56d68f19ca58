package agent

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/cleave-cri/cleave/agent/evict"
	"github.com/cleave-cri/cleave/agent/node"
	"github.com/cleave-cri/cleave/agent/view"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/reclaim"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// errNoReclaim says that this cleave does not reclaim.
var errNoReclaim = errors.New("reclaim is disabled: set reclaim.enabled in the configuration and restart cleave")

// unavailable returns why reclaim can't run; nil if it can. r may be nil.
func (r *reclaiming) unavailable() error {
	if r == nil {
		return errNoReclaim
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
	s.RefusedPulls = r.pulls.Refusals()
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
	return e, err
}

// plan says for each signal of bytes what would be reclaimed now.
func (r *reclaiming) plan(ctx context.Context) (any, error) {
	if err := r.unavailable(); err != nil {
		return nil, err
	}
	detected := node.Detected(r.node.State().Layout)
	if detected == nil {
		return nil, errors.New("the filesystem layout is unknown")
	}
	out := view.Plan{}
	for _, signal := range []engine.Signal{engine.NodeFSAvailable, engine.ImageFSAvailable, engine.ContainerFSAvailable} {
		p := view.Planned{Signal: signal, Paused: view.PauseReason(r.loop.Pause.State())}
		for _, m := range slices.Backward(r.loop.Status().Engine.Met) {
			if node.RoleOf(m.Threshold.Signal) == node.RoleOf(signal) {
				p.Short = m.Threshold.Signal
			}
		}
		var failed error
		for _, kind := range engine.ReclaimFor(signal, detected.WithThirdDisk()) {
			step, err := r.loop.Reclaimer.Plan(ctx, control.Target{Kind: kind, Signal: signal, NeedBytes: garbage.Everything, Urgency: control.Pressure})
			if failed = errors.Join(failed, err); err == nil {
				p.Steps = append(p.Steps, step)
			}
		}
		failed = errors.Join(failed, r.planHostFiles(ctx, &p))
		if p.Names = r.namesIn(ctx, p.Steps); failed != nil {
			p.Problem = failed.Error()
		}
		if len(p.Steps) > 0 || failed != nil {
			out = append(out, p)
		}
	}
	return out, nil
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

// namesIn are the names of the images, containers and sandboxes in a plan, by ID.
func (r *reclaiming) namesIn(ctx context.Context, steps []record.Step) map[string]string {
	names := map[string]string{}
	w := r.node.State().Workloads
	for _, s := range w.Sandboxes {
		names[s.ID], names[s.UID] = "sandbox of "+s.Namespace+"/"+s.Name, s.Namespace+"/"+s.Name
		for _, c := range w.Containers {
			if c.SandboxID == s.ID {
				names[c.ID] = "container " + c.Name + " of " + s.Namespace + "/" + s.Name
			}
		}
	}
	picture, err := r.store.Picture(ctx, reclaim.PictureMaxAge, nil)
	out := map[string]string{}
	for _, s := range steps {
		for _, i := range s.Items {
			if name := names[i.ID]; name != "" {
				out[i.ID] = name
			}
			if uid, container, _ := strings.Cut(i.ID, "/containers/"); s.Kind == reclaim.OldMessages && names[uid] != "" {
				out[i.ID] = "container " + container + " of " + names[uid]
			}
		}
		if s.Images == nil || err != nil {
			continue // then they keep their IDs
		}
		for id := range s.Images.Known {
			if image, ok := picture.Image(inventory.Key{Namespace: r.cfg.Runtime.Namespace, ID: id}); ok && len(image.Names) > 0 {
				out[id] = image.Names[0]
			}
		}
	}
	return out
}
