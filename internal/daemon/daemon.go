package daemon

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"sync"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/doctor"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/crio"
	"github.com/cleave-cri/cleave/internal/daemon/handover"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/nospace"
	"github.com/cleave-cri/cleave/internal/snapshotter/limits"
	"github.com/cleave-cri/cleave/internal/statefile"
	imagestore "github.com/cleave-cri/cleave/internal/store"
	"github.com/cleave-cri/cleave/internal/upstream"
	"github.com/cleave-cri/cleave/proxy"
	"github.com/cleave-cri/cleave/proxy/criocompat"
	"github.com/cleave-cri/cleave/proxy/diskstats"
	"github.com/cleave-cri/cleave/proxy/unixsock"
	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/systemd/activation"
	"github.com/cleave-cri/cleave/systemd/notify"
	"github.com/cleave-cri/cleave/web"
)

const (
	// stopGrace is how long calls in flight may take after cleave was told to stop.
	stopGrace = 10 * time.Second
	// observerGrace is how long shutdown waits for a measurement to stop.
	observerGrace = 2 * time.Second
	// gcPercent is below Go's 100: that saves about a tenth of the memory, and cleave allocates little.
	gcPercent = 70
)

// Options are the settings of a serving process that are not in its configuration file.
type Options struct {
	// Version is cleave's own, for people.
	Version string
	// Passthrough serves the proxy alone: no interceptors, no measuring, no
	// control socket, no state folder.
	Passthrough bool
	// NoProxy is the opposite: all but the proxy, for a kubelet that calls the runtime itself.
	NoProxy bool
	// InPlaceOf is the path of the runtime's socket where the runtime can't be
	// configured to listen elsewhere: cleave's socket takes that name, and the
	// runtime's socket gets the name in Config.Runtime. If empty, no socket is
	// renamed.
	InPlaceOf string
	// Handover triggers, with each value, a handover of the sockets to a new process
	// of this program. The channel is not closed.
	Handover <-chan os.Signal
	// Executable and Args start the new process.
	Executable string
	Args       []string
	// Log receives the log messages.
	Log *zap.Logger
}

// agent holds the parts of a serving process.
type agent struct {
	cfg       config.Config
	opt       Options
	log       *zap.Logger
	startedAt time.Time

	*listeners
	succession
	upstream *grpc.ClientConn
	proxy    *proxy.Server
	// observer and inspector are nil in a pass-through.
	observer  *node.Observer
	inspector *inspector
	crio      *crio.Mode         // nil in other modes
	limits    *limits.Controller // nil where none are kept
	reclaim   *reclaiming        // nil where that is not configured
	// loops run until their context ends. diskLoops do too, unless they hang on a disk.
	loops, diskLoops []func(context.Context)
}

// Serve runs cleave until ctx ends or a successor has taken over, and returns
// when the calls in flight are answered. The error says why it could not start
// or continue.
func Serve(ctx context.Context, cfg config.Config, opt Options) error {
	if os.Geteuid() != 0 {
		return errors.New("serve: cleave needs root to read containers' files and to reach the runtime's socket: run it as root")
	}
	inherited, err := handover.Inherit()
	if err != nil {
		return err
	}
	if cfg.Memory.LimitBytes > 0 {
		debug.SetMemoryLimit(cfg.Memory.LimitBytes)
	}
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(gcPercent)
	}
	offered, err := activation.Offered()
	if err != nil {
		return err
	}
	a := &agent{cfg: cfg, opt: opt, log: opt.Log, startedAt: time.Now()}
	a.listeners = &listeners{runtime: cfg.Runtime.Endpoint, offered: offered, log: a.log}
	a.succession = succession{
		manager:  notify.New(func(err error) { a.log.Warn("reporting to systemd failed", zap.Error(err)) }),
		requests: make(chan handoverRequest), handedOver: make(chan struct{}),
	}
	if err := a.open(ctx, inherited); err != nil {
		return errors.Join(err, a.giveUp(), a.close())
	}
	return errors.Join(a.serve(ctx, inherited), a.close())
}

// open creates all parts, without serving any call yet.
func (a *agent) open(ctx context.Context, inherited *handover.Inheritance) error {
	var err error
	if !a.opt.Passthrough {
		if a.upstream, err = upstream.Connect(a.cfg.Runtime.Endpoint.Path(), a.dialRuntime); err != nil {
			return err
		}
		if err := a.openState(inherited); err != nil {
			return err
		}
	}
	wanted, err := a.proxyConfig()
	if err != nil {
		return err
	}
	a.proxy = proxy.New(wanted)
	if !a.opt.Passthrough {
		if a.control, err = a.takeOrListen(inherited, fileControl, a.cfg.Control.Endpoint.Path(), unixsock.RootOnly); err != nil {
			return err
		}
	}
	if a.opt.NoProxy {
		return nil
	}
	access, err := unixsock.AccessOf(a.cfg.Runtime.Endpoint.Path())
	if err != nil {
		// The socket may appear later; until then only root may connect.
		a.log.Warn("the runtime's socket is not there yet", zap.Error(err))
		access = unixsock.RootOnly
	}
	if a.reclaim != nil {
		a.callsIn, _ = inherited.Take(fileCalls)
	}
	if a.listen, err = a.takeOrListen(inherited, fileListen, a.cfg.Listen.Endpoint.Path(), access); err != nil {
		return err
	}
	if err := a.notOurs(); err != nil {
		return err
	}
	if err := a.openPlace(); err != nil {
		return err
	}
	if a.crio != nil {
		// The kubelet would get no figures until it is restarted.
		if r := criocompat.CheckReached(a.listen.path).Run(ctx); r.Level == doctor.Fail {
			return fmt.Errorf("serve in mode crio: %s: %s", r.Reason, r.Remedy)
		}
	}
	a.listening.Store(true)
	return nil
}

// openState locks the state folder.
func (a *agent) openState(inherited *handover.Inheritance) error {
	lock, _ := inherited.Take(fileLock)
	if lock != nil && statefile.IsLock(lock, a.cfg.StateDir) {
		a.lock = lock // the owner's PID is written once this process is the owner
		return nil
	}
	var closeErr error
	if lock != nil {
		closeErr = lock.Close() // the folder is no longer configured
	}
	var err error
	if a.lock, err = statefile.LockFolder(a.cfg.StateDir); statefile.Unwritable(err) {
		a.log.Error("state folder unavailable: calls are served, nothing is saved", zap.Error(err))
		err = nil
	}
	return errors.Join(err, closeErr)
}

// proxyConfig creates the observer and the parts of mode crio, and returns the proxy's
// configuration.
func (a *agent) proxyConfig() (proxy.Config, error) {
	c := proxy.Config{
		Upstream:     a.cfg.Runtime.Endpoint.Path(),
		Interceptors: map[string]proxy.AnswerFunc{},
		Holds:        map[string]proxy.HoldFunc{},
		Dial:         a.dialRuntime,
		Log:          a.log.Named("proxy"),
	}
	if a.opt.Passthrough {
		return c, nil
	}
	reader := snapshot.NewReader(a.upstream)
	sockets := kubeletSockets(a.cfg)
	if a.opt.NoProxy {
		sockets = []string{a.cfg.Runtime.Endpoint.Path()}
	}
	kubernetes := node.NewKubernetes(a.cfg, sockets, a.log.Named("kubelet"))
	var err error
	if a.observer, err = node.New(a.cfg, a.upstream, reader, kubernetes, a.log.Named("observer")); err != nil {
		return c, err
	}
	store := imagestore.NewCache(reader)
	a.openInspector(node.Live{Source: a.observer, Kubernetes: kubernetes}, store)
	c.Pulls, c.Kills = a.observer.Pulling, a.inspector.lastUsage.killed
	space := nospace.New(func() fsstats.Layout { return a.observer.State().Layout }, a.observer.Statfs)
	c.Space, a.diskLoops = space, append(a.diskLoops, space.Run)
	if a.cfg.Reclaim.Enabled {
		if a.openReclaim(store); a.opt.NoProxy {
			a.reclaim.withoutProxy(reader)
		} else {
			a.reclaim.configure(&c)
		}
	}
	if a.opt.NoProxy {
		a.observer.RestDeeply()
		return c, nil
	}
	var facts diskstats.Source = a.observer
	switch a.cfg.Mode {
	case config.ModeObserve:
		return c, nil
	case config.ModeCRIO:
		if reason := crio.ThreeDisks(a.observer.State().Layout); reason != "" {
			return c, fmt.Errorf("serve in mode crio: %s: %s", reason, crio.ThreeDisksRemedy)
		}
		if a.crio, err = crio.Open(crio.Options{Config: a.cfg, Node: a.observer, Runtime: a.upstream, Log: a.log}); err != nil {
			return c, err
		}
		facts = a.crio.Source()
	case config.ModeCRI:
	}
	for method, fn := range diskstats.Rewrites(facts) {
		c.Interceptors[method] = fn
	}
	if a.crio != nil {
		a.crio.Configure(&c)
	}
	a.openLimits(&c)
	a.openNeedPull(&c)
	a.openSettler(&c)
	pinned := newPins(a.cfg, a.inspector.node, a.inspector.unpullable)
	pinned.deletes = a.reclaim.deletes
	pinned.Configure(&c)
	a.diskLoops = append(a.diskLoops, pinned.Run)
	return c, nil
}

// snapshotterOf is containerd's name for the snapshotter that pods get.
func snapshotterOf(cfg config.Config) string {
	if cfg.Snapshotter.Enabled() {
		return snapshot.Split
	}
	return "overlayfs"
}

// serve answers calls until shutdown or handover, and then drains.
func (a *agent) serve(ctx context.Context, inherited *handover.Inheritance) error {
	metrics, err := web.Metrics(a.values)
	if err != nil {
		return err
	}
	// The parts end when this function returns, not when ctx ends: calls in flight are
	// still answered after that.
	work, endWork := context.WithCancel(context.WithoutCancel(ctx))
	defer endWork()
	parts, work := errgroup.WithContext(work)
	if !a.opt.NoProxy {
		parts.Go(func() error { return a.proxy.Serve(a.listen.UnixListener) })
	}
	if a.place != nil {
		parts.Go(func() error { a.place.Run(work); return nil })
	}
	var onDisks sync.WaitGroup
	for _, run := range a.diskLoops {
		onDisks.Go(func() { run(work) })
	}
	observed := make(chan struct{})
	go func() { defer close(observed); onDisks.Wait() }()
	for _, run := range a.loops {
		parts.Go(func() error { run(work); return nil })
	}
	if a.crio != nil {
		parts.Go(func() error { return a.crio.Run(work) })
	}
	if a.observer != nil {
		parts.Go(func() error { return a.runKubernetes(work) })
	}
	// Pulls are guarded until the last call has ended.
	calls, endCalls := context.WithCancel(context.WithoutCancel(ctx))
	defer endCalls()
	if a.reclaim != nil {
		parts.Go(func() error { a.reclaim.pulls.Run(calls); return nil })
	}
	if a.callsIn != nil {
		parts.Go(func() error { a.reclaim.files.images.receive(work, a.callsIn); return nil })
	}
	if a.observer != nil && a.cfg.Metrics.Address != "" {
		parts.Go(func() error { return serveMetrics(work, a.cfg.Metrics.Address, a.values, a.log) })
	}
	if a.control != nil {
		server := controlServer(a.routes(), metrics)
		parts.Go(func() error { serveControl(server, a.control, a.log); return nil })
		parts.Go(func() error { endControl(work, server); return nil })
	}
	a.takeOver(inherited)
	supervised, err := a.supervise(inherited.Inherited())
	if err != nil {
		a.log.Warn("systemd status updates disabled", zap.Error(err))
	}
	if inherited.Inherited() {
		// Before the old process may exit: systemd stops a service whose main process has ended.
		a.manager.Main("A new process takes over")
	}
	if err := inherited.Done(); err != nil {
		// The old process has died meanwhile; this one serves alone.
		a.log.Warn("the old process was not told that this one serves", zap.Error(err))
	}
	a.removeUnused()
	if a.lock != nil {
		statefile.WriteOwner(a.lock)
	}
	a.closeUnconfigured()
	if supervised != nil {
		parts.Go(func() error { supervised.run(work); return supervised.close() })
	}
	a.log.Info("serving", zap.String("listen", a.endpoint()), zap.Stringer("runtime", a.cfg.Runtime.Endpoint),
		zap.String("mode", a.mode()), zap.Int("pid", os.Getpid()), zap.String("version", a.opt.Version))

	grace, successor := a.waitForEnd(ctx, work)
	a.listening.Store(false)
	var removed error
	orphaned, orphan := context.WithCancelCause(ctx)
	defer orphan(nil)
	if successor != nil {
		a.watchSuccessor(successor, orphan)
	} else {
		a.manager.Stopping(fmt.Sprintf("Calls in flight have %s", stopGrace))
		// While the sockets are open, no other socket can reuse their inode numbers.
		removed = removeFiles(a.sockets())
	}
	if a.reclaim != nil {
		a.reclaim.waits.Stop()
		a.reclaim.pulls.Drain()
	}
	endWork()
	drain, cancel := drainContext(orphaned, grace)
	defer cancel()
	var drained error
	if a.pass != nil {
		drained = a.proxy.HandOver(drain, a.pass)
	} else {
		drained = a.proxy.Drain(drain)
	}
	if drained != nil {
		a.log.Warn("calls were broken off", zap.Error(drained))
	}
	endCalls()
	err = parts.Wait()
	if a.reclaim != nil {
		a.reclaim.files.images.passOn(drained == nil, successor != nil, a.callsOut)
	}
	if ctx.Err() == nil && orphaned.Err() != nil {
		err = errors.Join(err, context.Cause(orphaned))
	}
	if a.crio != nil {
		err = errors.Join(err, a.crio.Close(drain))
	}
	// A measurement that hangs in the kernel ends only with the process, and must not delay
	// shutdown.
	select {
	case <-observed:
	case <-time.After(observerGrace):
		a.log.Warn("a measurement hangs and is left behind; look for a file system that does not answer")
	}
	return errors.Join(err, removed)
}

// runKubernetes follows the kubelet and its pods, and runs reclaim, until ctx ends.
func (a *agent) runKubernetes(ctx context.Context) error {
	k := a.inspector.node.Kubernetes
	if a.reclaim == nil {
		k.Run(ctx, nil)
		return nil
	}
	// The cluster is still told of an eviction that ends after ctx.
	connected, disconnect := context.WithCancel(context.WithoutCancel(ctx))
	var following sync.WaitGroup
	defer following.Wait()
	defer disconnect()
	following.Go(func() { k.Run(connected, a.reclaim.connected) })
	return a.reclaim.run(ctx, func() { disconnect(); following.Wait() })
}

// waitForEnd returns when ctx or one of the parts ends, or when a successor has
// taken over, which it returns. grace is how long calls in flight may continue.
func (a *agent) waitForEnd(ctx, work context.Context) (grace time.Duration, _ *handover.Successor) {
	for {
		tell := func(outcome) {}
		select {
		case <-ctx.Done():
			a.log.Info("stopping", zap.Duration("grace", stopGrace))
			return stopGrace, nil
		case <-work.Done():
			return stopGrace, nil
		case told := <-a.requests:
			tell = func(o outcome) { told <- o }
		case <-a.opt.Handover:
		}
		if err := ctx.Err(); err != nil {
			tell(outcome{err: err})
			continue // a stop at the same time takes precedence
		}
		successor, err := a.startSuccessor(ctx)
		if err != nil {
			tell(outcome{err: err})
			continue
		}
		tell(outcome{pid: successor.PID})
		close(a.handedOver)
		a.giveUpLock()
		return handoverGrace, successor
	}
}

// drainContext ends after grace, or stopGrace after ctx has ended if that is
// earlier.
func drainContext(ctx context.Context, grace time.Duration) (context.Context, context.CancelFunc) {
	drain, cancel := context.WithTimeout(context.WithoutCancel(ctx), grace)
	stop := context.AfterFunc(ctx, func() {
		timer := time.AfterFunc(stopGrace, cancel)
		context.AfterFunc(drain, func() { timer.Stop() })
	})
	return drain, func() { stop(); cancel() }
}

func (a *agent) close() error {
	errs := []error{a.offered.Close()}
	if a.observer != nil {
		errs = append(errs, a.observer.Close())
	}
	if a.upstream != nil {
		errs = append(errs, a.upstream.Close())
	}
	if a.lock != nil {
		errs = append(errs, a.lock.Close())
	}
	return errors.Join(errs...)
}

func (a *agent) mode() string {
	if a.opt.Passthrough {
		return "passthrough"
	}
	return string(a.cfg.Mode)
}

// endpoint is where the kubelet reaches cleave; empty without the proxy.
func (a *agent) endpoint() string {
	if a.opt.NoProxy {
		return ""
	}
	return a.cfg.Listen.Endpoint.String()
}
