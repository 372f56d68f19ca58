// Package reclaiming is what reclaim.enabled adds to a process, and the part of it that two disks need. It runs the loop of internal/evict on
// the node, passes its reports to the flight recorder, the history and the cluster, and answers
// requests about it.
package reclaiming

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"sync"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/internal/evict"
	"github.com/cleave-cri/cleave/internal/evict/decisions"
	"github.com/cleave-cri/cleave/internal/evict/diskpressure"
	"github.com/cleave-cri/cleave/internal/evict/kubeletwait"
	"github.com/cleave-cri/cleave/internal/evict/pressure"
	"github.com/cleave-cri/cleave/internal/evict/pullroom"
	"github.com/cleave-cri/cleave/internal/evict/shadow"
	"github.com/cleave-cri/cleave/internal/evict/statedir"
	"github.com/cleave-cri/cleave/internal/garbage/orphans"
	"github.com/cleave-cri/cleave/internal/garbage/plan"
	"github.com/cleave-cri/cleave/internal/garbage/reclaimer"
	"github.com/cleave-cri/cleave/internal/lib/nri"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/policy"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/kube/report"
	"github.com/cleave-cri/cleave/proxy"
	"github.com/cleave-cri/cleave/proxy/admission"
	"github.com/cleave-cri/cleave/proxy/imagelock"
	"github.com/cleave-cri/cleave/reclaim"
	"github.com/cleave-cri/cleave/snapshot"
)

// How often old termination messages and orphans are deleted. Verifying orphans reads all of the store.
const messagesEvery, orphansEvery = 10 * time.Second, time.Hour

// kubeletLag is how old the kubelet's figure of a writable layer gets in mode crio: a minute (KSS-10), and the time that
// measuring takes on a busy node.
const kubeletLag = 90 * time.Second

// Options are the parts of the process that reclaim works with.
type Options struct {
	Config   config.Config
	Node     node.Live
	Observer *node.Observer
	Runtime  *grpc.ClientConn
	Store    *snapshot.Cache
	// StateLocked says that this process holds the lock of the state folder.
	StateLocked bool
	StartedAt   time.Time
	// Note adds an event to the history, and ImagesDeleted is called after a deletion. Neither may block.
	Note          func(explain.Event)
	ImagesDeleted func()
	Describer     Describer
	// ImagesUnwatched says that the kubelet does not watch the disk of images. It does not block, and may be nil.
	ImagesUnwatched func() bool
	Log             *zap.Logger
}

// Service is reclaim and eviction in one process.
type Service struct {
	opt Options

	planner   plan.Planner
	locks     *imagelock.Locks
	reclaimer *reclaim.Reclaimer
	files     *statedir.Files
	loop      *evict.Loop
	pods      *evict.PodEvictor
	admission *evict.Admission
	pulls     *evict.Pulls
	waits     *kubeletwait.Gate
	messenger *messenger
	mover     *evict.Mover
	announcer *diskpressure.Announcer
	// inPod says that it runs in the chart's pod, without the proxy.
	inPod bool
	// gate holds pods back without the proxy; else it is nil.
	gate *nri.Gate
	// shadow compares what the kubelet did with what cleave would have done. It is opened with the files, and only in mode observe.
	shadow *shadow.Store
	// pressure is used only for the reports of passes, which come one after the other.
	pressure pressure.Tracker
}

// Open creates the parts and opens their files. They do nothing until they are run.
func Open(o Options) *Service {
	r := newService(o)
	r.files.Open()
	return r
}

func newService(o Options) *Service {
	cfg, n, store, log := o.Config, o.Node, o.Store, o.Log
	r := &Service{opt: o, locks: imagelock.New()}
	r.announcer = diskpressure.NewAnnouncer(r.kubeletIsCalm)
	r.reclaimer = reclaimer.New(cfg, n, o.Runtime, store, r.locks)
	r.reclaimer.PlanOnly, r.reclaimer.KeepsLastInstance = cfg.Mode == config.ModeObserve, !cfg.Reclaim.Enabled
	r.reclaimer.Images.Lost = func(name string, why error) { o.Note(decisions.LostImage(time.Now(), name+" ("+why.Error()+")")) }
	r.planner = plan.NewPlanner(n, store, r.reclaimer)
	r.messenger = &messenger{Describer: o.Describer, node: n, imagesDeleted: o.ImagesDeleted}
	r.files = statedir.New(statedir.Options{
		Config: cfg, Locked: o.StateLocked, Started: o.StartedAt, Node: n, Locks: r.locks, Images: r.reclaimer.Images, OpenMore: r.openFiles, Log: log,
	})
	r.pods = evict.NewPodEvictor(cfg, n, r.reclaimer.Containers, r.messenger, r.announcer, log)
	r.loop = evict.NewLoop(evict.Parts{
		Settings: control.Settings{
			Decider: "cleave", DryRun: cfg.Mode == config.ModeObserve, Evict: cfg.Reclaim.Evict || cfg.CorrectsEvictions(),
			HostFiles: r.reclaimer.HostFiles != nil, Orphans: cfg.Reclaim.Enabled, Passive: !cfg.Reclaim.Enabled,
		},
		Node: r, Reclaimer: r.reclaimer, Evictor: r.pods, Memory: r.files, Pause: evict.NewPause(cfg.StateDir, r.pauseChanged, log), Report: r.report, Log: log,
	})
	r.messenger.passes = decisions.Events{Settings: r.loop.Settings, Describe: func(s engine.Signal, available int64, acts bool) (string, string) {
		return o.Describer.Shortage(s, available, acts)
	}}
	if cfg.Reclaim.Leftovers {
		r.loop.Leftovers = map[engine.Reclaim]time.Duration{engine.OldMessages: messagesEvery, engine.Orphans: orphansEvery}
		r.loop.Sooner = map[engine.Reclaim]chan struct{}{engine.Orphans: orphans.WatchPulls(store, cfg.Runtime.Namespace)}
	}
	r.waits = kubeletwait.New(kubeletwait.Parts{
		Kubelet: n.RunningKubelet, Relief: func() control.Relief { return r.pulls.Relief() }, Poll: n.Poll,
		Headroom: r.headroom,
		Ended:    func(w kubeletwait.Outcome) { r.opt.Note(w.Event()) },
	})
	r.admission = evict.NewAdmission(cfg, r.loop, r.pods, func(pod admission.Pod, why string) {
		r.opt.Note(evict.HoldEvent(time.Now(), pod.Namespace+"/"+pod.Name, pod.UID, why))
	})
	r.mover = evict.NewMover(cfg, r.loop, r.pods)
	r.pulls = evict.NewPulls(cfg, evict.PullParts{
		Loop: r.loop, Node: n, Pictures: store, Runtime: o.Runtime, Snapshotter: reclaimer.Snapshotter(cfg), Mover: r.mover,
		Note: func(p pullroom.Refusal) { r.opt.Note(p.Event()) },
	})
	return r
}

// openFiles restores the pause and, in mode observe, the comparison with the kubelet.
func (r *Service) openFiles() error {
	err := r.loop.Pause.Restore()
	if err == nil && r.opt.Config.Mode == config.ModeObserve {
		r.shadow, err = shadow.Open(r.opt.Config.StateDir, time.Now())
	}
	if err != nil {
		return err
	}
	if s := r.loop.Pause.State(); s.Since != nil || s.Node != "" || s.Lost != "" {
		r.loop.Log.Info("reclaim and eviction are paused", zap.String("paused", s.Reason()))
	}
	return nil
}

// Files are those that a handover passes on.
func (r *Service) Files() *statedir.Files { return r.files }

// Configure has the proxy hold the calls that the parts need to.
func (r *Service) Configure(c *proxy.Config) {
	maps.Copy(c.Holds, r.locks.Holds())
	if r.opt.Config.Mode != config.ModeObserve {
		r.waits.Configure(c)
		r.pulls.Configure(c)
	}
	r.admission.Configure(c)
}

// Poll implements [evict.Node].
func (r *Service) Poll() (*engine.Summary, error) { return r.opt.Observer.Polling().Poll() }

// Observe implements [evict.Node].
func (r *Service) Observe() node.Observation {
	cfg, down := r.opt.Config, r.withoutKubelet()
	o := r.opt.Node.Observe(node.Observing{FromRuntime: cfg.Reclaim.EvictBy == config.EvictStandalone, ImagesUnwatched: r.Unwatched()})
	if s := r.opt.Node.Settings(); s != nil {
		o.Images = reclaim.ImagePolicy(*s)
	}
	o.Incomplete = cmp.Or(o.Incomplete, down)
	o.Since, o.Config.SpareLastingData = r.files.Since(), cfg.Reclaim.SpareHostPathWriters
	if o.Input.Summary != nil && engine.DisksShort(o.Config.Thresholds, o.Input.Summary.Observe()) {
		o.Wait = r.waits.Wait()
	}
	o.KubeletWaits = r.waits.Waiting()
	o.PullsStopping = r.pulls.Relieving()
	if cfg.CorrectsEvictions() {
		o.Config.KubeletLag, o.Config.Options.OldLogs = kubeletLag, cfg.Reclaim.Enabled
		o.Incomplete = cmp.Or(o.Incomplete, r.withoutAPIServer()) // the kubelet must not wait in vain
	}
	return o
}

// kubeletIsCalm reports whether no disk has met a threshold lately. The kubelet sees a shortage within one pass, and
// publishes that within another.
func (r *Service) kubeletIsCalm() bool {
	return time.Since(r.loop.Status().Engine.ConditionSeen[engine.DiskPressure]) > 2*policy.PassWithin
}

// headroom says why the kubelet may not wait for the sake of memory or process IDs; nil if it may.
func (r *Service) headroom() error {
	return kubeletwait.Headroom(node.KubeletOn(r.opt.Node.Settings(), r.opt.Node.State().Layout))
}

// withoutKubelet says that evictions have to wait for the kubelet; empty if they need not. Attempts would fail, and their
// back-off would outlast its restart.
func (r *Service) withoutKubelet() string {
	if r.evicts() && r.opt.Config.Reclaim.EvictBy != config.EvictStandalone && r.opt.Node.RunningKubelet() == nil {
		return evict.ErrKubeletDown.Error()
	}
	return ""
}

// Run follows the kubelet and its pods, and reclaims and evicts, until ctx ends.
func (r *Service) Run(ctx context.Context) error {
	if !r.opt.Config.Decides() {
		return r.runImagesOnly(ctx)
	}
	// The cluster is still told of an eviction that ends after ctx.
	connected, disconnect := context.WithCancel(context.WithoutCancel(ctx))
	var following sync.WaitGroup
	defer following.Wait()
	defer disconnect()
	following.Go(func() { r.opt.Node.Kubernetes.Run(connected, r.connected) })
	return r.run(ctx, func() { disconnect(); following.Wait() })
}

// GuardPulls watches the space that pulls take, until ctx ends.
func (r *Service) GuardPulls(ctx context.Context) {
	if !r.passive() {
		r.pulls.Run(ctx)
	}
}

// Drain tells the parts that hold calls that this process is ending.
func (r *Service) Drain() {
	r.waits.Stop()
	r.pulls.Drain()
}

// run reclaims and evicts until ctx ends. It calls disconnect, which ends its reports to the cluster,
// before the next process may act.
func (r *Service) run(ctx context.Context, disconnect func()) error {
	files, log := r.files, r.loop.Log
	if !files.AwaitOpen(ctx) {
		return nil
	}
	var parts sync.WaitGroup
	parts.Go(func() { r.loop.Pause.AwaitMarks(ctx, r.opt.Node.Kubernetes, r.opt.StartedAt) })
	parts.Go(func() { files.Watch(ctx) })
	parts.Go(func() { r.mover.Run(ctx) })
	if r.gate != nil {
		parts.Go(func() { r.gate.Run(ctx) })
	}
	if r.shadow != nil {
		collect := func(ctx context.Context) ([]record.Step, error) { return r.loop.Collect(ctx, true) }
		parts.Go(func() {
			r.shadow.Watch(ctx, shadow.Sources{State: r.opt.Node.State, KubeletFound: r.opt.Node.Found(), Collect: collect, Images: files.Images().Sizes}, log)
		})
	}
	parts.Go(func() {
		if err := r.opt.Store.Run(ctx); err != nil {
			log.Warn("following containerd's store ended", zap.Error(err))
		}
	})
	if files.TakeOver(ctx) {
		if _, err := r.pods.Logs.Open(); err != nil { // now, while there is space for it
			log.Warn("logs of evicted pods will not be kept", zap.Error(err))
		}
		running, ended := context.WithCancel(context.WithoutCancel(ctx)) // the last state comes after ctx has ended
		parts.Go(func() { files.Act(ctx, running) })
		if r.passive() {
			parts.Go(func() { r.loop.RunImages(ctx, r) })
		}
		r.loop.Run(ctx)
		ended()
	}
	disconnect()
	parts.Wait()
	return errors.Join(r.pods.Logs.Close(), files.Close(ctx))
}

// connected reports to the cluster and follows the node's pause marks, until ctx ends.
func (r *Service) connected(ctx context.Context, client *kube.Client) {
	reporter := evict.NewReporter(client, r.opt.Config, r.loop.Log.Named("kube"))
	r.messenger.reporter.Store(reporter)
	defer r.messenger.reporter.Store(nil)
	var parts sync.WaitGroup
	defer parts.Wait()
	parts.Go(func() { r.loop.Pause.FollowMarks(ctx, client, r.announcer.NodeChanged) })
	parts.Go(func() { r.announcer.Run(ctx, client, r.loop.Log) })
	for r.files.Err() == nil && errors.Is(r.loop.MayAct(), evict.ErrNotActing) { // the node's conditions are another process's
		if !wait.For(ctx, statedir.TakeOverEvery, nil) {
			return
		}
	}
	reporter.Run(ctx)
}

// Send sends events to the cluster. They are dropped while no API server is known.
func (r *Service) Send(events ...report.Event) { r.messenger.send(events...) }

// Deletes says whether cleave deletes images now before a disk is short. r may be nil.
func (r *Service) Deletes() bool { return r != nil && !r.passive() && r.loop.MayAct() == nil }

// passive says that reclaim is off.
func (r *Service) passive() bool { return r.loop.Settings.Passive }

// evicts says whether cleave may evict pods.
func (r *Service) evicts() bool { return r.loop.Settings.Evict && !r.loop.Settings.DryRun }

// report passes a report of the loop to the flight recorder, the history and the cluster.
func (r *Service) report(report control.Report) {
	rec := report.Record
	if report.News {
		if recorder := r.files.Recorder(); recorder != nil {
			recorder.Append(rec, report.Acted)
		}
		r.messenger.news(rec)
	}
	if report.Acted {
		for _, e := range explain.Events(rec) {
			r.opt.Note(e)
		}
	}
	if !report.Main {
		return
	}
	if rec.Decision.Outcome == engine.Pressure || rec.Decision.Outcome == engine.Foreseen {
		r.opt.Observer.Wanted() // the cause may be a container that has started since the last one
	}
	if r.passive() {
		return // it reports only its evictions
	}
	r.messenger.send(r.messenger.passes.Passed(report)...)
	p := r.pressure.Passed(rec)
	r.admission.Update(p)
	r.messenger.reporter.Load().Update(p)
	if r.shadow != nil {
		if report.Held != "" {
			rec.Decision.Victim = nil // it would not have been evicted
		}
		r.shadow.Decided(rec)
	}
}

func (r *Service) pauseChanged(p evict.PauseState) {
	r.loop.Log.Info("pause of reclaim and eviction changed", zap.String("paused", p.Reason()))
	if r.opt.Note(p.Event(time.Now())); p.On() {
		r.announcer.Stop()
	}
}
