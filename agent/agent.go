package agent

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"github.com/cleave-cri/cleave/agent/crio"
	"github.com/cleave-cri/cleave/agent/evict"
	"github.com/cleave-cri/cleave/agent/handover"
	"github.com/cleave-cri/cleave/agent/kubeletapi"
	"github.com/cleave-cri/cleave/agent/limits"
	"github.com/cleave-cri/cleave/agent/logspeed"
	"github.com/cleave-cri/cleave/agent/observe"
	"github.com/cleave-cri/cleave/agent/settle"
	"github.com/cleave-cri/cleave/agent/statelock"
	imagestore "github.com/cleave-cri/cleave/agent/store"
	"github.com/cleave-cri/cleave/agent/upstream"
	"github.com/cleave-cri/cleave/agent/view/du"
	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/doctor"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/proxy"
	"github.com/cleave-cri/cleave/proxy/criocompat"
	"github.com/cleave-cri/cleave/proxy/diskstats"
	"github.com/cleave-cri/cleave/proxy/unixsock"
	"github.com/cleave-cri/cleave/proxy/unixsock/inplace"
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
)

// The names under which a process passes its files to its successor.
const (
	fileListen  = "listen"
	fileControl = "control"
	fileLock    = "lock"
	fileCalls   = "calls"  // reports the images that the predecessor's calls named, after its last answer
	filePassed  = "passed" // passes on the connections whose calls don't end soon
)

// Options are the settings of a serving process that are not in its configuration file.
type Options struct {
	// Version is cleave's own, for people.
	Version string
	// Passthrough serves the proxy alone: no interceptors, no measuring, no
	// control socket, no state folder.
	Passthrough bool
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

// agent is the one struct that holds the parts of a serving process.
type agent struct {
	cfg       config.Config
	opt       Options
	log       *zap.Logger
	startedAt time.Time

	// listening says that cleave's socket exists and still belongs to this process.
	listening atomic.Bool

	// manager is the service manager. It is offered the sockets that cleave listens on.
	manager *notify.Notifier
	offered activation.Sockets
	// wishes are the handovers that `cleave handover` requests.
	wishes chan wish
	// handedOver is closed when a successor has taken over.
	handedOver chan struct{}

	lock     *os.File
	listen   *socket
	control  *socket
	left     []*socket // the predecessor's, not served by this process
	upstream *grpc.ClientConn
	proxy    *proxy.Server
	observer *observe.Observer
	watcher  *fsstats.Watcher
	crio     *crio.Mode // nil in other modes
	metrics  http.Handler
	limits   *limits.Controller // nil where none are kept
	settler  *settle.Settler    // nil in mode observe
	// evictor reclaims and evicts; nil where that is not configured.
	evictor  *evict.Evictor
	images   *imageBook      // nil in a pass-through
	store    *snapshot.Cache // nil in a pass-through
	needPull *needPull       // nil without the split snapshotter
	pins     *evict.Pins     // nil without images.keep
	// heard is the predecessor's end of fileCalls, say the successor's; nil if there is none.
	heard, say *os.File
	// pass is this process's end of filePassed, for its successor; nil if there is none.
	pass  *net.UnixConn
	place *inplace.Redirector // nil if no socket is renamed
	// kubelet is the node's kubelet where there is no evictor, which knows it otherwise.
	kubelet kubeletapi.Finder
	// pods are its pods, likewise.
	pods    *kubeletapi.PodWatch
	evicted evictedBook
	largest largestBook
	history *historyBook
	logs    logspeed.Meter
	// searcher finds the folders that the page asks for.
	searcher du.Searcher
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
	offered, err := activation.Offered()
	if err != nil {
		return err
	}
	a := &agent{cfg: cfg, opt: opt, log: opt.Log, startedAt: time.Now(), offered: offered, wishes: make(chan wish), handedOver: make(chan struct{})}
	a.manager = notify.New(func(err error) { a.log.Warn("reporting to systemd failed", zap.Error(err)) })
	if a.metrics, err = web.Metrics(a.values); err != nil {
		return err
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
	access, err := unixsock.AccessOf(a.cfg.Runtime.Endpoint.Path())
	if err != nil {
		// The socket may appear later; until then only root may connect.
		a.log.Warn("the runtime's socket is not there yet", zap.Error(err))
		access = unixsock.RootOnly
	}
	if a.evictor != nil {
		a.heard, _ = inherited.Take(fileCalls)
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
	if lock != nil && statelock.Is(lock, a.cfg.StateDir) {
		a.lock = lock // the owner's PID is written once this process is the owner
		return nil
	}
	var closeErr error
	if lock != nil {
		closeErr = lock.Close() // the folder is no longer configured
	}
	var err error
	if a.lock, err = statelock.Take(a.cfg.StateDir); statelock.Unwritable(err) {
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
		Dial:         a.dialRuntime,
		Log:          a.log.Named("proxy"),
	}
	if a.opt.Passthrough {
		return c, nil
	}
	var err error
	if a.watcher, err = fsstats.NewWatcher(); err != nil {
		return c, err
	}
	a.observer, err = observe.New(a.cfg, a.upstream, a.watcher, a.log.Named("observer"))
	if err != nil {
		return c, err
	}
	a.pods = kubeletapi.NewPodWatch(a.cfg.Reclaim.Kubeconfig, a.kubeletSettings)
	a.history = newHistoryBook()
	a.store = imagestore.NewCache(a.upstream)
	a.images = newImageBook(listImages(a.store), a.log.Named("images"))
	if a.cfg.Reclaim.Enabled {
		a.evictor = evict.New(evict.Options{
			Config: a.cfg, Node: a.observer, Runtime: a.upstream, Store: a.store, Snapshotter: snapshotterOf(a.cfg), Sockets: []string{a.cfg.Listen.Endpoint.Path(), crio.Endpoint},
			Locked: a.lock != nil, Began: a.startedAt, OnAction: a.history.note, Verdict: a.verdict, PodUsage: a.podUsage, Log: a.log.Named("reclaim"),
		})
		a.evictor.Hold(&c)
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
	if keep := a.cfg.Images.Keep; len(keep) > 0 {
		a.pins = evict.NewPins(keep, a.observer, a.kubeletSettings)
		a.pins.Configure(&c)
	}
	return c, nil
}

// splitSnapshotter is containerd's name for the split snapshotter.
const splitSnapshotter = "cleave"

// snapshotterOf is containerd's name for the snapshotter that pods get.
func snapshotterOf(cfg config.Config) string {
	if cfg.Snapshotter.Enabled() {
		return splitSnapshotter
	}
	return "overlayfs"
}

// serve answers calls until shutdown or handover, and then drains.
func (a *agent) serve(ctx context.Context, inherited *handover.Inheritance) error {
	// The parts end when this function returns, not when ctx ends: calls in flight are
	// still answered after that.
	work, endWork := context.WithCancel(context.WithoutCancel(ctx))
	defer endWork()
	parts, work := errgroup.WithContext(work)
	parts.Go(func() error { return a.proxy.Serve(a.listen.UnixListener) })
	if a.place != nil {
		parts.Go(func() error { a.place.Run(work); return nil })
	}
	observed := make(chan struct{})
	if a.observer != nil {
		var both sync.WaitGroup // either may hang on a disk
		both.Go(func() { a.observer.Run(work) })
		both.Go(func() { a.logs.Run(work, a.observer.State) })
		if a.pins != nil {
			both.Go(func() { a.pins.Run(work) })
		}
		if a.lock != nil {
			both.Go(func() { a.keepHistory(work) })
		}
		go func() { defer close(observed); both.Wait() }()
	} else {
		close(observed)
	}
	if a.crio != nil {
		parts.Go(func() error { return a.crio.Run(work) })
	}
	if a.observer != nil {
		parts.Go(func() error { a.watchShort(work); return nil })
		parts.Go(func() error { a.pods.Run(work); return nil })
	}
	if a.limits != nil {
		parts.Go(func() error { a.limits.Run(work); return nil })
	}
	if a.settler != nil {
		parts.Go(func() error { a.settler.Run(work); return nil })
	}
	if a.evictor != nil {
		parts.Go(func() error { return a.evictor.Run(work) })
		if a.heard != nil {
			parts.Go(func() error { a.evictor.Hear(work, a.heard); return nil })
		}
	}
	if a.needPull != nil {
		parts.Go(func() error { a.needPull.run(work); return nil })
	}
	if a.images != nil {
		parts.Go(func() error { a.images.run(work); return nil })
	}
	if a.observer != nil && a.cfg.Metrics.Address != "" {
		parts.Go(func() error { return serveMetrics(work, a.cfg.Metrics.Address, a.values, a.log) })
	}
	if a.control != nil {
		server := controlServer(answers{status: a.status, past: a.past, explain: a.explain, holders: a.holders, folders: a.folders, usage: a.observer.Usage, handOver: a.wishHandover, metrics: a.metrics, largest: du.NewFinder(a.observer.State, a.observer.Processes, a.observer.FilesystemOf).Find, evictor: a.evictor})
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
	a.removeLeft()
	if a.lock != nil {
		statelock.WriteOwner(a.lock)
	}
	a.refuseOffered()
	if supervised != nil {
		parts.Go(func() error { supervised.run(work); return supervised.close() })
	}
	a.log.Info("serving", zap.Stringer("listen", a.cfg.Listen.Endpoint), zap.Stringer("runtime", a.cfg.Runtime.Endpoint),
		zap.String("mode", a.mode()), zap.Int("pid", os.Getpid()), zap.String("version", a.opt.Version))

	grace, successor := a.waitForEnd(ctx, work)
	a.listening.Store(false)
	var removed error
	orphaned, orphan := context.WithCancelCause(ctx)
	defer orphan(nil)
	if successor != nil {
		a.follow(successor, orphan)
	} else {
		a.manager.Stopping(fmt.Sprintf("Calls in flight have %s", stopGrace))
		// While the sockets are open, no other socket can reuse their inode numbers.
		removed = removeFiles(a.sockets())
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
	err = parts.Wait()
	if a.evictor != nil {
		a.evictor.PassOn(drained == nil, successor != nil, a.say)
	}
	if ctx.Err() == nil && orphaned.Err() != nil {
		err = errors.Join(err, context.Cause(orphaned))
	}
	if a.crio != nil {
		err = errors.Join(err, a.crio.Close(drain))
	}
	// A measurement that hangs in the kernel ends only with the process, and must not delay
	// shutdown.
	hung := time.NewTimer(observerGrace)
	defer hung.Stop()
	select {
	case <-observed:
	case <-hung.C:
		a.watcher = nil // the observer may still use it
		a.log.Warn("a measurement hangs and is left behind; look for a file system that does not answer")
	}
	return errors.Join(err, removed)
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
		case told := <-a.wishes:
			tell = func(o outcome) { told <- o }
		case <-a.opt.Handover:
		}
		if err := ctx.Err(); err != nil {
			tell(outcome{err: err})
			continue // a stop at the same time takes precedence
		}
		successor, err := a.succeed(ctx)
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

// giveUpLock closes this process's descriptor of the lock. From then on the
// successor alone holds it: if it dies while this process still drains, a new
// cleave can start.
func (a *agent) giveUpLock() {
	if a.lock == nil {
		return
	}
	if err := a.lock.Close(); err != nil {
		a.log.Warn("releasing the lock of the state folder failed", zap.Error(err))
	}
	a.lock = nil
}

// handOver starts a successor on the same sockets.
func (a *agent) handOver(ctx context.Context) (*handover.Successor, error) {
	if a.evictor != nil {
		// The successor reads the state once, at its start; whatever this process writes later is
		// too late.
		if err := a.evictor.Save(); err != nil {
			a.log.Warn("saving the state for the new process failed, it knows less of images and workloads", zap.Error(err))
		}
	}
	var files []handover.File
	defer func() {
		for _, f := range files {
			if f.Name != fileLock {
				_ = f.File.Close() //nolint:errcheck // the successor has its own
			}
		}
	}()
	for name, s := range map[string]*socket{fileListen: a.listen, fileControl: a.control} {
		if s == nil {
			continue
		}
		f, err := handover.Duplicate(name, s)
		if err != nil {
			return nil, err
		}
		f.Note = s.note()
		files = append(files, f)
	}
	if a.lock != nil {
		files = append(files, handover.File{Name: fileLock, File: a.lock})
	}
	passed, pass, err := handover.Pair(filePassed)
	if err != nil {
		return nil, err
	}
	files = append(files, passed)
	if a.evictor == nil {
		return a.start(ctx, files, pass)
	}
	said, say, err := handover.Pipe(fileCalls)
	if err != nil {
		return nil, errors.Join(err, pass.Close())
	}
	successor, err := a.start(ctx, append(files, said), pass)
	if err = errors.Join(err, said.File.Close()); err != nil {
		return nil, errors.Join(err, say.Close())
	}
	a.say = say
	return successor, nil
}

// start starts the successor; pass is for the connections that it will take over.
func (a *agent) start(ctx context.Context, files []handover.File, pass *net.UnixConn) (*handover.Successor, error) {
	successor, err := handover.Start(ctx, a.opt.Executable, a.opt.Args, files)
	if err != nil {
		return nil, errors.Join(err, pass.Close())
	}
	a.pass = pass
	return successor, nil
}

// takeOver serves the calls that the previous process passes on.
func (a *agent) takeOver(inherited *handover.Inheritance) {
	file, _ := inherited.Take(filePassed)
	if file == nil {
		return
	}
	from, err := handover.Connection(file)
	if err != nil {
		a.log.Warn("calls in flight stay with the old process", zap.Error(err))
		return
	}
	a.proxy.TakeOver(from)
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
	if a.watcher != nil {
		errs = append(errs, a.watcher.Close())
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
