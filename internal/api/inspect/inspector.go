// Package inspect answers the questions of commands about a node. In the daemon an [Inspector] stands
// behind the control socket. Where no cleave runs, [Reach] gives a command the same answers from a
// measurement of its own.
package inspect

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/semaphore"
	"google.golang.org/grpc"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/internal/assessment/enospc"
	"github.com/cleave-cri/cleave/internal/assessment/enospc/logged"
	"github.com/cleave-cri/cleave/internal/assessment/episode"
	"github.com/cleave-cri/cleave/internal/assessment/finding/detect"
	"github.com/cleave-cri/cleave/internal/assessment/podusage/meter"
	"github.com/cleave-cri/cleave/internal/daemon/reclaiming"
	"github.com/cleave-cri/cleave/internal/evict/decisions"
	"github.com/cleave-cri/cleave/internal/evict/pins"
	"github.com/cleave-cri/cleave/internal/garbage/plan"
	"github.com/cleave-cri/cleave/internal/garbage/reclaimer"
	"github.com/cleave-cri/cleave/internal/garbage/survey"
	"github.com/cleave-cri/cleave/internal/install"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/balance"
	"github.com/cleave-cri/cleave/internal/node/health"
	"github.com/cleave-cri/cleave/internal/node/logspeed"
	"github.com/cleave-cri/cleave/internal/node/peaks"
	"github.com/cleave-cri/cleave/internal/node/ranking"
	imagestore "github.com/cleave-cri/cleave/internal/node/store"
	"github.com/cleave-cri/cleave/internal/node/unpullable"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/internal/view/hostwriters"
	"github.com/cleave-cri/cleave/internal/view/largest"
	"github.com/cleave-cri/cleave/internal/view/lastusage"
	"github.com/cleave-cri/cleave/internal/view/metrics"
	"github.com/cleave-cri/cleave/proxy"
	"github.com/cleave-cri/cleave/reclaim"
	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/web"
)

// explainWait is how long `cleave explain` waits for the API server.
const explainWait = 3 * time.Second

// Options say which node an inspector looks at.
type Options struct {
	Config   config.Config
	Node     node.Live
	Observer *node.Observer
	Runtime  *grpc.ClientConn
	Store    *snapshot.Cache
	// StartedAt is when this process started.
	StartedAt time.Time
	Log       *zap.Logger

	// workers is how many search a disk at once, for a command; 0 searches in the background.
	workers int
	// once is for a command that asks once.
	once bool
}

// Inspector answers questions about the node, and keeps what a node state lacks for that: the history,
// the largest folders and images, and the speed of logs.
type Inspector struct {
	// Reclaim, Pins and Peaks are set before the inspector is used. They stay nil in a process that has none.
	Reclaim *reclaiming.Service
	Pins    *pins.Pins
	Peaks   *peaks.Watcher
	// ImagesUnwatched says in mode crio that the kubelet has only its own disk. Passive does what that mode
	// needs of reclaim, if Reclaim is nil. Both are nil in other modes.
	ImagesUnwatched func() bool
	Passive         *reclaiming.Service
	// Unpullable and LastUsage are kept up to date for those two as well.
	Unpullable *unpullable.Images
	LastUsage  *lastusage.Memory

	cfg          config.Config
	log          *zap.Logger
	startedAt    time.Time
	node         node.Live
	observer     *node.Observer
	imageService runtimeapi.ImageServiceClient
	// dry plans where Reclaim is nil.
	dry plan.Planner
	// journalReaders bounds the processes that requests start.
	journalReaders *semaphore.Weighted

	// These remember what has happened.
	history     *historyKeeper
	evicted     evictedPods
	logs        logspeed.Meter
	hostWriters hostwriters.Tracker
	repeated    atomic.Pointer[[]episode.RepeatedImage]

	// These find what the ledger lacks, in the background, and keep their last results.
	images   *imagestore.Sizes
	largest  *largest.Finder
	balances balance.Cache
	pressure pressureCache
	around   *recent[view.Surroundings]
	limits   *recent[[]enospc.Limit]
	causes   *recent[logged.Causes]
	volumes  node.VolumeChecker
	health   *health.Checker
	checked  atomic.Pointer[detect.Health]
	// stopped is [view.Status.Stopped] for the metrics, which may not wait for it.
	stopped  *recent[string]
	prunable survey.Cache
	// estimated is prunable for the metrics: it does not ask the registries.
	estimated  survey.Cache
	registries reclaim.Registries
	pods       *meter.Meter
}

// New returns an inspector, which knows only the node state until its [Inspector.Loops] run.
func New(o Options) *Inspector {
	cfg, n := o.Config, o.Node
	in := &Inspector{
		cfg: cfg, log: o.Log, startedAt: o.StartedAt, node: n, observer: o.Observer,
		dry:          plan.NewPlanner(n, o.Store, reclaimer.Dry(cfg, n, o.Runtime, o.Store)),
		history:      newHistoryKeeper(),
		imageService: runtimeapi.NewImageServiceClient(o.Runtime),
		images:       imagestore.NewSizes(o.Store, o.Log.Named("images")),
		largest:      largest.New(n, cfg.Measure.MaxCorePercent, o.workers, o.Observer.Largest),
		pods:         meter.New(n),
	}
	in.journalReaders = semaphore.NewWeighted(mostJournalReaders)
	in.LastUsage = lastusage.New(n, in.largest)
	in.Unpullable = unpullable.New(o.Runtime, cfg.Runtime.Namespace, func(name string) { in.Note(decisions.LostImage(time.Now(), name)) })
	in.around = &recent[view.Surroundings]{read: in.readSurroundings, limit: adviceWait, log: o.Log, lasting: o.once}
	in.openFailures(o.once)
	in.health = health.New(cfg, o.Runtime, n)
	in.stopped = &recent[string]{limit: failuresLimit, log: o.Log, read: func(ctx context.Context) string { return install.ReadDisks(cfg).Stopped(ctx) }}
	in.openSurveys(o.Runtime)
	return in
}

// Loops returns the inspector's work in a daemon, apart from [Inspector.KeepHistory]. Each runs until its context ends, but
// those of onDisks may hang on a disk.
func (in *Inspector) Loops() (loops, onDisks []func(context.Context)) {
	logs := func(ctx context.Context) { in.logs.Run(ctx, in.node.State, in.observer.LogGrew) }
	return []func(context.Context){in.watchShort, in.images.Run, in.Unpullable.Run, in.pods.Run},
		[]func(context.Context){in.LastUsage.WatchKills, logs}
}

// survive is deferred in a goroutine that a request starts: its panic would take the proxy down.
func (in *Inspector) survive(doing string) {
	if fault := recover(); fault != nil {
		in.log.Error("a request panicked", zap.String("doing", doing), zap.Any("panic", fault))
	}
}

// rankAsKubelet ranks the pods of a node state as the kubelet does.
func (in *Inspector) rankAsKubelet(state *node.State) (view.KubeletRanking, error) {
	ranked, err := ranking.AsKubelet(state, in.node.Pods(), in.imagesUnwatched(), time.Now())
	return view.KubeletRanking(ranked), err
}

func (in *Inspector) imagesUnwatched() bool {
	return in.node.State().ImagesUnwatched() || in.ImagesUnwatched != nil && in.ImagesUnwatched()
}

// Note adds an event to the history, if that keeps its kind. It does not block.
func (in *Inspector) Note(e explain.Event) { in.history.note(e) }

// Metrics are the present values of the metrics about a node state and the proxy's calls. It does not block.
func (in *Inspector) Metrics(state *node.State, calls proxy.Counters, undone []string) web.Values {
	s := in.assess(state)
	s.Reclaim = in.reclaimStatus(cmp.Or(in.Reclaim.Status(), in.Passive.Corrections()))
	s.Proxy = calls
	s.Undone = undone
	s.Stopped = in.stopped.current()
	facts := metrics.Facts{
		State: state, Assessment: s.Assessment, Reclaim: s.Reclaim, Findings: s.Detect(time.Now()), Checked: !s.Health.At.IsZero(),
		HostWriters: &in.hostWriters, KubeletEvictions: in.evicted.lastTimes(),
		Pods: in.pods, Images: in.images.Images(), Proxy: calls,
	}
	if state.WasComplete {
		facts.Prunable = in.estimated.Gains()
	}
	return metrics.Values(facts, time.Now())
}
