package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/fsstats/pace"
	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/balance"
	"github.com/cleave-cri/cleave/internal/crio"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/kubeletapi"
	"github.com/cleave-cri/cleave/internal/node/owners"
	imagestore "github.com/cleave-cri/cleave/internal/store"
	"github.com/cleave-cri/cleave/internal/upstream"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/internal/view/du"
	"github.com/cleave-cri/cleave/internal/view/top"
	"github.com/cleave-cri/cleave/internal/wait"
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

// ErrNotRoot is the error of a command that would have to look at the node itself.
var ErrNotRoot = errors.New("only root may read the node's disks and ask the runtime: run it again with sudo")

// LookOptions say how a command looks at a node on which cleave is not running.
type LookOptions struct {
	Version string
	// FixedRuntime says that the configured socket is the runtime's, even if it is the default.
	FixedRuntime bool
	// KeepCurrent is for a command that asks again and again. Its questions don't wait for the first measurement.
	KeepCurrent bool
	// AnyMachine is for a command that is of use without Kubernetes, too.
	AnyMachine bool
	// Notice gets the line that says that the command measures by itself.
	Notice io.Writer
	// Progress, unless nil, is called with what is known while a question waits for the measurement.
	Progress func(view.Status)
}

// kubeletSockets are those that a kubelet uses to reach cleave.
func kubeletSockets(cfg config.Config) []string {
	return []string{cfg.Listen.Endpoint.Path(), crio.Endpoint}
}

// FindNode finds this machine's containerd and kubelet, for a command. fixedRuntime is as in [LookOptions].
func FindNode(ctx context.Context, cfg config.Config, fixedRuntime bool) (node.Found, error) {
	f, err := node.Find(ctx, cfg, fixedRuntime, kubeletSockets(cfg))
	switch {
	case err != nil:
		return f, fmt.Errorf("%w: run it on a Kubernetes node, or name another socket than %s with --runtime-endpoint; `cleave simulate` needs no node", err, f.Config.Runtime.Endpoint.Path())
	case os.Geteuid() != 0:
		return f, ErrNotRoot
	}
	return f, nil
}

// local answers a command's questions from the command's own node state.
type local struct {
	LookOptions
	*inspector
	once *node.Once
	conn *grpc.ClientConn
	// daemon is the status of a running cleave that knows no pods; nil if none answers.
	daemon *view.Status
	// onlyDisks says that the machine has no runtime.
	onlyDisks bool
	// searched is closed when the first verdict is complete; search begins the work for that.
	searched chan struct{}
	search   func()
	// pressure is since when the node has DiskPressure.
	pressure atomic.Pointer[time.Time]
}

func startLocal(ctx context.Context, found node.Found, o LookOptions) (*local, error) {
	cfg, began := found.Config, time.Now()
	cfg.Reclaim.Enabled, cfg.Reclaim.SpareHostPathWriters = false, false
	conn, err := upstream.Connect(cfg.Runtime.Endpoint.Path(), upstream.Plain(cfg.Runtime.Endpoint.Path()))
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { _ = conn.Close() }) //nolint:errcheck // it is over
	if o.AnyMachine {
		found.Scope = found.WidestScope(ctx, conn)
	}
	reader := snapshot.NewReader(conn)
	once, err := node.StartOnce(ctx, found, conn, reader, kubeletSockets(cfg), o.KeepCurrent)
	if err != nil {
		return nil, err
	}
	in := newInspector(cfg, once.Live(), once.Observer, conn, imagestore.NewCache(reader), zap.NewNop())
	in.startedAt, in.searches.largest.searcher.Workers, in.searches.largest.forPage.Workers = began, node.Workers, node.Workers
	l := &local{LookOptions: o, inspector: in, once: once, conn: conn, onlyDisks: found.Scope == node.OnlyDisks, searched: make(chan struct{})}
	l.searches.prunable.Plan = l.planPrune
	l.search = sync.OnceFunc(func() { go l.findVerdict(ctx) }) // ends with ctx, unless it hangs on a disk
	return l, nil
}

func (l *local) routes() api.Routes {
	finder := du.NewFinder(l.once.Now, l.once.Processes, l.node.FilesystemOf)
	finder.Workers, finder.WholeHostPaths = node.Workers, true
	return api.Routes{
		"GET " + view.StatusPath: api.Without(func(ctx context.Context) (any, error) { return l.status(ctx, l.measured(ctx)), nil }),
		"POST " + view.SearchPath: api.With(func(ctx context.Context, r view.SearchRequest) (any, error) {
			if l.KeepCurrent && l.complete() { // the first verdict has its own search
				l.searchDescribed(ctx, r)
			}
			return l.status(ctx, l.measured(ctx)), nil
		}),
		"GET " + top.Path: api.Without(func(ctx context.Context) (any, error) {
			state := l.measured(ctx)
			return top.NodeOf(l.status(ctx, state), state), nil
		}),
		"GET " + view.PastPath: api.Without(func(ctx context.Context) (any, error) {
			ctx, cancel := context.WithTimeout(ctx, explainWait)
			defer cancel()
			return l.evictions(ctx), nil
		}),
		"GET " + view.HoldersPath:  api.Without(func(ctx context.Context) (any, error) { l.measured(ctx); return l.holders(ctx) }),
		"GET " + view.SurveyPath:   api.Without(l.surveyGarbage),
		"POST " + view.BalancePath: api.With(l.balance),
		"POST " + view.FoldersPath: api.With(l.folders),
		"POST " + view.ExplainPath: api.With(func(ctx context.Context, r view.ExplainRequest) (any, error) {
			if l.await(ctx); ctx.Err() != nil {
				return nil, context.Cause(ctx)
			}
			return l.explain(ctx, r)
		}),
		"POST " + du.Path: api.With(func(ctx context.Context, r du.Request) (any, error) {
			l.once.Survey(ctx)
			if du.HasHostPaths(l.once.State(), r) { // who has written there is known only beside all other usage
				l.once.Measure(ctx)
			}
			return finder.Find(ctx, r)
		}),
		"GET " + view.PlanPath: api.Without(func(ctx context.Context) (any, error) {
			if err := imagestore.Reachable(ctx, l.conn); err != nil {
				return nil, err
			}
			l.node.WantPods(ctx, 0)
			l.once.MeasureOnce(ctx)
			return l.plan(ctx)
		}),
	}
}

// findVerdict measures the node, and finds what else the verdict names: the largest folders and images, and the kubelet's
// next victims.
func (l *local) findVerdict(ctx context.Context) {
	l.node.WantPods(ctx, 0)
	asked := make(chan struct{})
	go func() { defer close(asked); l.askAPIServer(ctx) }() // ends with ctx
	l.beginSurvey(ctx)
	l.once.MeasureOnce(ctx)
	l.refreshBalances(ctx, l.once.State(), balance.Quick)
	var images sync.WaitGroup
	if s := view.StatusOf(l.once.State()); len(s.Described()) > 0 || l.KeepCurrent {
		listing, cancel := context.WithTimeout(ctx, imagesWithin)
		defer cancel()
		if l.once.Silent() == nil && (l.KeepCurrent || s.Names(node.HolderImages)) {
			images.Go(func() { l.images.update(listing) })
			images.Go(func() { l.unpullable.list(listing) })
		}
		l.searchLargest(ctx)
	}
	l.once.Measure(ctx)
	l.searchLargest(ctx) // the second look may have changed the order
	l.beginSurvey(ctx)   // the first one may be outdated by now
	l.searches.prunable.Await(ctx)
	images.Wait()
	if l.node.Settings() != nil {
		l.node.WantPods(ctx, podsWithin-time.Since(l.startedAt))
	}
	if wait.For(ctx, podsWithin-time.Since(l.startedAt), asked); ctx.Err() != nil {
		return
	}
	if close(l.searched); l.KeepCurrent {
		go l.images.run(ctx) // both end with ctx
		l.watchShort(ctx)
	}
}

// askAPIServer finds out what the disks no longer show once the kubelet has freed space: its condition, and its last eviction.
// Without an answer the verdict has neither.
func (l *local) askAPIServer(ctx context.Context) {
	client, err := kubeletapi.Connect(l.cfg.Reclaim.Kubeconfig, l.node.Settings())
	if err != nil {
		return
	}
	object, err := client.NodeObject(ctx)
	if err != nil {
		return
	}
	for _, c := range object.Status.Conditions {
		if c.Type == corev1.NodeDiskPressure && c.Status == corev1.ConditionTrue && !l.KeepCurrent {
			l.pressure.Store(&c.LastTransitionTime.Time)
		}
	}
	for _, e := range l.evictions(ctx).Events {
		l.history.remember(e)
	}
}

// searchLargest finds the largest folders of the holders that the verdict names.
func (l *local) searchLargest(ctx context.Context) {
	s := l.known(l.once.State())
	for i, disk := range s.Described() {
		within := largestLimit
		if i >= len(s.Short) {
			within = nearlyFullWithin
		}
		search, cancel := context.WithTimeout(ctx, within)
		for _, h := range toSearch(s, disk) {
			if found, _ := l.searches.largest.of(h, disk.Inodes); len(found) > 0 {
				continue
			}
			if ended := l.lookInto(search, h, disk.Inodes); ended != nil {
				wait.On(ctx, ended)
			}
		}
		cancel()
	}
}

// await waits until the verdict is complete, or ctx ends.
func (l *local) await(ctx context.Context) {
	for l.search(); !l.complete() && ctx.Err() == nil; wait.For(ctx, progressEvery, l.searched) {
		if l.Progress != nil {
			l.Progress(l.soFar(l.once.Now()))
		}
	}
}

func (l *local) complete() bool {
	select {
	case <-l.searched:
		return true
	default:
		return false
	}
}

// measured is the node state for an answer. It is incomplete if ctx has ended, and at first for a command that asks again.
func (l *local) measured(ctx context.Context) *node.State {
	if l.search(); l.KeepCurrent {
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
	s := l.known(state)
	if l.KeepCurrent {
		s = l.inspector.status(ctx, state)
	}
	if l.describe(&s, state); s.Runtime.Error == "" && !l.onlyDisks {
		ctx, cancel := context.WithTimeout(ctx, lookWait)
		defer cancel()
		if named := runtimeStatus(ctx, l.conn, s.Runtime.Endpoint); named.Error == "" {
			s.Runtime = named
		}
	}
	return s
}

// soFar is the status of a node state that is still being measured. It waits for nothing.
func (l *local) soFar(state *node.State) view.Status {
	s := l.known(state)
	l.describe(&s, state)
	s.Direct.Partial, s.Direct.Counted = true, l.once.Counted()
	if state.MeasuredAt.IsZero() {
		s.Holders, s.Groups = nil, nil
	}
	return s
}

// describe adds what a status has in place of a daemon's.
func (l *local) describe(s *view.Status, state *node.State) {
	s.Version, s.Mode, s.Runtime.Endpoint = l.Version, view.ModeNone, l.cfg.Runtime.Endpoint.String()
	s.Direct = &view.Direct{Growing: view.Growing(state), PressureSince: l.pressure.Load(), NoRuntime: l.onlyDisks}
	if err := l.once.Silent(); err != nil {
		s.Runtime.Error = err.Error()
	}
	if d := l.daemon; d != nil {
		s.Version, s.Mode, s.PID, s.StartedAt, s.Listen, s.Proxy, s.Memory = d.Version, d.Mode, d.PID, d.StartedAt, d.Listen, d.Proxy, d.Memory
		s.InPlaceOf, s.NoProxy, s.Undone, s.Snapshotter, s.CRIO, s.Limits = d.InPlaceOf, d.NoProxy, d.Undone, d.Snapshotter, d.CRIO, d.Limits
		s.Reclaim, s.Last = d.Reclaim, cmp.Or(d.Last, s.Last)
		s.WithoutRootsAway()
	}
}

// SearchPath finds the largest folders and files in a folder. On a node it names their pods. It never asks the running cleave.
func SearchPath(ctx context.Context, cfg config.Config, fixedRuntime bool, r du.Request, folder string) (du.Tree, error) {
	pace.LowerPriority()
	return (&du.Searcher{Workers: node.Workers}).SearchPath(ctx, r, folder, func(paths []string) map[string]string {
		ctx, cancel := context.WithTimeout(ctx, ownersWithin)
		defer cancel()
		owners := make(chan map[string]string, 1)
		go func() { owners <- surveyed(ctx, cfg, fixedRuntime).OwnersOf(ctx, paths) }() // ends with ctx, unless it hangs on a disk
		select {
		case found := <-owners:
			return found
		case <-ctx.Done():
			return nil
		}
	})
}

// surveyed is the node with its pods and without figures; zero if there is none, or if this user may not look at it.
func surveyed(ctx context.Context, cfg config.Config, fixedRuntime bool) *node.State {
	found, err := FindNode(ctx, cfg, fixedRuntime)
	if err != nil {
		return &node.State{}
	}
	l, err := startLocal(ctx, found, LookOptions{})
	if err != nil {
		return &node.State{}
	}
	l.once.Survey(ctx)
	return l.once.Now()
}

// PodNames are NAMESPACE/NAME of the node's pods, in order, for shell completion. It measures nothing.
func PodNames(ctx context.Context, cfg config.Config, fixedRuntime bool) (names []string) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	if s, err := view.FetchStatus(ctx, api.Socket(cfg.Control.Endpoint.Path())); err == nil {
		for _, p := range s.Pods {
			names = append(names, p.Namespace+"/"+p.Name)
		}
	} else if f, err := FindNode(ctx, cfg, fixedRuntime); err == nil {
		folders, _ := os.ReadDir(f.Config.Filesystems.Logs) //nolint:errcheck // then there are none
		for _, folder := range folders {
			if namespace, name, _, ok := owners.ParseLogFolder(folder.Name()); ok {
				names = append(names, namespace+"/"+name)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
