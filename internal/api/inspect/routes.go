package inspect

import (
	"cmp"
	"context"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/assessment/podusage/meter"
	"github.com/cleave-cri/cleave/internal/evict"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/internal/view/du"
	"github.com/cleave-cri/cleave/internal/view/largest"
	"github.com/cleave-cri/cleave/internal/view/top"
)

// Routes are the daemon's routes about the node. describe adds to a status what only the process knows about itself. The
// routes of reclaim fail if that is disabled.
func (in *Inspector) Routes(describe func(context.Context, *view.Status, *node.State)) api.Routes {
	status := func(ctx context.Context, state *node.State) view.Status {
		s := in.status(ctx, state)
		describe(ctx, &s, state)
		s.Findings = s.Detect(time.Now())
		return s
	}
	finder := du.NewFinder(in.node.State, in.observer.Processes, in.node.FilesystemOf)
	return api.Routes{
		"GET " + api.StatusPath: api.Without(func(ctx context.Context) (any, error) { return status(ctx, in.state(ctx)), nil }),
		"POST " + api.SearchPath: api.With(func(ctx context.Context, r view.SearchRequest) (any, error) {
			in.searchDescribed(ctx, r)
			return status(ctx, in.state(ctx)), nil
		}),
		"GET " + api.TopPath: api.Without(func(ctx context.Context) (any, error) {
			p := in.state(ctx)
			return top.NodeOf(status(ctx, p), p), nil
		}),
		"GET " + api.PastPath:        api.Without(func(ctx context.Context) (any, error) { return in.past(ctx), nil }),
		"GET " + api.UsagePath:       api.Without(func(context.Context) (any, error) { return in.observer.State().Usage(), nil }),
		"GET " + api.PodsPath:        api.Without(func(ctx context.Context) (any, error) { return in.pods.Pods(ctx), nil }),
		"GET " + api.NearLimitsPath:  api.Without(in.nearLimits),
		"GET " + api.PressurePath:    api.Without(in.readPressure),
		"GET " + api.FailuresPath:    api.Without(in.readFailures),
		"GET " + api.HoldersPath:     api.Without(in.holders),
		"POST " + api.BalancePath:    api.With(in.balance),
		"POST " + api.FoldersPath:    api.With(in.largest.Folders),
		"POST " + api.EvictionsPath:  api.With(in.evictions),
		"POST " + api.ExplainPath:    api.With(in.explain),
		"POST " + api.DuPath:         api.With(finder.Find),
		"POST " + api.DuProgressPath: api.With(finder.Progress),
		"GET " + api.SurveyPath:      api.Without(in.surveyGarbage),
		"GET " + api.KeepPath:        api.Without(func(context.Context) (any, error) { return in.cfg.Images.Keep, nil }),
		"GET " + api.PlanPath:        api.Without(in.plan),
		"GET " + api.RequestsPath:    api.Without(in.requests),
		"GET " + api.PeaksPath:       api.Without(in.peakUsage),
		"POST " + api.CollectPath:    api.With(in.Reclaim.Collect),
		"POST " + api.PrunedPath:     api.With(in.notePrune),
		"POST " + api.PausePath:      api.With(cmp.Or(in.Reclaim, in.Passive).Pause),
	}
}

// firstSurvey is how long after the start a status waits for the first survey of the node.
const firstSurvey = time.Second

// state is the newest node state. Right after a start or a handover, when the place of images is only
// guessed, it waits a moment for a better one.
func (in *Inspector) state(ctx context.Context) *node.State {
	state := in.observer.Fresh(ctx, lookWait)
	for state.MeasuredAt.IsZero() && state.Problem == "" && time.Since(in.startedAt) < firstSurvey && wait.For(ctx, firstSurvey/100, nil) {
		state = in.observer.State()
	}
	return state
}

// plan says what would be reclaimed now, also by a cleave that does not reclaim.
func (in *Inspector) plan(ctx context.Context) (any, error) {
	if in.Reclaim != nil {
		return in.Reclaim.Plan(ctx)
	}
	in.node.WantPods(ctx, explainWait)
	var s evict.Status
	for _, short := range in.assess(in.node.State()).Short {
		if short.Mark != nil {
			s.Engine.Met = append(s.Engine.Met, engine.MetThreshold{Threshold: engine.Threshold{Signal: short.Mark.Signal}})
		}
	}
	return in.dry.Plan(ctx, s, "", true)
}

// explain says which pod would be evicted first: by cleave, or without reclaim by the kubelet.
func (in *Inspector) explain(ctx context.Context, r view.ExplainRequest) (any, error) {
	if in.Reclaim != nil {
		return explainReclaim(in.Reclaim.Status(), r)
	}
	in.node.WantPods(ctx, explainWait)
	ranking, err := in.rankAsKubelet(in.node.State())
	if err != nil {
		return nil, err
	}
	return ranking.Explain(r)
}

// nearLimits answers [api.NearLimitsPath].
func (in *Inspector) nearLimits(ctx context.Context) (any, error) {
	in.node.WantPods(ctx, podsWithin)
	return meter.NearLimits(in.node.State(), in.node.Pods()), nil
}

// holders lists all holders, with the largest images.
func (in *Inspector) holders(ctx context.Context) (any, error) {
	in.node.WantPods(ctx, 0) // the page also shows the eviction order
	all := in.node.State().Holders()
	for i, h := range all {
		if h.Name == node.HolderImages && h.UID == "" {
			all[i].Largest = in.largestImages(in.images.Images(), h.Device, largest.OnPage, frees)
		}
	}
	return all, nil
}

// notePrune adds a prune to the history.
func (in *Inspector) notePrune(_ context.Context, e explain.Event) (any, error) {
	in.history.note(e)
	in.Unpullable.Refresh()
	in.observer.Wanted()
	return nil, nil
}
