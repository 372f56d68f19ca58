package agent

import (
	"context"
	"time"

	"go.uber.org/zap"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/agent/logspeed"
	"github.com/cleave-cri/cleave/agent/node"
	"github.com/cleave-cri/cleave/agent/view"
	"github.com/cleave-cri/cleave/agent/view/du"
	"github.com/cleave-cri/cleave/config"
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

	history     *historyKeeper
	images      *imageSizes
	unpullable  *unpullable
	evicted     evictedPods
	lastUsage   lastUsage
	largest     largestCache
	logs        logspeed.Meter
	hostWriters hostWriters
	// searcher finds the folders that the page asks for.
	searcher du.Searcher
}

func (a *agent) openInspector(n node.Live, store *snapshot.Cache) {
	in := &inspector{
		cfg: a.cfg, log: a.log, startedAt: a.startedAt, node: n, observer: a.observer,
		history: newHistoryKeeper(), images: newImageSizes(listImages(store), a.log.Named("images")),
		lastUsage: lastUsage{kills: make(chan string, killsQueued)},
	}
	in.unpullable = &unpullable{
		cri: runtimeapi.NewImageServiceClient(a.upstream), read: snapshot.NewStore(a.upstream, a.cfg.Runtime.Namespace).Image,
		lost: in.history.note, changed: make(chan struct{}, 1),
	}
	a.inspector, a.loops = in, append(a.loops, in.watchShort, in.images.run, in.unpullable.run)
	a.diskLoops = append(a.diskLoops, a.observer.Run, in.watchKills, func(ctx context.Context) { in.logs.Run(ctx, n.State) })
	if a.lock != nil {
		a.diskLoops = append(a.diskLoops, in.keepHistory)
	}
}

// explain says which pod would be evicted first: by cleave, or without reclaim by the kubelet.
func (in *inspector) explain(ctx context.Context, r view.ExplainRequest) (any, error) {
	if in.reclaim != nil {
		e, err := in.reclaim.explain(r)
		if err == nil && in.cfg.Reclaim.SpareHostPathWriters {
			e.WithSparedWriters(in.reclaimStatus(in.node.State(), nil))
		}
		return e, err
	}
	in.node.WantPods(ctx, explainWait)
	ranking, err := view.RankAsKubelet(in.node.State(), in.node.Pods(), time.Now())
	if err != nil {
		return nil, err
	}
	return ranking.Explain(r)
}
