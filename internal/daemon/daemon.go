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
	"github.com/cleave-cri/cleave/internal/api/inspect"
	"github.com/cleave-cri/cleave/internal/crio"
	"github.com/cleave-cri/cleave/internal/daemon/handover"
	"github.com/cleave-cri/cleave/internal/daemon/reclaiming"
	"github.com/cleave-cri/cleave/internal/daemon/supervision"
	"github.com/cleave-cri/cleave/internal/install"
	"github.com/cleave-cri/cleave/internal/lib/statefile"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/upstream"
	"github.com/cleave-cri/cleave/internal/snapshotter/limits"
	"github.com/cleave-cri/cleave/internal/view/metrics"
	"github.com/cleave-cri/cleave/proxy"
	"github.com/cleave-cri/cleave/proxy/criocompat"
	"github.com/cleave-cri/cleave/proxy/unixsock"
	"github.com/cleave-cri/cleave/proxy/unixsock/inplace"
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

// process holds the parts of one `cleave serve`.
type process struct {
	cfg       config.Config
	opt       Options
	log       *zap.Logger
	startedAt time.Time

	sockets    *listeners
	succession *succession
	// manager is the service manager.
	manager *notify.Notifier
	// lock is that of the state folder; nil without one.
	lock     *os.File
	upstream *grpc.ClientConn
	proxy    *proxy.Server
	// node, observer and inspector are unset in a pass-through.
	node      node.Live
	observer  *node.Observer
	inspector *inspect.Inspector
	crio      *crio.Mode          // nil in other modes
	limits    *limits.Controller  // nil where none are kept
	reclaim   *reclaiming.Service // nil where that is not configured, except in mode crio and with two disks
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
	p := &process{cfg: cfg, opt: opt, log: opt.Log, startedAt: time.Now()}
	p.sockets = &listeners{runtime: cfg.Runtime.Endpoint, offered: offered, log: p.log}
	p.manager = notify.New(func(err error) { p.log.Warn("reporting to systemd failed", zap.Error(err)) })
	p.succession = &succession{requests: make(chan handoverRequest), handedOver: make(chan struct{})}
	if err := p.open(ctx, inherited); err != nil {
		return errors.Join(err, p.sockets.giveUp(), p.close())
	}
	return errors.Join(p.serve(ctx, inherited), p.close())
}

// open creates all parts, without serving any call yet.
func (p *process) open(ctx context.Context, inherited *handover.Inheritance) error {
	var err error
	if !p.opt.Passthrough {
		if p.upstream, err = upstream.Connect(p.cfg.Runtime.Endpoint.Path(), p.sockets.dialRuntime); err != nil {
			return err
		}
		if err := p.openState(inherited); err != nil {
			return err
		}
	}
	wanted, err := p.proxyConfig()
	if err != nil {
		return err
	}
	p.proxy = proxy.New(wanted)
	if !p.opt.Passthrough {
		if p.sockets.control, err = p.sockets.takeOrListen(inherited, fileControl, p.cfg.Control.Endpoint.Path(), unixsock.RootOnly); err != nil {
			return err
		}
	}
	if p.opt.NoProxy {
		return nil
	}
	access, err := unixsock.AccessOf(p.cfg.Runtime.Endpoint.Path())
	if err != nil {
		// The socket may appear later; until then only root may connect.
		p.log.Warn("the runtime's socket is not there yet", zap.Error(err))
		access = unixsock.RootOnly
	}
	if p.reclaim != nil {
		p.succession.callsIn, _ = inherited.Take(fileCalls)
	}
	if p.sockets.listen, err = p.sockets.takeOrListen(inherited, fileListen, p.cfg.Listen.Endpoint.Path(), access); err != nil {
		return err
	}
	if err := p.sockets.notOurs(); err != nil {
		return err
	}
	if err := p.openPlace(); err != nil {
		return err
	}
	if p.crio != nil {
		// The kubelet would get no figures until it is restarted.
		if r := criocompat.CheckReached(p.sockets.listen.path).Run(ctx); r.Level == doctor.Fail {
			return fmt.Errorf("serve in mode crio: %s: %s", r.Reason, r.Remedy)
		}
	}
	p.sockets.listening.Store(true)
	return nil
}

// openPlace prepares taking the runtime's place. This needs a socket that the service
// manager keeps: with a socket of this process, a kill would leave callers with a path
// that leads nowhere.
func (p *process) openPlace() error {
	place := p.opt.InPlaceOf
	if place == "" || p.opt.Passthrough {
		return nil
	}
	if want := inplace.Behind(place); p.cfg.Runtime.Endpoint.Path() != want {
		return fmt.Errorf("take the place of %s: runtime.endpoint has to be %s, and is %s", place, want, p.cfg.Runtime.Endpoint)
	}
	if !p.sockets.listen.activated {
		p.log.Warn("callers bypass cleave: its place is taken only with a socket of the service manager's, which outlasts this process; start cleave.socket, then cleave.service",
			zap.String("socket", place))
		return nil
	}
	p.sockets.place = inplace.NewRedirector(inplace.Names{Place: place, Own: p.sockets.listen.path}, p.log.Named("place"))
	return nil
}

// openState locks the state folder.
func (p *process) openState(inherited *handover.Inheritance) error {
	lock, _ := inherited.Take(fileLock)
	if lock != nil && statefile.IsLock(lock, p.cfg.StateDir) {
		p.lock = lock // the owner's PID is written once this process is the owner
		return nil
	}
	var closeErr error
	if lock != nil {
		closeErr = lock.Close() // the folder is no longer configured
	}
	var err error
	if p.lock, err = statefile.LockFolder(p.cfg.StateDir); statefile.Unwritable(err) {
		p.log.Error("state folder unavailable: calls are served, nothing is saved", zap.Error(err))
		err = nil
	}
	return errors.Join(err, closeErr)
}

// serve answers calls until shutdown or handover, and then drains.
func (p *process) serve(ctx context.Context, inherited *handover.Inheritance) error {
	scrapes, err := web.Metrics(p.values)
	if err != nil {
		return err
	}
	// The parts end when this function returns, not when ctx ends: calls in flight are
	// still answered after that.
	work, endWork := context.WithCancel(context.WithoutCancel(ctx))
	defer endWork()
	parts, work := errgroup.WithContext(work)
	if !p.opt.NoProxy {
		parts.Go(func() error { return p.proxy.Serve(p.sockets.listen.UnixListener) })
	}
	if p.sockets.place != nil {
		parts.Go(func() error { p.sockets.place.Run(work); return nil })
	}
	var onDisks sync.WaitGroup
	for _, run := range p.diskLoops {
		onDisks.Go(func() { run(work) })
	}
	observed := make(chan struct{})
	go func() { defer close(observed); onDisks.Wait() }()
	for _, run := range p.loops {
		parts.Go(func() error { run(work); return nil })
	}
	if p.crio != nil {
		parts.Go(func() error { return p.crio.Run(work) })
	}
	if p.observer != nil {
		parts.Go(func() error { return p.runKubernetes(work) })
	}
	// Pulls are guarded until the last call has ended.
	calls, endCalls := context.WithCancel(context.WithoutCancel(ctx))
	defer endCalls()
	if p.reclaim != nil {
		parts.Go(func() error { p.reclaim.GuardPulls(calls); return nil })
	}
	if p.succession.callsIn != nil {
		parts.Go(func() error { p.receiveCalls(work); return nil })
	}
	if p.observer != nil && p.cfg.Metrics.Address != "" {
		parts.Go(func() error { return metrics.Serve(work, p.cfg.Metrics.Address, p.values, p.log) })
	}
	if p.sockets.control != nil {
		server := controlServer(p.routes(), scrapes)
		parts.Go(func() error { serveControl(server, p.sockets.control, p.log); return nil })
		parts.Go(func() error { endControl(work, server); return nil })
	}
	p.takeOver(inherited)
	supervised, err := supervision.New(supervision.Options{
		Manager: p.manager, Socket: p.cfg.Listen.Endpoint.Path(), Runtime: p.cfg.Runtime.Endpoint.Path(), Mode: p.mode(),
		Successor: inherited.Inherited(), Log: p.log.Named("supervision"),
	})
	if err != nil {
		p.log.Warn("systemd status updates disabled", zap.Error(err))
	}
	if inherited.Inherited() {
		// Before the old process may exit: systemd stops a service whose main process has ended.
		p.manager.Main("A new process takes over")
	}
	if err := inherited.Done(); err != nil {
		// The old process has died meanwhile; this one serves alone.
		p.log.Warn("the old process was not told that this one serves", zap.Error(err))
	}
	p.sockets.removeUnused()
	if p.lock != nil {
		statefile.WriteOwner(p.lock)
	}
	p.sockets.closeUnconfigured()
	if supervised != nil {
		parts.Go(func() error { supervised.Run(work); return supervised.Close() })
	}
	p.log.Info("serving", zap.String("listen", p.endpoint()), zap.Stringer("runtime", p.cfg.Runtime.Endpoint),
		zap.String("mode", p.mode()), zap.Int("pid", os.Getpid()), zap.String("version", p.opt.Version))

	grace, successor := p.waitForEnd(ctx, work)
	p.sockets.listening.Store(false)
	var removed error
	orphaned, orphan := context.WithCancelCause(ctx)
	defer orphan(nil)
	if successor != nil {
		p.watchSuccessor(successor, orphan)
	} else {
		p.manager.Stopping(fmt.Sprintf("Calls in flight have %s", stopGrace))
		// While the sockets are open, no other socket can reuse their inode numbers.
		removed = removeFiles(p.sockets.served())
	}
	if p.reclaim != nil {
		p.reclaim.Drain()
	}
	endWork()
	drain, cancel := drainContext(orphaned, grace)
	defer cancel()
	var drained error
	if p.succession.pass != nil {
		drained = p.proxy.HandOver(drain, p.succession.pass)
	} else {
		drained = p.proxy.Drain(drain)
	}
	if drained != nil {
		p.log.Warn("calls were broken off", zap.Error(drained))
	}
	endCalls()
	err = parts.Wait()
	if p.reclaim != nil {
		p.reclaim.Files().Images().PassOn(drained == nil, successor != nil, p.succession.callsOut)
	}
	if ctx.Err() == nil && orphaned.Err() != nil {
		err = errors.Join(err, context.Cause(orphaned))
	}
	if p.crio != nil {
		err = errors.Join(err, p.crio.Close(drain))
	}
	// A measurement that hangs in the kernel ends only with the process, and must not delay
	// shutdown.
	select {
	case <-observed:
	case <-time.After(observerGrace):
		p.log.Warn("a measurement hangs and is left behind; look for a file system that does not answer")
	}
	return errors.Join(err, removed)
}

// runKubernetes follows the kubelet and its pods, and runs reclaim, until ctx ends.
func (p *process) runKubernetes(ctx context.Context) error {
	if p.reclaim != nil {
		return p.reclaim.Run(ctx)
	}
	p.node.Kubernetes.Run(ctx, nil)
	return nil
}

// waitForEnd returns when ctx or one of the parts ends, or when a successor has
// taken over, which it returns. grace is how long calls in flight may continue.
func (p *process) waitForEnd(ctx, work context.Context) (grace time.Duration, _ *handover.Successor) {
	for {
		tell := func(outcome) {}
		select {
		case <-ctx.Done():
			p.log.Info("stopping", zap.Duration("grace", stopGrace))
			return stopGrace, nil
		case <-work.Done():
			return stopGrace, nil
		case told := <-p.succession.requests:
			tell = func(o outcome) { told <- o }
		case <-p.opt.Handover:
			p.passOnHangup(ctx)
		}
		if err := ctx.Err(); err != nil {
			tell(outcome{err: err})
			continue // a stop at the same time takes precedence
		}
		successor, err := p.startSuccessor(ctx)
		if err != nil {
			tell(outcome{err: err})
			continue
		}
		tell(outcome{pid: successor.PID})
		close(p.succession.handedOver)
		p.giveUpLock()
		return handoverGrace, successor
	}
}

// passOnHangup gives containerd a SIGHUP that may have been meant for it.
func (p *process) passOnHangup(ctx context.Context) {
	switch sent, err := install.PassOnHangup(ctx, p.cfg.Runtime.Endpoint.Path()); {
	case err != nil:
		p.log.Warn("SIGHUP was not passed on to containerd; if it was meant to read a new configuration, restart it", zap.Error(err))
	case sent:
		p.log.Info("passed SIGHUP on to containerd, whose configuration has changed since its start")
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

func (p *process) close() error {
	errs := []error{p.sockets.offered.Close()}
	if p.observer != nil {
		errs = append(errs, p.observer.Close())
	}
	if p.upstream != nil {
		errs = append(errs, p.upstream.Close())
	}
	if p.lock != nil {
		errs = append(errs, p.lock.Close())
	}
	return errors.Join(errs...)
}

func (p *process) mode() string {
	if p.opt.Passthrough {
		return "passthrough"
	}
	return string(p.cfg.Mode)
}

// endpoint is where the kubelet reaches cleave; empty without the proxy.
func (p *process) endpoint() string {
	if p.opt.NoProxy {
		return ""
	}
	return p.cfg.Listen.Endpoint.String()
}
