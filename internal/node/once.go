package node

import (
	"context"
	"errors"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/internal/node/cluster"
	"github.com/cleave-cri/cleave/internal/node/runtimes"
	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/snapshot/ondisk"
)

const (
	// lookGap is the time between the two looks that say who grows.
	lookGap = time.Second
	// ratesFor is how long their result is shown.
	ratesFor = 10 * time.Second
	// checkEvery is how often a measurement checks what is left to do.
	checkEvery = 10 * time.Millisecond
	// stalledAfter is how long no file may have been counted before the rest is given up.
	stalledAfter = 15 * time.Second
	// skipAfter is when [Once.Skips] is asked.
	skipAfter = 10 * time.Second
)

// Once makes the state of a node for a command, as fast as cores and disks allow. It needs no running cleave, no
// state folder and no answer from containerd, and writes nothing.
//
// Its first state has the disks. [Once.Survey] adds pods and owners, and [Once.Measure] their usage.
type Once struct {
	Observer *Observer
	// Skips, unless nil, says whether the answer can do without the owners on a device, by a state that has the disks' growth.
	// Large trees there are then left unfinished. It is set before measuring begins.
	Skips func(s *State, device string) bool

	stored *storedRuntime
	walks  *firstWalks

	// Each channel is closed when its stage has ended; measuring begins when begin has closed begun.
	surveyedAll, measuredOnce, measured, begun chan struct{}
	begin                                      func()
	// rates are the result of the two looks; nil before.
	rates   atomic.Pointer[Rates]
	skipped atomic.Bool
}

// StartOnce begins to survey a node. Its work ends with ctx; with keepCurrent it goes on observing after the first
// measurement. sockets are those that the kubelet may use, besides the runtime's.
func StartOnce(ctx context.Context, f Found, conn *grpc.ClientConn, store *snapshot.Reader, sockets []string, keepCurrent bool) (*Once, error) {
	cfg := f.Config
	cfg.Reclaim.Enabled, cfg.CRIO.CorrectEvictions = false, false // pods are then watched only on demand
	k := cluster.New(cfg, sockets, zap.NewNop())
	k.SetSettings(f.Kubelet)
	watcher, err := fsstats.NewWatcher()
	if err != nil {
		return nil, err
	}
	once := &Once{walks: &firstWalks{parts: map[index.Key]*firstWalk{}}}
	once.surveyedAll, once.measuredOnce, once.measured, once.begun = make(chan struct{}), make(chan struct{}), make(chan struct{}), make(chan struct{})
	once.begin = sync.OnceFunc(func() { close(once.begun) })
	var parts sources
	parts, once.stored = sourcesAt(cfg, conn, snapshot.NewFollower(store, cfg.Runtime.Namespace), k, watcher.Prober()).withFiles(f.runtime, cfg.Runtime.Namespace)
	once.stored.other = runtimes.At(cfg.Runtime.Endpoint.Path()) != runtimes.Containerd()
	once.stored.split = cfg.Snapshotter
	parts.layouts, parts.measure, parts.firstAtOnce = watcher, once.walks.measure, treesAtOnce
	o, err := newObserver(cfg, parts, zap.NewNop())
	if err != nil {
		return nil, errors.Join(err, watcher.Close())
	}
	once.Observer, o.once = o, once
	if f.runtime.root != "" && !cfg.Snapshotter.Enabled() {
		if o.surveyor.named = ondisk.SnapshotterRoot(f.runtime.root, "overlayfs"); absent(o.surveyor.named) {
			o.surveyor.named = f.runtime.root
		}
	}
	o.surveyor.host.scope, o.surveyor.layers.walksSplit = f.Scope, once.stored.isSilent
	o.prime()
	k.CheckAgainst(o.podsFromAPI)
	go k.Run(ctx, nil)
	go once.run(ctx, keepCurrent) // not waited for: it may hang on a disk
	return once, nil
}

// State is the newest node state.
func (o *Once) State() *State { return o.Observer.State() }

// Live is the node.
func (o *Once) Live() Live { return Live{Source: o.Observer, Kubernetes: o.Observer.kubernetes} }

// Silent is why the pods and layers are those in containerd's files; nil if containerd has listed them.
func (o *Once) Silent() error {
	_, silent := o.stored.state()
	return silent
}

// Files is what containerd's files had at the survey; nil if they could not be read.
func (o *Once) Files() *ondisk.Store {
	files, _ := o.stored.state() //nolint:errcheck // Silent has it
	return files
}

// Counted is how many inodes were counted so far.
func (o *Once) Counted() int64 { return o.walks.counted() }

// Skipped says that [Once.Skips] has ended the measurement before all trees were walked. o may be nil.
func (o *Once) Skipped() bool { return o != nil && o.skipped.Load() }

// Now makes a state with what is known so far.
func (o *Once) Now() *State {
	o.Observer.publish()
	return o.State()
}

// Survey waits until the state has pods, owners and all disks, or ctx ends.
func (o *Once) Survey(ctx context.Context) { wait.On(ctx, o.surveyedAll) }

// ErrImagesUnknown says that the place of images is unknown: neither the runtime nor its files nor the configuration name it.
var ErrImagesUnknown = errors.New("neither the runtime nor the configuration says where images are")

// Locate returns the filesystems of all roles, without measuring anything. It guesses none.
func (o *Once) Locate(ctx context.Context) (fsstats.Layout, error) {
	if !wait.On(ctx, o.surveyedAll) {
		return fsstats.Layout{}, ctx.Err()
	}
	return o.Observer.located()
}

// located is the layout of the last survey, unless the place of images is a guess.
func (o *Observer) located() (fsstats.Layout, error) {
	s := o.surveyed.Load()
	if s.guessed && o.surveyor.splitContainers == "" {
		return fsstats.Layout{}, ErrImagesUnknown
	}
	_, err := o.disks.filesystems.Resolve(s.paths)
	return o.State().Layout, err
}

// MeasureOnce waits until all owners have a figure, or ctx ends. Those that are growing may get a second one.
func (o *Once) MeasureOnce(ctx context.Context) { o.begin(); wait.On(ctx, o.measuredOnce) }

// Measure waits until the state also says who grows, or ctx ends. It says whether the state is complete.
func (o *Once) Measure(ctx context.Context) bool { o.begin(); return wait.On(ctx, o.measured) }

func (o *Once) run(ctx context.Context, keepCurrent bool) {
	context.AfterFunc(ctx, func() { _ = o.Observer.Close() }) //nolint:errcheck // it is over
	o.Observer.pass(ctx)
	close(o.surveyedAll)
	if !wait.On(ctx, o.begun) {
		return
	}
	indexing, stop := context.WithCancel(ctx)
	indexed := make(chan struct{})
	go func() { defer close(indexed); _ = o.Observer.meter.index.Run(indexing) }() //nolint:errcheck // it names a walk that hangs, as the state does
	o.measure(ctx)
	if stop(); ctx.Err() != nil {
		return
	}
	close(o.measured)
	if keepCurrent && wait.On(ctx, indexed) {
		o.Observer.Run(ctx)
	}
}

// measure takes both looks at the owners' folders, the disks, and the writers of the host, all at the same time.
func (o *Once) measure(ctx context.Context) {
	before := o.State()
	var first, second sync.WaitGroup
	first.Go(func() { o.Observer.meter.reported.round(ctx, o.Observer.surveyed.Load().layers) })
	first.Go(func() { o.Observer.meter.open.watch(before.Layout); o.Observer.searchOpen(ctx) })
	var mu sync.Mutex
	rates := map[HolderID]Rate{}
	keep := func(found map[HolderID]Rate) {
		mu.Lock()
		defer mu.Unlock()
		maps.Copy(rates, found)
	}
	var all []*looks
	for _, t := range o.Observer.trackers.idle(o.Observer, before) {
		l := newLooks(t, before)
		all = append(all, l)
		first.Add(1)
		second.Go(func() { l.lookTwice(ctx, before, first.Done); keep(l.rates()) })
	}
	began, skippable := time.Now(), sync.OnceValue(func() map[index.FS]bool { return o.skippable(before) })
	skips := func(fs index.FS) bool { return o.Skips != nil && time.Since(began) > skipAfter && skippable()[fs] }
	o.awaitWalks(ctx, skips, false)
	awaitAll(ctx, &first, stalledAfter)
	o.Observer.publish()
	close(o.measuredOnce)
	o.awaitWalks(ctx, skips, true)
	wait.For(ctx, lookGap-time.Since(o.Observer.surveyed.Load().began), nil)
	if awaitAll(ctx, &second, stalledAfter) {
		s := o.Now()
		for _, l := range all {
			second.Go(func() { l.followUp(ctx, s); keep(l.rates()) })
		}
		awaitAll(ctx, &second, stalledAfter)
	}
	o.remeasureDisks()
	o.walks.ended.Store(true)
	after := o.Now()
	mu.Lock()
	defer mu.Unlock()
	o.rates.Store(&Rates{At: time.Now(), Holders: o.withWalked(maps.Clone(rates), before, after)})
	o.Observer.publish()
}

// skippable asks [Once.Skips] about each filesystem.
func (o *Once) skippable(before *State) map[index.FS]bool {
	o.remeasureDisks()
	s, all := *o.Now(), map[index.FS]bool{}
	s.Rates = &Rates{At: time.Now(), Holders: o.withWalked(map[HolderID]Rate{}, before, &s)}
	for _, p := range s.Layout.Places {
		all[fsOf(p.Filesystem)] = o.Skips(&s, p.Filesystem.Device.String())
	}
	return all
}

// awaitAll waits for a group for a limited time, and says whether it has ended.
func awaitAll(ctx context.Context, group *sync.WaitGroup, within time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, within)
	defer cancel()
	ended := make(chan struct{})
	go func() { group.Wait(); close(ended) }() // ends with the process at the latest
	return wait.On(ctx, ended)
}

// awaitWalks waits until each folder was walked once, and with twice those that change a second time. It does not wait
// for one that can't be read, or hangs.
func (o *Once) awaitWalks(ctx context.Context, skips func(index.FS) bool, twice bool) {
	counted, countedAt := o.Counted(), time.Now()
	for {
		due, waiting := o.walks.due()
		for _, key := range due {
			o.Observer.meter.index.Want(key)
		}
		left, skipped := false, false
		for _, owner := range o.Observer.meter.index.View().Owners {
			for _, p := range owner.Parts {
				key := index.Key{Kind: owner.Kind, ID: owner.ID, Part: p.Name}
				unfinished := p.Figure == nil || twice && (waiting[key] || !p.Measuring.IsZero())
				if unfinished && p.Path != "" && !p.Gone && p.Problem == "" {
					skip := skips(p.FS)
					left, skipped = left || !skip, skipped || skip && p.Figure == nil
				}
			}
		}
		o.skipped.Store(skipped)
		if now := o.Counted(); now != counted {
			counted, countedAt = now, time.Now()
		}
		if !left || time.Since(countedAt) > stalledAfter || !wait.For(ctx, checkEvery, nil) {
			return
		}
	}
}

// remeasureDisks asks the kernel about all filesystems again.
func (o *Once) remeasureDisks() {
	s := *o.Observer.surveyed.Load()
	if layout, err := o.Observer.disks.filesystems.Resolve(s.paths); err == nil {
		s.layout = layout
		o.Observer.surveyed.Store(&s)
	}
	for _, p := range s.host.further {
		_, _ = o.Observer.disks.space(p.Path) //nolint:errcheck // its last figures stay
	}
}

// measuring says that the first measurement has not ended. o may be nil.
func (o *Once) measuring() bool { return o != nil && !o.walks.ended.Load() }

// recentRates are the rates unless they are old. o may be nil.
func (o *Once) recentRates() *Rates {
	if o == nil {
		return nil
	}
	if r := o.rates.Load(); r != nil && time.Since(r.At) < ratesFor {
		return r
	}
	return nil
}
