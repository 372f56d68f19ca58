package node

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/assessment/history"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/internal/node/cluster"
	"github.com/cleave-cri/cleave/internal/node/cristore"
	"github.com/cleave-cri/cleave/internal/node/hoststate"
	"github.com/cleave-cri/cleave/proxy/diskstats"
	"github.com/cleave-cri/cleave/proxy/unixsock"
	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

const (
	// storeTimeout bounds reading the runtime's store in one pass.
	storeTimeout = 30 * time.Second

	// passGapMin is the shortest time between the starts of two passes, however many
	// callers want figures.
	passGapMin = time.Second

	// passSlow is how long a pass or a measurement may take before that is reported.
	passSlow = 30 * time.Second

	// publishPeriod is how often a node state is published while the node is not at rest, even if
	// nothing was measured. publishGap is the shortest time between two.
	publishPeriod = time.Second
	publishGap    = 200 * time.Millisecond

	// indexFile is where the usage index keeps its figures, in the state folder.
	indexFile = "usage.json"
)

// store is the runtime's store; snapshot.Store implements it.
type store interface {
	Inventory(ctx context.Context) (snapshot.Inventory, error)
	Folders(ctx context.Context, l snapshot.Layer) (snapshot.Folders, error)
	Usage(ctx context.Context, l snapshot.Layer) (inventory.Figure, error)
}

// mountpointsFunc asks the runtime for the mountpoints in ImageFsInfo, in its
// order: of images, of containers.
type mountpointsFunc func(ctx context.Context) (images, containers []string, err error)

// Observer keeps the newest node state ready. Its surveyor finds the owners of bytes, and its meter
// measures each of them when needed.
type Observer struct {
	disks    *disks
	meter    *meter
	surveyor *surveyor
	trackers trackers
	saved    *hoststate.Store
	activity activity
	// kubernetes and follow, which receives containerd's events, are nil where there is none.
	kubernetes *cluster.Kubernetes
	follow     func(context.Context) error
	pace       config.Measure
	lines      assessment.Lines
	log        *zap.Logger
	// once is nil unless it observes for a command.
	once *Once

	newest   atomic.Pointer[State]
	surveyed atomic.Pointer[survey]
	// wanted brings the next survey forward, news the next node state.
	wanted, news chan struct{}

	publishMu sync.Mutex
	// archived is the history of earlier processes, until a state has it; guarded by publishMu.
	archived history.Trend
	lasting  lasting // guarded by publishMu
}

// sources are what an observer looks at.
type sources struct {
	store store
	// follow receives the store's events; nil if it has none.
	follow      func(context.Context) error
	filesystems filesystems
	layouts     layouts
	mountpoints mountpointsFunc
	workloads   workloadsFunc
	pid         pidFunc
	runtime     runtimeFacts
	kubernetes  *cluster.Kubernetes
	// usages are the split snapshotter's figures; nil without one.
	usages usagesFunc
	// measure measures a part of the index.
	measure index.MeasureFunc
	// firstAtOnce is [index.Options.FirstAtOnce].
	firstAtOnce int
	// stateFile is where the index saves its figures; empty for nowhere.
	stateFile string
	// saved is what the last process knew of the host; nil if nothing is saved.
	saved *hoststate.Store
}

// sourcesAt are the sources of the node whose runtime is at conn.
func sourcesAt(cfg config.Config, conn *grpc.ClientConn, store *snapshot.Follower, k *cluster.Kubernetes, prober *fsstats.Prober) sources {
	runtime := containerd{conn, cfg.Runtime.Namespace}
	return sources{
		store: anyStore{store, cristore.New(conn)}, follow: store.Run, filesystems: prober, kubernetes: k, mountpoints: Mountpoints(conn),
		workloads: runtime.workloads, pid: runtime.pid, runtime: runtime,
		usages: splitUsages(cfg), measure: index.Walk,
	}
}

// New returns an observer of the node whose runtime is at conn, with a first node state from the
// configured paths. The caller runs k.
func New(cfg config.Config, conn *grpc.ClientConn, store *snapshot.Reader, k *cluster.Kubernetes, log *zap.Logger) (*Observer, error) {
	watcher, err := fsstats.NewWatcher()
	if err != nil {
		return nil, err
	}
	parts := sourcesAt(cfg, conn, snapshot.NewFollower(store, cfg.Runtime.Namespace), k, watcher.Prober())
	parts.layouts, parts.stateFile = watcher, filepath.Join(cfg.StateDir, indexFile)
	parts.saved = hoststate.Open(cfg.StateDir, log)
	o, err := newObserver(cfg, parts, log)
	if err != nil {
		return nil, errors.Join(err, watcher.Close())
	}
	o.prime()
	k.CheckAgainst(o.podsFromAPI)
	return o, nil
}

// newObserver returns an observer with an empty node state.
func newObserver(cfg config.Config, parts sources, log *zap.Logger) (_ *Observer, err error) {
	if parts.saved == nil {
		parts.saved = &hoststate.Store{}
	}
	o := &Observer{
		disks:      &disks{filesystems: parts.filesystems, layouts: parts.layouts, places: map[index.FS]fsstats.Filesystem{}, polls: map[string]poll{}},
		kubernetes: parts.kubernetes, follow: parts.follow, pace: cfg.Measure, lines: LinesOf(cfg), log: log, saved: parts.saved,
		wanted: make(chan struct{}, 1), news: make(chan struct{}, 1),
	}
	if o.meter, err = newMeter(cfg, parts, o.disks, o.polled, o.activity.resting, func() { wait.Wake(o.news) }); err != nil {
		return nil, err
	}
	o.disks.seen = func(f fsstats.Filesystem) {
		o.meter.scarcity.note(o.State(), f)
		o.meter.hurry.check(o.State(), f)
	}
	o.surveyor = newSurveyor(cfg, parts, o.disks, o.meter.tasks, log)
	o.replace(emptyState())
	o.surveyed.Store(&survey{})
	return o, nil
}

// emptyState is a state in which nothing is known.
func emptyState() *State {
	return &State{Kubelet: Kubelet{Thresholds: assessment.DefaultThresholds()}, Facts: &diskstats.Facts{Images: diskstats.Store{Guessed: true}, Containers: diskstats.Store{Guessed: true}}}
}

// Close frees what [New] has opened. Until then filesystems can be read, also after Run has returned.
func (o *Observer) Close() error { return o.disks.layouts.Close() }

// State is the newest node state.
func (o *Observer) State() *State { return o.newest.Load() }

// FilesystemOf asks the kernel for the filesystem of a path, now.
func (o *Observer) FilesystemOf(path string) (fsstats.Filesystem, error) {
	return o.disks.filesystemOf(path)
}

// Statfs is FilesystemOf without any effect on what is measured next.
func (o *Observer) Statfs(path string) (fsstats.Filesystem, error) {
	return o.disks.filesystems.FilesystemOf(path)
}

// Facts implements [diskstats.Source]. There are none where cleave knows no more than the runtime's own answers.
func (o *Observer) Facts() *diskstats.Facts {
	if s := o.State(); s.Support != snapshot.CRIOnly {
		return s.Facts
	}
	return emptyState().Facts
}

// Wanted implements [diskstats.Source]: it brings the next pass forward. New owners
// are measured at once.
func (o *Observer) Wanted() {
	o.activity.noteOwners()
	wait.Wake(o.wanted)
}

var _ diskstats.Source = (*Observer)(nil)

// prime publishes a first node state from the configured paths alone. A missing path
// stands for its parent. If the filesystem of images or of containers does not
// answer, the node state is empty, and the runtime's own answers pass through.
func (o *Observer) prime() {
	s := &survey{paths: o.surveyor.paths(o.surveyor.named, "", ""), guessed: o.surveyor.guessed()}
	var err error
	if s.layout, err = o.disks.filesystems.Resolve(s.paths); err != nil {
		s.problems = []error{err}
	}
	if o.disks.layouts != nil {
		o.disks.layouts.SetPaths(s.paths)
	}
	o.surveyed.Store(s)
	o.publish()
}

// Run observes until ctx ends. It may be called once.
func (o *Observer) Run(ctx context.Context) {
	o.trackers.start(ctx)
	var parts sync.WaitGroup
	defer parts.Wait()
	parts.Go(func() {
		if err := o.meter.index.Run(ctx); err != nil {
			o.log.Warn("closing the usage index failed", zap.Error(err))
		}
	})
	var moved <-chan struct{}
	if o.disks.layouts != nil {
		moved = o.disks.layouts.Moved()
		o.disks.watched.Store(true)
		parts.Go(func() {
			err := o.disks.layouts.Run(ctx)
			o.disks.watched.Store(false)
			if err != nil && ctx.Err() == nil {
				o.log.Warn("watching the mount table failed, changes are noticed later", zap.Error(err))
			}
		})
	}
	if o.follow != nil {
		parts.Go(func() {
			if err := o.follow(ctx); err != nil {
				o.log.Warn("following containerd's events failed, its store is listed in each pass", zap.Error(err))
			}
		})
	}
	if runtime, ok := o.surveyor.host.runtime.(containerd); ok {
		parts.Go(func() { runtime.watchCreated(ctx, o.containerCreated) })
	}
	parts.Go(func() { o.survey(ctx) })
	parts.Go(func() { o.saved.Run(ctx) })
	parts.Go(func() { o.hurryRounds(ctx) })
	parts.Go(func() { o.watchDisks(ctx) })
	parts.Go(func() { o.meter.reported.run(ctx, o.surveyed.Load, o.activity.resting) })
	parts.Go(func() { o.watchOpenDeleted(ctx) })
	for last := (time.Time{}); ; last = time.Now() {
		select {
		case <-ctx.Done():
			return
		case <-moved:
			o.activity.note()
			o.meter.index.Moved()
			o.Wanted() // owners on it may have moved, too
		case <-o.meter.index.Changed():
			if o.activity.resting() && !o.meter.hurry.anyNearLine() {
				if !o.awaitsFigures() {
					continue // the next survey publishes it
				}
				last = time.Now() // more are about to come
			}
		case <-o.news:
		}
		if !wait.For(ctx, publishGap-time.Since(last), nil) {
			return
		}
		for _, signal := range []<-chan struct{}{o.meter.index.Changed(), o.news} {
			select {
			case <-signal: // this state has it
			default:
			}
		}
		o.publish()
	}
}

// awaitsFigures first waits for a node state that is being created, which may have read the index before its last change.
func (o *Observer) awaitsFigures() bool {
	o.publishMu.Lock()
	defer o.publishMu.Unlock()
	return o.State().awaitsFigures()
}

// publish creates and publishes the present node state.
func (o *Observer) publish() {
	o.publishMu.Lock()
	defer o.publishMu.Unlock()
	old := o.newest.Load()
	counted := o.meter.open.counted.Load()               // before the figures are read, so that they include what was counted
	unrestored := o.trackers.unrestored(o.saved.Saved()) // likewise
	p, err := o.assembleSafely(old)
	// An owner that was just created has no figure for a moment.
	keepSum(&p.Facts.Images, old.Facts.Images)
	keepSum(&p.Facts.Containers, old.Facts.Containers)
	p.OpenCounted, p.Restoring = counted, trackedAmong(p, unrestored)
	p.Problem = ""
	if err != nil {
		p.Problem = err.Error()
	}
	switch {
	case p.Problem == old.Problem:
	case p.Problem == "":
		o.log.Info("all usage figures are up to date again")
	default:
		o.log.Warn("usage figures incomplete, keeping the last good ones", zap.String("problem", p.Problem))
	}
	p.WasComplete = old.WasComplete || p.Incomplete() == ""
	p.Kubelet, p.KubePods, p.Lines = old.Kubelet.updated(o.settled(old.Kubelet.Settings), p.Layout), o.kubernetes.Pods(), o.lines
	p.Skipped = o.once.Skipped()
	if p.Rates, p.Measuring = o.once.recentRates(), o.once.measuring(); !p.Measuring {
		p.History = p.sampled(old.History, time.Now())
		if len(p.History) > 0 && o.archived != nil && !p.MeasuredAt.IsZero() {
			p.History, o.archived = p.History.After(o.archived), nil
		}
	}
	o.replace(p)
	o.trackers.follow(o, p)
}

// settled are the kubelet's settings, once a survey has looked at its folders; until then the old ones.
// Its thresholds must not be applied to the disk of a folder that it does not use.
func (o *Observer) settled(old *kubelet.Settings) *kubelet.Settings {
	k, s := o.kubernetes.Settings(), o.surveyed.Load()
	if k == nil || k == s.kubelet || k.RootDir.Value == s.paths[fsstats.NodeFS] && k.PodLogsDir.Value == s.paths[fsstats.Logs] {
		return k
	}
	o.Wanted()
	return old
}

// sumKept is the age up to which an old sum stands in while a new owner has no figure. At rest it is 10 s old already.
const sumKept = 20 * time.Second

// keepSum keeps a store's old sum while there is no new one.
func keepSum(s *diskstats.Store, old diskstats.Store) {
	if s.Used == nil && old.Used != nil && s.Device == old.Device && time.Since(old.Used.At) < sumKept {
		s.Used = old.Used
	}
}

// assembleSafely creates the present state. What can't be created stays as it was in the old
// one, and figures carry their age; the error says what is missing.
func (o *Observer) assembleSafely(old *State) (p *State, err error) {
	kept := *old
	defer func() {
		if r := recover(); r != nil {
			p, err = &kept, fmt.Errorf("adding up the usage failed, report this as a bug of cleave: %v", r)
		}
	}()
	s, v := o.surveyed.Load(), o.meter.index.View()
	if o.once.measuring() || o.once.Skipped() {
		v = o.once.walks.soFar(v)
	}
	in := observation{survey: s, view: v, files: o.meter.files.of, filesystems: o.disks.known(s), openOn: o.meter.open.devices(), written: o.trackers.entries(), pulls: o.meter.pulls.now()}
	in.layout, in.stuck = o.disks.layoutOf(s)
	in.layout, in.stuck = s.host.withFurther(o.surveyor.noted(in.layout), in.filesystems), append(in.stuck, s.host.stuck...)
	problems := append(slices.Clone(s.problems), problemsOf(v, time.Now())...)
	for _, standing := range in.stuck {
		problems = append(problems, fmt.Errorf("%s: %w", standing.Role, standing.Problem))
	}
	if p = assemble(in); p == nil {
		p = &kept
		if s.ended.IsZero() {
			p = emptyState()
			p.Layout = in.layout
		}
	} else {
		o.lasting.update(p.Ledger, s.lookUp().runs, time.Now())
	}
	p.Listed, p.Workloads, p.Folders, p.Layers, p.Entries = s.asked, s.workloads, s.folders, s.writable(v), v.Entries
	p.Host, p.NamedImages, p.NamesLayers, p.Support = s.host, s.named, s.namesLayers, s.support
	return p, summary(problems)
}

// maxProblems is how many different problems are listed.
const maxProblems = 3

// summary joins errors in a stable order: messages that are logged only when they
// change must not change by chance.
func summary(problems []error) error {
	texts := make([]string, 0, len(problems))
	for _, err := range problems {
		texts = append(texts, unixsock.Shortage(err).Error())
	}
	slices.Sort(texts)
	texts = slices.Compact(texts)
	if len(texts) == 0 {
		return nil
	}
	if more := len(texts) - maxProblems; more > 0 {
		texts = append(texts[:maxProblems], fmt.Sprintf("and %d more", more))
	}
	return errors.New(strings.Join(texts, "; "))
}
