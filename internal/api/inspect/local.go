package inspect

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/assessment/finding"
	"github.com/cleave-cri/cleave/internal/crio"
	"github.com/cleave-cri/cleave/internal/install"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/balance"
	"github.com/cleave-cri/cleave/internal/node/health"
	imagestore "github.com/cleave-cri/cleave/internal/node/store"
	"github.com/cleave-cri/cleave/internal/node/upstream"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/internal/view/du"
	"github.com/cleave-cri/cleave/internal/view/largest"
	"github.com/cleave-cri/cleave/internal/view/top"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/snapshot"
)

const (
	// podsWithin is how long after its start a command still waits for the API server, and imagesWithin for the sizes
	// of single images.
	podsWithin, imagesWithin = 1500 * time.Millisecond, 10 * time.Second
	// nearlyFullWithin is how long it searches the disks that are not short.
	nearlyFullWithin = 15 * time.Second
	// ownersWithin is how long the result for a folder waits for its owners.
	ownersWithin = 5 * time.Second
	// progressEvery is how often a command is told what is known so far.
	progressEvery = 100 * time.Millisecond
)

// local answers a command's questions from the command's own node state.
type local struct {
	opt   LookOptions
	in    *Inspector
	once  *node.Once
	conn  *grpc.ClientConn
	store *snapshot.Cache
	// daemon is the status of a running cleave that knows no pods; nil if none answers.
	daemon *view.Status
	// onlyDisks says that the machine has no runtime.
	onlyDisks bool
	// stopped is why no pod could start when the command began; nil until that is known. Then asked is closed.
	stopped atomic.Pointer[string]
	asked   chan struct{}
	// healthRead is closed when the node's health was first checked, failuresRead when that was done with its pods known.
	healthRead, failuresRead chan struct{}
	// searched is closed when the first verdict is complete; search begins the work for that.
	searched chan struct{}
	search   func()
}

func startLocal(ctx context.Context, found node.Found, o LookOptions) (*local, error) {
	cfg, began := found.Config, time.Now()
	cfg.Reclaim.Enabled, cfg.Reclaim.SpareHostPathWriters, cfg.CRIO.CorrectEvictions = false, false, false
	conn, err := upstream.Connect(cfg.Runtime.Endpoint.Path(), upstream.Plain(cfg.Runtime.Endpoint.Path()))
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = conn.Close() }) //nolint:errcheck // it is over
	if o.AnyMachine {
		found.Scope = found.WidestScope(ctx, conn)
	}
	reader := snapshot.NewReader(conn)
	once, err := node.StartOnce(ctx, found, conn, reader, crio.KubeletSockets(cfg), o.KeepCurrent)
	if err != nil {
		return nil, err
	}
	store := imagestore.NewCache(reader)
	in := New(Options{Config: cfg, Node: once.Live(), Observer: once.Observer, Runtime: conn, Store: store, StartedAt: began, Log: zap.NewNop(), workers: node.Workers, once: !o.KeepCurrent})
	in.ImagesUnwatched = func() bool { // for the early verdict, before containerd has named its disk
		state := once.Observer.State()
		return state.NamedImages == "" && install.ImagesUnwatched(cfg, state.Kubelet.Settings)
	}
	l := &local{opt: o, in: in, once: once, conn: conn, store: store, onlyDisks: found.Scope == node.OnlyDisks, searched: make(chan struct{}), asked: make(chan struct{})}
	if o.Brief != nil {
		once.Skips = func(s *node.State, device string) bool {
			return o.Brief.Load() && len(in.assess(s).Assessment.Notable().On(device)) == 0
		}
	}
	l.healthRead = make(chan struct{})
	l.failuresRead = make(chan struct{})
	l.in.prunable.Plan = l.planPrune
	l.in.pressure.lasting = !o.KeepCurrent
	l.search = sync.OnceFunc(func() { // both end with ctx, unless they hang on a disk
		go l.findVerdict(ctx)
		go l.findStopped(ctx)
	})
	return l, nil
}

// findStopped runs beside the measurement, since a silent snapshotter takes seconds. A running cleave has asked it already.
func (l *local) findStopped(ctx context.Context) {
	defer close(l.asked)
	if l.daemon != nil {
		l.stopped.Store(&l.daemon.Stopped)
		return
	}
	why := install.ReadDisks(l.in.cfg).Stopped(ctx)
	if ctx.Err() == nil {
		l.stopped.Store(&why)
	}
}

func (l *local) routes() api.Routes {
	finder := du.NewFinder(l.once.Now, l.once.Observer.Processes, l.in.node.FilesystemOf)
	finder.Workers, finder.WholeHostPaths = node.Workers, true
	return api.Routes{
		"GET " + api.StatusPath: api.Without(func(ctx context.Context) (any, error) { return l.status(ctx, l.measured(ctx)), nil }),
		"POST " + api.SearchPath: api.With(func(ctx context.Context, r view.SearchRequest) (any, error) {
			if l.opt.KeepCurrent && l.complete() { // the first verdict has its own search
				l.in.searchDescribed(ctx, r)
			}
			return l.status(ctx, l.measured(ctx)), nil
		}),
		"GET " + api.TopPath: api.Without(func(ctx context.Context) (any, error) {
			state := l.measured(ctx)
			return top.NodeOf(l.status(ctx, state), state), nil
		}),
		"GET " + api.PastPath: api.Without(func(ctx context.Context) (any, error) {
			ctx, cancel := context.WithTimeout(ctx, explainWait)
			defer cancel()
			return l.in.evictedEvents(ctx), nil
		}),
		"POST " + api.EvictionsPath: api.With(func(ctx context.Context, r view.EvictionsRequest) (any, error) {
			if r.Last && !l.opt.KeepCurrent {
				return nil, nil // the verdict looks for it beside its measurement
			}
			return l.in.evictions(ctx, r)
		}),
		"GET " + api.PressurePath: api.Without(func(ctx context.Context) (any, error) {
			if l.opt.KeepCurrent {
				return l.in.readPressure(ctx)
			}
			return l.in.pressure.current(), nil // the verdict reads it beside its measurement
		}),
		"GET " + api.FailuresPath: api.Without(func(ctx context.Context) (any, error) {
			if l.opt.KeepCurrent && l.complete() {
				return l.in.readFailures(ctx)
			}
			return l.in.failures(), nil // the first verdict looks for them
		}),
		"GET " + api.HoldersPath:  api.Without(func(ctx context.Context) (any, error) { l.measured(ctx); return l.in.holders(ctx) }),
		"GET " + api.SurveyPath:   api.Without(l.in.surveyGarbage),
		"POST " + api.BalancePath: api.With(l.balance),
		"POST " + api.FoldersPath: api.With(l.in.largest.Folders),
		"POST " + api.ExplainPath: api.With(func(ctx context.Context, r view.ExplainRequest) (any, error) {
			if l.await(ctx); ctx.Err() != nil {
				return nil, context.Cause(ctx)
			}
			return l.in.explain(ctx, r)
		}),
		"POST " + api.DuPath: api.With(func(ctx context.Context, r du.Request) (any, error) {
			l.once.Survey(ctx)
			if du.HasHostPaths(l.once.State(), r) { // who has written there is known only beside all other usage
				l.once.Measure(ctx)
			}
			r.Counted = l.opt.Searched
			return finder.Find(ctx, r)
		}),
		"GET " + api.PlanPath: api.Without(func(ctx context.Context) (any, error) {
			if err := imagestore.Reachable(ctx, l.conn); err != nil {
				return nil, err
			}
			l.in.node.WantPods(ctx, 0)
			l.once.MeasureOnce(ctx)
			return l.in.plan(ctx)
		}),
	}
}

// findVerdict measures the node, and finds what else the verdict names: the largest folders and images, and the kubelet's
// next victims.
func (l *local) findVerdict(ctx context.Context) {
	l.in.node.WantPods(ctx, 0)
	asked := make(chan struct{})
	go func() { defer close(asked); _, _ = l.in.readPressure(ctx) }() //nolint:errcheck // it has none, and ends with ctx
	awaitLastEpisode := l.beginLastEpisode(ctx)
	go l.findFailures(ctx) // ends with ctx
	l.beginSurvey(ctx)
	l.once.MeasureOnce(ctx)
	var images sync.WaitGroup
	listImages := sync.OnceFunc(func() {
		for _, list := range []func(context.Context){l.in.images.Update, func(ctx context.Context) { l.in.Unpullable.List(ctx) }} {
			images.Go(func() {
				ctx, cancel := context.WithTimeout(ctx, imagesWithin)
				defer cancel()
				list(ctx)
			})
		}
	})
	search := func() {
		if l.once.Silent() == nil && (l.opt.KeepCurrent || l.in.assess(l.once.State()).Names(node.HolderImages)) {
			listImages()
		}
		l.searchLargest(ctx)
	}
	search()
	l.in.refreshBalances(ctx, l.once.State(), balance.Quick) // the search may have counted their files
	l.once.Measure(ctx)
	l.awaitAPIServer(ctx, asked)
	awaitLastEpisode()
	wait.On(ctx, l.failuresRead)
	l.in.causes.refresh(ctx) // the pods may have come late
	search()                 // they, the condition and the second look may have changed the order
	l.beginSurvey(ctx)       // the first one may be outdated by now
	l.in.around.refresh(ctx)
	l.in.prunable.Await(ctx)
	images.Wait()
	if ctx.Err() != nil {
		return
	}
	if close(l.searched); l.opt.KeepCurrent {
		go l.in.images.Run(ctx) // all three end with ctx
		if !l.onlyDisks {
			go l.in.WatchHealth(ctx, func(context.Context, finding.Findings) {})
		}
		l.in.watchShort(ctx)
	}
}

// findFailures checks the node's health as soon as its directories are known. It checks once more if a pod turns out to wait
// or fail, or if the result may come from this command's own delay on a busy node.
func (l *local) findFailures(ctx context.Context) {
	defer close(l.failuresRead)
	l.in.node.WantPods(ctx, 0)
	surveying, cancel := context.WithTimeout(ctx, failuresLimit)
	defer cancel()
	l.once.Survey(surveying)
	if !l.onlyDisks {
		l.in.checkHealth(ctx, health.Thorough)
	}
	close(l.healthRead)
	l.in.findFailures(ctx, podsWithin-time.Since(l.in.startedAt))
	mayFail := func(p *kube.Pod) bool { return p.Wait != nil || len(p.Failures) > 0 }
	first := l.in.lastHealth()
	podMayFail := slices.ContainsFunc(l.in.knownPods(), mayFail) || len(first.Waiting) > 0
	isDownButHasListed := first.Runtime.Down != "" && l.once.Silent() == nil
	if podMayFail || isDownButHasListed || first.KubeletLogUnread {
		l.in.checkHealth(ctx, health.Thorough)
	}
}

// awaitAPIServer waits a moment for the pods and for the node's condition. After a slow credential program their answers come close together.
func (l *local) awaitAPIServer(ctx context.Context, asked <-chan struct{}) {
	if l.in.node.Settings() != nil {
		l.in.node.WantPods(ctx, max(podsWithin-time.Since(l.in.startedAt), time.Nanosecond))
	}
	wait.For(ctx, max(podsWithin-time.Since(l.in.startedAt), lookWait), asked)
}

// beginLastEpisode looks for that beside the measurement. Its result waits for it a moment, and then has it make do.
func (l *local) beginLastEpisode(ctx context.Context) (await func()) {
	if l.onlyDisks {
		return func() {}
	}
	looking, stop := context.WithCancel(ctx)
	found := make(chan struct{})
	go func() { defer close(found); l.in.findLastEpisode(looking) }()
	return func() {
		wait.For(ctx, view.LastWithin, found)
		stop()
		wait.For(ctx, view.LastWithin/4, found)
	}
}

// searchLargest finds the largest folders of the holders that the verdict names.
func (l *local) searchLargest(ctx context.Context) {
	s := l.in.statusOf(l.once.State())
	for i, disk := range s.Described() {
		within := largest.Limit
		if i >= len(s.Short) {
			within = nearlyFullWithin
		}
		search, cancel := context.WithTimeout(ctx, within)
		for _, h := range toSearch(s, disk) {
			if found, _ := l.in.largest.Of(h, disk.Inodes); len(found) > 0 {
				continue
			}
			if ended := l.in.largest.Search(search, h, disk.Inodes); ended != nil {
				wait.On(ctx, ended)
			}
		}
		cancel()
	}
}

// await waits until the verdict is complete, or ctx ends.
func (l *local) await(ctx context.Context) {
	l.search()
	for _, done := range []chan struct{}{l.searched, l.asked} {
		for ; !closed(done) && ctx.Err() == nil; wait.For(ctx, progressEvery, done) {
			if l.opt.Progress == nil || !closed(l.healthRead) { // it may change the first line
				continue
			}
			known := l.stopped.Load() != nil && closed(l.failuresRead)
			s := l.soFar(l.once.Now())
			if !known && len(s.Short) == 0 { // it is too early to say that all is well
				s.MeasuredAt = nil
			}
			l.opt.Progress(s)
		}
	}
	if ctx.Err() != nil { // a search that was interrupted too has a part of the answer
		ending, cancel := context.WithTimeout(context.WithoutCancel(ctx), lookWait)
		defer cancel()
		l.in.largest.Await(ending)
	}
}

func (l *local) complete() bool { return closed(l.searched) }

func closed(done chan struct{}) bool {
	select {
	case <-done:
		return true
	default:
		return false
	}
}

// measured is the node state for an answer. It is incomplete if ctx has ended, and at first for a command that asks again.
func (l *local) measured(ctx context.Context) *node.State {
	if l.search(); l.opt.KeepCurrent {
		l.once.Survey(ctx)
	} else {
		l.await(ctx)
	}
	return l.once.Now()
}

// status is the status of a node state.
func (l *local) status(ctx context.Context, state *node.State) view.Status {
	if !l.complete() {
		return l.soFar(state)
	}
	s := l.in.statusOf(state)
	if l.opt.KeepCurrent {
		s = l.in.status(ctx, state)
	}
	if l.describe(&s, state); l.opt.KeepCurrent && l.daemon == nil {
		s.Stopped = install.ReadDisks(l.in.cfg).Stopped(ctx)
	}
	if s.Runtime.Error == "" && !l.onlyDisks {
		ctx, cancel := context.WithTimeout(ctx, lookWait)
		defer cancel()
		if named := RuntimeStatus(ctx, l.conn, s.Runtime.Endpoint); named.Error == "" {
			s.Runtime = named
		}
	}
	return s
}

// soFar is the status of a node state that is still being measured. It waits for nothing.
func (l *local) soFar(state *node.State) view.Status {
	s := l.in.statusOf(state)
	l.describe(&s, state)
	s.Direct.Partial, s.Direct.Counted = true, l.once.Counted()+l.in.largest.Counted.Inodes.Load()
	if state.MeasuredAt.IsZero() {
		s.Holders, s.Groups = nil, nil
	}
	return s
}

// describe adds what a status has in place of a daemon's.
func (l *local) describe(s *view.Status, state *node.State) {
	s.Version, s.Mode, s.Runtime.Endpoint = l.opt.Version, view.ModeNone, l.in.cfg.Runtime.Endpoint.String()
	if why := l.stopped.Load(); why != nil {
		s.Stopped = *why
	}
	s.Direct = &view.Direct{Growing: view.Growing(state), PressureSince: cmp.Or(s.Pressure, &view.Pressure{}).Since, NoRuntime: l.onlyDisks, Skipped: state.Skipped}
	if err := l.once.Silent(); err != nil {
		s.Runtime.Error = err.Error()
	}
	if d := l.daemon; d != nil {
		s.Version, s.Mode, s.PID, s.StartedAt, s.Listen, s.Proxy, s.Memory = d.Version, d.Mode, d.PID, d.StartedAt, d.Listen, d.Proxy, d.Memory
		s.InPlaceOf, s.NoProxy, s.Undone, s.Snapshotter, s.CRIO, s.Limits = d.InPlaceOf, d.NoProxy, d.Undone, d.Snapshotter, d.CRIO, d.Limits
		s.Reclaim, s.Stopped, s.Last = d.Reclaim, d.Stopped, cmp.Or(d.Last, s.Last)
		s.WithoutRootsAway()
	}
}
