package daemon

import (
	"context"
	"errors"
	"maps"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/evict"
	"github.com/cleave-cri/cleave/internal/evict/pressure"
	"github.com/cleave-cri/cleave/internal/evict/pullroom"
	"github.com/cleave-cri/cleave/internal/kubeletwait"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/nri"
	imagestore "github.com/cleave-cri/cleave/internal/store"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/internal/view/shadow"
	"github.com/cleave-cri/cleave/internal/wait"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/proxy"
	"github.com/cleave-cri/cleave/proxy/admission"
	"github.com/cleave-cri/cleave/proxy/imagelock"
	"github.com/cleave-cri/cleave/reclaim"
	"github.com/cleave-cri/cleave/snapshot"
)

// How often old termination messages and orphans are deleted. Verifying orphans reads all of the store.
const messagesEvery, orphansEvery = 10 * time.Second, time.Hour

// reclaiming wires reclaim and eviction: the node, the controller's loop, and where its reports go.
type reclaiming struct {
	planner
	reclaimer *reclaim.Reclaimer
	files     *reclaimFiles
	loop      *evict.Loop
	pods      *evict.PodEvictor
	admission *evict.Admission
	pulls     *evict.Pulls
	waits     *kubeletwait.Gate
	messenger *messenger
	history   *historyKeeper
	// gate holds pods back without the proxy; else it is nil.
	gate *nri.Gate
	// observer polls the disks, and surveys the node's containers.
	observer *node.Observer
	// pressure is used only for the reports of passes, which come one after the other.
	pressure pressure.Tracker
}

// openReclaim creates the parts, which do nothing until they are run.
func (a *agent) openReclaim(store *snapshot.Cache) {
	cfg, n, log := a.cfg, a.inspector.node, a.log.Named("reclaim")
	locks := imagelock.New()
	reclaimer, planner := newReclaimer(cfg, n, a.upstream, store, locks)
	r := &reclaiming{planner: planner, reclaimer: reclaimer, messenger: &messenger{inspector: a.inspector}, history: a.inspector.history, observer: a.observer}
	r.files = &reclaimFiles{
		cfg: cfg, locked: a.lock != nil, started: a.startedAt, node: n, log: log,
		images: &imageHistory{locks: locks, images: reclaimer.Images, kubernetes: n.Kubernetes, stateDir: cfg.StateDir, log: log},
	}
	r.pods = evict.NewPodEvictor(cfg, n, reclaimer.Containers, r.messenger, log)
	r.loop = evict.NewLoop(evict.Parts{
		Settings: control.Settings{Decider: "cleave", DryRun: cfg.Mode == config.ModeObserve, Evict: cfg.Reclaim.Evict, HostFiles: r.hostFiles != nil},
		Node:     r, Reclaimer: reclaimer, Evictor: r.pods, Memory: r.files, Pause: evict.NewPause(cfg.StateDir, r.pauseChanged, log), Report: r.report, Log: log,
	})
	r.messenger.passes = assessment.Events{Settings: r.loop.Settings, Describe: r.messenger.describe}
	if cfg.Reclaim.Leftovers {
		r.loop.Leftovers = map[engine.Reclaim]time.Duration{reclaim.OldMessages: messagesEvery, reclaim.OldOrphans: orphansEvery}
		r.loop.Sooner = map[engine.Reclaim]chan struct{}{reclaim.OldOrphans: imagestore.WatchPulls(store, cfg.Runtime.Namespace)}
	}
	r.pulls = evict.NewPulls(cfg, r.loop, n, store, a.upstream, snapshotterOf(cfg), func(p pullroom.Refusal) { r.history.note(view.RefusedEvent(p)) })
	r.waits = kubeletwait.New(kubeletwait.Parts{
		Kubelet: n.Settings, Relief: r.loop.Relief, Poll: n.Poll,
		Headroom: func() error { return kubeletwait.Headroom(node.KubeletOn(n.Settings(), n.State().Layout)) },
		Ended:    func(o kubeletwait.Outcome) { r.history.note(o.Event()) },
	})
	r.admission = evict.NewAdmission(cfg, r.loop, r.pods, a.startedAt, func(pod admission.Pod, why string) {
		r.history.note(view.HoldEvent(time.Now(), pod.Namespace+"/"+pod.Name, pod.UID, why))
	})
	r.files.open(r.loop.Pause)
	a.reclaim, a.inspector.reclaim = r, r
}

// configure has the proxy hold the calls that the parts need to.
func (r *reclaiming) configure(c *proxy.Config) {
	maps.Copy(c.Holds, r.files.images.locks.Holds())
	if r.cfg.Mode != config.ModeObserve {
		r.waits.Configure(c)
		r.pulls.Configure(c)
	}
	r.admission.Configure(c)
}

// Poll implements [evict.Node].
func (r *reclaiming) Poll() (*engine.Summary, error) { return r.observer.Polling().Poll() }

// Observe implements [evict.Node].
func (r *reclaiming) Observe() node.Observation {
	o := r.node.Observe(node.Observing{FromRuntime: r.cfg.Reclaim.EvictBy == config.EvictStandalone})
	if s := r.node.Settings(); s != nil {
		o.Images = reclaim.ImagePolicy(*s)
	}
	o.Since, o.Config.SpareLastingData = r.files.since(), r.cfg.Reclaim.SpareHostPathWriters
	return o
}

// run reclaims and evicts until ctx ends. It calls disconnect, which ends its reports to the cluster,
// before the next process may act.
func (r *reclaiming) run(ctx context.Context, disconnect func()) error {
	files, log := r.files, r.loop.Log
	for files.err() != nil {
		if !wait.For(ctx, retryFilesEvery, nil) {
			return nil
		}
		files.open(r.loop.Pause)
	}
	var parts sync.WaitGroup
	parts.Go(func() { r.loop.Pause.AwaitMarks(ctx, r.node.Kubernetes, files.started) })
	parts.Go(func() { files.images.keepSaving(ctx) })
	parts.Go(func() { files.peaks.Watch(ctx, r.node.State, log) })
	parts.Go(func() { r.admission.Run(ctx) })
	if r.gate != nil {
		parts.Go(func() { r.gate.Run(ctx) })
	}
	if files.shadow != nil {
		collect := func(ctx context.Context) ([]record.Step, error) { return r.loop.Collect(ctx, true) }
		parts.Go(func() {
			files.shadow.Watch(ctx, shadow.Sources{State: r.node.State, Collect: collect, Images: files.images.store.Sizes}, log)
		})
	}
	parts.Go(func() {
		if err := r.store.Run(ctx); err != nil {
			log.Warn("following containerd's store ended", zap.Error(err))
		}
	})
	if files.takeOver(ctx) {
		if _, err := r.pods.Logs.Open(); err != nil { // now, while there is space for it
			log.Warn("logs of evicted pods will not be kept", zap.Error(err))
		}
		running, ended := context.WithCancel(context.WithoutCancel(ctx)) // the last state comes after ctx has ended
		parts.Go(func() { files.writeMemory(running) })
		parts.Go(func() { files.retryRecorder(ctx) })
		parts.Go(func() { files.images.trust(ctx, files.memory.Load()) })
		r.loop.Run(ctx)
		ended()
	}
	disconnect()
	parts.Wait()
	return errors.Join(r.pods.Logs.Close(), files.close(ctx))
}

// connected reports to the cluster and follows the node's pause marks, until ctx ends.
func (r *reclaiming) connected(ctx context.Context, client *kube.Client) {
	reporter := evict.NewReporter(client, r.cfg, r.loop.Log.Named("kube"))
	r.messenger.reporter.Store(reporter)
	defer r.messenger.reporter.Store(nil)
	var parts sync.WaitGroup
	defer parts.Wait()
	parts.Go(func() { r.loop.Pause.FollowMarks(ctx, client) })
	for r.files.err() == nil && errors.Is(r.loop.MayAct(), evict.ErrNotActing) { // the node's conditions are another process's
		if !wait.For(ctx, takeOverEvery, nil) {
			return
		}
	}
	reporter.Run(ctx)
}

// deletes says whether cleave deletes images now when a disk needs it. r may be nil.
func (r *reclaiming) deletes() bool { return r != nil && r.loop.MayAct() == nil }

// evicts says whether cleave may evict pods.
func (r *reclaiming) evicts() bool { return r.loop.Settings.Evict && !r.loop.Settings.DryRun }

// report passes a report of the loop to the flight recorder, the history and the cluster.
func (r *reclaiming) report(report control.Report) {
	rec := report.Record
	if report.News {
		if recorder := r.files.recorder.Load(); recorder != nil {
			recorder.Append(rec, report.Acted)
		}
		r.messenger.news(rec)
	}
	if report.Acted {
		for _, e := range explain.Events(rec) {
			r.history.note(e)
		}
	}
	if !report.Main {
		return
	}
	if rec.Decision.Outcome == engine.Pressure || rec.Decision.Outcome == engine.Foreseen {
		r.observer.Wanted() // the cause may be a container that has started since the last one
	}
	r.messenger.send(r.messenger.passes.Passed(report)...)
	p := r.pressure.Passed(rec)
	r.admission.Update(p)
	r.messenger.reporter.Load().Update(p)
	if r.files.shadow != nil {
		if report.Held != "" {
			rec.Decision.Victim = nil // it would not have been evicted
		}
		r.files.shadow.Decided(rec)
	}
}

func (r *reclaiming) pauseChanged(p evict.PauseState) {
	r.loop.Log.Info("pause of reclaim and eviction changed", zap.String("paused", view.PauseReason(p)))
	r.history.note(view.PauseEvent(p, time.Now()))
}
