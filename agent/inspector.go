package agent

import (
	"context"
	"time"

	"go.uber.org/zap"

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
	// processes lists the processes of a running container.
	processes func(container string) []int
	// reclaim is nil where cleave does not reclaim.
	reclaim *reclaiming

	history *historyKeeper
	images  *imageSizes
	evicted evictedPods
	largest largestCache
	logs    logspeed.Meter
	// searcher finds the folders that the page asks for.
	searcher du.Searcher
}

func (a *agent) openInspector(n node.Live, store *snapshot.Cache) {
	in := &inspector{
		cfg: a.cfg, log: a.log, startedAt: a.startedAt, node: n, processes: a.observer.Processes,
		history: newHistoryKeeper(), images: newImageSizes(listImages(store), a.log.Named("images")),
	}
	a.inspector, a.loops = in, append(a.loops, in.watchShort, in.images.run)
	a.diskLoops = append(a.diskLoops, a.observer.Run, func(ctx context.Context) { in.logs.Run(ctx, n.State) })
	if a.lock != nil {
		a.diskLoops = append(a.diskLoops, in.keepHistory)
	}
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
