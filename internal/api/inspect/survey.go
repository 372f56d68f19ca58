package inspect

import (
	"context"
	"time"

	"google.golang.org/grpc"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/garbage/prune"
	"github.com/cleave-cri/cleave/internal/garbage/reclaimer"
	"github.com/cleave-cri/cleave/internal/garbage/survey"
	imagestore "github.com/cleave-cri/cleave/internal/node/store"
	"github.com/cleave-cri/cleave/reclaim"
	"github.com/cleave-cri/cleave/snapshot"
)

// openSurveys wires the surveys of garbage. Each reads the store by itself, so that reclaim keeps its picture.
func (in *Inspector) openSurveys(conn *grpc.ClientConn) {
	in.registries = reclaimer.Registries(in.cfg, conn, adviceWait, answersLast)
	for c, registries := range map[*survey.Cache]reclaim.Registries{&in.prunable: in.registries, &in.estimated: nil} {
		c.Keep = in.cfg.Images.Keep
		c.Places = func() []fsstats.Place { return in.node.State().Layout.Places }
		c.FilesystemOf = func(path string) (fsstats.Filesystem, error) { return in.node.FilesystemOf(path) }
		c.Plan = func(ctx context.Context) *prune.Plan {
			in.node.WantPods(ctx, explainWait)
			return prune.New(in.cfg, in.node, conn, imagestore.NewCache(snapshot.NewReader(conn)), registries, func(context.Context) {}).Plan(ctx, prune.Request{})
		}
	}
}

// surveyGarbage answers [api.SurveyPath].
func (in *Inspector) surveyGarbage(ctx context.Context) (any, error) {
	in.prunable.Start(ctx)
	in.around.refresh(ctx)
	in.prunable.Await(ctx)
	return in.prunable.Current(), nil
}

// planPrune plans with a command's own measurement. It does not wait again for a containerd that has not answered.
func (l *local) planPrune(ctx context.Context) *prune.Plan {
	if l.onlyDisks { // `cleave prune` is for nodes
		return &prune.Plan{}
	}
	l.in.node.WantPods(ctx, podsWithin-time.Since(l.in.startedAt))
	return l.pruner(l.once.Silent(), l.in.registries).Plan(ctx, prune.Request{})
}

// beginSurvey has the garbage surveyed beside the measurement, if the verdict is going to need it.
func (l *local) beginSurvey(ctx context.Context) {
	if l.once.Survey(ctx); len(l.in.assess(l.once.State()).Described()) > 0 && l.in.prunable.Current() == nil {
		l.in.prunable.Start(ctx)
	}
}
