package daemon

import (
	"context"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/internal/balance"
	"github.com/cleave-cri/cleave/internal/evict"
	"github.com/cleave-cri/cleave/internal/fix/survey"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/logspeed"
	"github.com/cleave-cri/cleave/internal/podusage/meter"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/snapshot"
)

// explainWait is how long `cleave explain` waits for the API server.
const explainWait = 3 * time.Second

// inspector answers questions about the node, and keeps what a node state lacks for that: the history,
// the largest folders and images, and the speed of logs.
type inspector struct {
	cfg       config.Config
	log       *zap.Logger
	startedAt time.Time
	node      node.Live
	observer  *node.Observer
	// reclaim is nil where cleave does not reclaim.
	reclaim *reclaiming
	// dry plans in its place then.
	dry planner

	history     *historyKeeper
	images      *imageSizes
	unpullable  *unpullable
	evicted     evictedPods
	lastUsage   lastUsage
	logs        logspeed.Meter
	hostWriters hostWriters
	searches    searches
}

// searches find what the ledger lacks, in the background, and keep their last results.
type searches struct {
	largest  largestCache
	balances balance.Cache
	volumes  node.VolumeChecker
	prunable survey.Cache
	pods     *meter.Meter
}

func newInspector(cfg config.Config, n node.Live, observer *node.Observer, conn *grpc.ClientConn, store *snapshot.Cache, log *zap.Logger) *inspector {
	in := &inspector{
		cfg: cfg, log: log, node: n, observer: observer, dry: dryPlanner(cfg, n, conn, store),
		history: newHistoryKeeper(), images: newImageSizes(listImages(store), log.Named("images")),
		lastUsage: lastUsage{kills: make(chan string, killsQueued)},
	}
	in.unpullable = &unpullable{
		cri: runtimeapi.NewImageServiceClient(conn), read: snapshot.NewStore(conn, cfg.Runtime.Namespace).Image,
		lost: in.history.note, changed: make(chan struct{}, 1),
	}
	in.searches.pods = meter.New(n)
	in.openSurveys(conn)
	return in
}

func (a *agent) openInspector(n node.Live, store *snapshot.Cache) {
	in := newInspector(a.cfg, n, a.observer, a.upstream, store, a.log)
	in.startedAt = a.startedAt
	a.inspector, a.loops = in, append(a.loops, in.watchShort, in.images.run, in.unpullable.run, in.searches.pods.Run)
	a.diskLoops = append(a.diskLoops, a.observer.Run, in.watchKills, func(ctx context.Context) { in.logs.Run(ctx, n.State, a.observer.LogGrew) })
	if a.lock != nil {
		a.diskLoops = append(a.diskLoops, in.keepHistory)
	}
}

// plan says what would be reclaimed now, also by a cleave that does not reclaim.
func (in *inspector) plan(ctx context.Context) (any, error) {
	if in.reclaim != nil {
		return in.reclaim.plan(ctx)
	}
	in.node.WantPods(ctx, explainWait)
	var s evict.Status
	for _, short := range view.StatusOf(in.node.State()).Short {
		if short.Mark != nil {
			s.Engine.Met = append(s.Engine.Met, engine.MetThreshold{Threshold: engine.Threshold{Signal: short.Mark.Signal}})
		}
	}
	return in.dry.plan(ctx, s, "", true)
}

// explain says which pod would be evicted first: by cleave, or without reclaim by the kubelet.
func (in *inspector) explain(ctx context.Context, r view.ExplainRequest) (any, error) {
	if in.reclaim != nil {
		return in.reclaim.explain(r)
	}
	in.node.WantPods(ctx, explainWait)
	ranking, err := view.RankAsKubelet(in.node.State(), in.node.Pods(), time.Now())
	if err != nil {
		return nil, err
	}
	return ranking.Explain(r)
}

// nearLimits answers [view.NearLimitsPath].
func (in *inspector) nearLimits(ctx context.Context) (any, error) {
	in.node.WantPods(ctx, podsWithin)
	return meter.NearLimits(in.node.State(), in.node.Pods()), nil
}
