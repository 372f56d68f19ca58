package observe

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/cleave-cri/cleave/agent/wait"
	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/index"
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

	// publishPeriod is how often a node state is published even if nothing was measured:
	// filesystems fill all the same. publishGap is the shortest time between two.
	publishPeriod = time.Second
	publishGap    = 200 * time.Millisecond
	// afterBeat is how long after the full second that is, when the watcher has new figures.
	afterBeat = 2 * time.Millisecond

	// fallbackImages is containerd's default data folder; used until the runtime has
	// reported its own.
	fallbackImages = "/var/lib/containerd"

	// indexFile is where the usage index keeps its figures, in the state folder.
	indexFile = "usage.json"
)

// store is the runtime's store; snapshot.Store implements it.
type store interface {
	Inventory(ctx context.Context) (snapshot.Inventory, error)
	Folders(ctx context.Context, l snapshot.Layer) (snapshot.Folders, error)
	Usage(ctx context.Context, l snapshot.Layer) (inventory.Figure, error)
}

// filesystems asks the kernel; fsstats.Prober implements it.
type filesystems interface {
	FilesystemOf(path string) (fsstats.Filesystem, error)
	Resolve(paths map[fsstats.Role]string) (fsstats.Layout, error)
	Mounts(do func(fsstats.Mount)) error
}

// layouts keeps the roles' places up to date; fsstats.Watcher implements it.
type layouts interface {
	SetPaths(paths map[fsstats.Role]string)
	View() *fsstats.View
	Moved() <-chan struct{}
	Run(ctx context.Context) error
}

// mountpointsFunc asks the runtime for the mountpoints in ImageFsInfo, in its
// order: of images, of containers.
type mountpointsFunc func(ctx context.Context) (images, containers []string, err error)

// Observer keeps the newest node state ready. Its passes find the owners of bytes; a
// Usage index measures each of them when needed.
type Observer struct {
	configured  config.Filesystems
	period      time.Duration
	corePercent int

	filesystems filesystems
	layouts     layouts // nil without
	mountpoints mountpointsFunc
	workloads   workloadsFunc               // nil without
	follow      func(context.Context) error // nil without
	index       *index.Index
	seen        *seenFiles
	writers     *writers
	reported    *reportedUsage
	open        *openFiles
	growth      growthBook
	log         *zap.Logger

	newest   atomic.Pointer[NodeState]
	surveyed atomic.Pointer[survey]
	wanted   chan struct{}
	// news signals that there is something for a new node state.
	news chan struct{}
	// doing is what the current pass is looking at.
	doing atomic.Pointer[string]
	// watched says that layouts is kept up to date.
	watched atomic.Bool

	// Used only by the goroutine that surveys.
	book    *layerBook
	folders *folderBook
	pids    *firstProcesses
	// named is the runtime's path for images, a guess until confirmed.
	named     string
	confirmed bool
	// splitContainers is the split snapshotter's root for writable layers, empty
	// without one: containers' layers will be there, even before the first one
	// exists.
	splitContainers string
	// projects says that the split snapshotter's figures are the kernel's counters of
	// projects. Immutable.
	projects bool

	naming     sync.Mutex // held while the index gets its owners
	publishing sync.Mutex
	failing    string // guarded by publishing

	spaces sync.Mutex
	// places are the filesystems that the index knows; guarded by spaces.
	places map[index.FS]fsstats.Filesystem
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
	// usages are the split snapshotter's figures; nil without one.
	usages usagesFunc
	// measure measures a part of the index.
	measure index.MeasureFunc
	// stateFile is where the index saves its figures; empty for nowhere.
	stateFile string
}

// New returns an observer of the node whose runtime is at conn, with a first node
// state from the configured paths.
func New(cfg config.Config, conn *grpc.ClientConn, watcher *fsstats.Watcher, log *zap.Logger) (*Observer, error) {
	store := snapshot.NewFollower(snapshot.NewStore(conn, cfg.Runtime.Namespace))
	o, err := newObserver(cfg, sources{
		store:       store,
		follow:      store.Run,
		filesystems: watcher.Prober(),
		layouts:     watcher,
		mountpoints: Mountpoints(conn),
		workloads:   askWorkloads(conn),
		pid:         askPID(conn, cfg.Runtime.Namespace),
		usages:      splitUsages(cfg),
		measure:     index.Walk,
		stateFile:   filepath.Join(cfg.StateDir, indexFile),
	}, log)
	if err != nil {
		return nil, err
	}
	o.prime()
	return o, nil
}

// Locate finds the filesystems of the node's roles once, with a store that may have
// been read before.
func Locate(ctx context.Context, cfg config.Config, conn *grpc.ClientConn, store *snapshot.Store) (fsstats.Layout, error) {
	o, err := newObserver(cfg, sources{store: store, filesystems: fsstats.NewProber(), mountpoints: Mountpoints(conn)}, zap.NewNop())
	if err != nil {
		return fsstats.Layout{}, err
	}
	return o.locate(ctx)
}

// newObserver returns an observer with an empty node state.
func newObserver(cfg config.Config, parts sources, log *zap.Logger) (*Observer, error) {
	o := &Observer{
		configured:  cfg.Filesystems,
		period:      cfg.Measure.Period,
		corePercent: cfg.Measure.MaxCorePercent,
		filesystems: parts.filesystems,
		layouts:     parts.layouts,
		mountpoints: parts.mountpoints,
		workloads:   parts.workloads,
		follow:      parts.follow,
		writers:     newWriters(),
		seen:        newSeenFiles(parts.measure),
		log:         log,
		wanted:      make(chan struct{}, 1),
		news:        make(chan struct{}, 1),
		named:       fallbackImages,
		places:      map[index.FS]fsstats.Filesystem{},
		folders:     &folderBook{mounts: parts.filesystems.Mounts},
		pids:        &firstProcesses{ask: parts.pid},
	}
	o.book = &layerBook{
		store:       parts.store,
		filesystems: parts.filesystems,
		log:         log,
		at:          o.at,
		layers:      map[layerID]*layerState{},
	}
	if cfg.Snapshotter.Enabled() {
		o.named, o.splitContainers = cfg.Snapshotter.ImageRoot, cfg.Snapshotter.ContainerRoot
		o.projects = cfg.Snapshotter.ProjectQuota
		o.book.theirs = []string{cfg.Snapshotter.ImageRoot, cfg.Snapshotter.ContainerRoot}
	}
	var err error
	o.index, err = index.New(index.Options{
		Space:        o.space,
		Measure:      o.seen.Measure,
		Written:      o.writers.written,
		Writing:      o.writers.writing,
		HotEvery:     max(o.period/hotOftener, time.Second),
		SuspectEvery: o.period,
		CorePercent:  float64(o.corePercent),
		StateFile:    parts.stateFile,
	})
	if err != nil {
		return nil, err
	}
	o.reported = newReportedUsage(parts.store, parts.usages, cfg.Snapshotter.UsageMaxAge, o.period, o.index, o.tell)
	o.open = newOpenFiles(o.writers.processesOf, parts.filesystems.FilesystemOf)
	o.newest.Store(emptyState())
	o.surveyed.Store(&survey{})
	return o, nil
}

// hotOftener is how many times more often owners that have written are measured
// than the others.
const hotOftener = 10

func (o *Observer) at(what string) { o.doing.Store(&what) }

// tell signals that there is something for a new node state.
func (o *Observer) tell() {
	select {
	case o.news <- struct{}{}:
	default: // one is enough
	}
}

// fsOf names a filesystem for the index.
func fsOf(f fsstats.Filesystem) index.FS { return index.FS(f.ID()) }

// space returns the usage of a path's filesystem, for the index.
func (o *Observer) space(path string) (index.Space, error) {
	f, err := o.filesystems.FilesystemOf(path)
	if err != nil {
		return index.Space{}, err
	}
	s := index.Space{FS: fsOf(f), UsedBytes: signed(f.UsedBytes), At: f.MeasuredAt}
	if used, ok := f.InodesUsed(); ok {
		inodes := signed(used)
		s.UsedInodes = &inodes
	}
	o.spaces.Lock()
	defer o.spaces.Unlock()
	o.places[s.FS] = f
	return s, nil
}

// emptyState is a state in which nothing is known.
func emptyState() *NodeState {
	return &NodeState{Facts: &diskstats.Facts{Images: diskstats.Store{Guessed: true}, Containers: diskstats.Store{Guessed: true}}}
}

// State is the newest node state.
func (o *Observer) State() *NodeState { return o.newest.Load() }

// FilesystemOf asks the kernel for the filesystem of a path, now.
func (o *Observer) FilesystemOf(path string) (fsstats.Filesystem, error) {
	return o.filesystems.FilesystemOf(path)
}

// Processes lists the processes of a running container.
func (o *Observer) Processes(container string) []int { return o.writers.processesOf(container) }

// Facts implements [diskstats.Source].
func (o *Observer) Facts() *diskstats.Facts { return o.newest.Load().Facts }

// Wanted implements [diskstats.Source]: it brings the next pass forward. New owners
// are measured at once.
func (o *Observer) Wanted() {
	select {
	case o.wanted <- struct{}{}:
	default: // one wish is enough
	}
}

var _ diskstats.Source = (*Observer)(nil)

// prime publishes a first node state from the configured paths alone. A missing path
// stands for its parent. If the filesystem of images or of containers does not
// answer, the node state is empty, and the runtime's own answers pass through.
func (o *Observer) prime() {
	s := &survey{paths: o.paths(o.named, "", ""), guessed: o.guessed()}
	var err error
	if s.layout, err = o.filesystems.Resolve(s.paths); err != nil {
		s.problems = []error{err}
	}
	if o.layouts != nil {
		o.layouts.SetPaths(s.paths)
	}
	o.surveyed.Store(s)
	o.publish()
}

// guessed reports whether neither the configuration nor the runtime has named the
// place of images.
func (o *Observer) guessed() bool { return o.configured.ImageFS == "" && !o.confirmed }

// Run observes until ctx ends.
func (o *Observer) Run(ctx context.Context) {
	var parts sync.WaitGroup
	defer parts.Wait()
	parts.Go(func() {
		if err := o.index.Run(ctx); err != nil {
			o.log.Warn("closing the usage index failed", zap.Error(err))
		}
	})
	var moved <-chan struct{}
	if o.layouts != nil {
		moved = o.layouts.Moved()
		o.watched.Store(true)
		parts.Go(func() {
			err := o.layouts.Run(ctx)
			o.watched.Store(false)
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
	parts.Go(func() { o.survey(ctx) })
	parts.Go(func() { o.reported.run(ctx, o.surveyed.Load) })
	parts.Go(func() { o.watchGap(ctx) })
	for last := (time.Time{}); ; last = time.Now() {
		select {
		case <-ctx.Done():
			return
		case <-moved:
			o.index.Moved()
			o.Wanted() // owners on it may have moved, too
		case <-o.index.Changed():
		case <-o.news:
		case <-time.After(wait.Beat(publishPeriod) + afterBeat):
		}
		if !wait.For(ctx, publishGap-time.Since(last), nil) {
			return
		}
		o.publish()
		o.watchGrowth(time.Now())
	}
}

func (o *Observer) logOnChangeLocked(problem string) {
	if problem == o.failing {
		return
	}
	o.failing = problem
	if problem == "" {
		o.log.Info("all usage figures are up to date again")
		return
	}
	o.log.Warn("usage figures incomplete, keeping the last good ones", zap.String("problem", problem))
}

// layoutOf is the newest known place of each of a survey's roles, and the roles
// that do not answer.
func (o *Observer) layoutOf(s *survey) (good fsstats.Layout, stuck []fsstats.Standing) {
	if o.layouts == nil || !o.watched.Load() {
		return s.layout, nil
	}
	v := o.layouts.View()
	for role, path := range s.paths {
		if path == "" {
			continue
		}
		standing, ok := v.Standing(role)
		if !ok || standing.Configured != path || standing.Last == nil && standing.Problem == nil {
			return s.layout, nil // the watcher has not looked at these paths yet
		}
		if standing.Problem != nil {
			stuck = append(stuck, standing)
		}
	}
	return v.LastGood, stuck
}

// publish creates and publishes the present node state.
func (o *Observer) publish() {
	o.publishing.Lock()
	defer o.publishing.Unlock()
	old := o.newest.Load()
	counted := o.open.counted.Load() // before the figures are read, so that they include what was counted
	p, err := o.assembleSafely(old)
	// An owner that was just created has no figure for a moment.
	keepSum(&p.Facts.Images, old.Facts.Images)
	keepSum(&p.Facts.Containers, old.Facts.Containers)
	p.OpenCounted = counted
	p.Problem = ""
	if err != nil {
		p.Problem = err.Error()
	}
	o.logOnChangeLocked(p.Problem)
	o.newest.Store(p)
}

// sumKept is how long an old sum stands in while a new owner has no figure.
const sumKept = 10 * time.Second

// keepSum keeps a store's old sum while there is no new one.
func keepSum(s *diskstats.Store, old diskstats.Store) {
	if s.Used == nil && old.Used != nil && s.Device == old.Device && time.Since(old.Used.At) < sumKept {
		s.Used = old.Used
	}
}

// assembleSafely creates the present state. What can't be created stays as it was in the old
// one, and figures carry their age; the error says what is missing.
func (o *Observer) assembleSafely(old *NodeState) (p *NodeState, err error) {
	kept := *old
	defer func() {
		if r := recover(); r != nil {
			p, err = &kept, fmt.Errorf("adding up the usage failed, report this as a bug of cleave: %v", r)
		}
	}()
	s, v := o.surveyed.Load(), o.index.View()
	in := observation{survey: s, view: v, seen: o.seen.of, filesystems: o.known(s)}
	in.layout, in.stuck = o.layoutOf(s)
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
	}
	p.Listed, p.Workloads, p.Folders, p.Layers, p.Entries = s.asked, s.workloads, s.folders, s.writable(v), v.Entries
	return p, summary(problems)
}

// known are all filesystems that figures may be on, as last seen.
func (o *Observer) known(s *survey) map[index.FS]fsstats.Filesystem {
	o.spaces.Lock()
	defer o.spaces.Unlock()
	out := maps.Clone(o.places)
	for _, p := range s.layout.Places {
		out[fsOf(p.Filesystem)] = p.Filesystem
	}
	for fs, f := range s.lookUp().filesystems {
		if out[fs].MeasuredAt.Before(f.MeasuredAt) {
			out[fs] = f
		}
	}
	return out
}

// Usage returns what the index knows. It does not block.
func (o *Observer) Usage() Usage {
	v, filesystems := o.index.View(), o.known(o.surveyed.Load())
	u := Usage{At: v.At, Entries: v.Entries, Owners: make([]OwnerUsage, 0, len(v.Owners))}
	for _, owner := range v.Owners {
		out := OwnerUsage{Kind: string(owner.Kind), ID: owner.ID}
		for _, p := range owner.Parts {
			part := PartUsage{
				Name: p.Name, Path: p.Path, Figure: p.Figure, HoldsUntil: p.Unmoved,
				MeasuringSince: p.Measuring, Gone: p.Gone, Problem: p.Problem,
			}
			if f, ok := filesystems[p.FS]; ok {
				part.Device = f.Device.String()
			}
			out.Parts = append(out.Parts, part)
		}
		u.Owners = append(u.Owners, out)
	}
	return u
}

// problemsOf lists why figures of an index are incomplete. A removed owner is no
// problem.
func problemsOf(v *index.View, now time.Time) (problems []error) {
	if v.Problem != "" {
		problems = append(problems, indexError(v.Problem))
	}
	for _, owner := range v.Owners {
		for _, p := range owner.Parts {
			switch {
			case p.Gone:
			case p.Problem != "":
				problems = append(problems, fmt.Errorf("measure %s: %w", p.Path, indexError(p.Problem)))
			case !p.Measuring.IsZero() && now.Sub(p.Measuring) > passSlow:
				problems = append(problems, fmt.Errorf("the measurement of %s that began %s has not ended: it is very large, or its filesystem does not answer",
					p.Path, p.Measuring.UTC().Format("2006-01-02 15:04:05Z")))
			}
		}
	}
	return problems
}

// indexError is the error of a problem that an index reports as text. A lack of file
// descriptors stays recognizable.
func indexError(problem string) error {
	for _, lack := range []error{syscall.EMFILE, syscall.ENFILE} {
		if what, ok := strings.CutSuffix(problem, lack.Error()); ok {
			return fmt.Errorf("%s%w", what, lack)
		}
	}
	return errors.New(problem)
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

// unsigned turns a count, which is never negative, into the CRI's type.
func unsigned(n int64) uint64 {
	if n < 0 {
		return 0
	}
	return uint64(n)
}

// signed turns an amount of bytes or inodes into the index's type.
func signed(n uint64) int64 {
	if n > math.MaxInt64 {
		return math.MaxInt64
	}
	return int64(n)
}
