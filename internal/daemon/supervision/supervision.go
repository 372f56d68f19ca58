// Package supervision tells systemd that the daemon is ready and alive, for as long as calls through
// its socket are answered.
package supervision

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/internal/node/upstream"
	"github.com/cleave-cri/cleave/systemd/notify"
)

const (
	// probePeriod is how often calls are checked without a watchdog.
	probePeriod = 10 * time.Second
	// probesPerWatchdog is how many checks fit into the watchdog's time, so that
	// one failure by chance does no harm.
	probesPerWatchdog = 3
	// startupProbePause is the pause between checks until calls are answered.
	startupProbePause = 100 * time.Millisecond
)

// asker makes one small call and returns when it is answered, whatever the
// answer, or with ctx's error.
type asker func(ctx context.Context) error

// askVersion calls Version on a connection. It waits for a connection: without
// one there is no answer.
func askVersion(conn grpc.ClientConnInterface) asker {
	return func(ctx context.Context) error {
		_, err := runtimeapi.NewRuntimeServiceClient(conn).Version(ctx, &runtimeapi.VersionRequest{}, grpc.WaitForReady(true))
		if ctx.Err() != nil {
			return ctx.Err()
		}
		return err
	}
}

// probe is the liveness check for systemd's watchdog: it checks whether calls are answered.
type probe struct {
	// through calls the runtime through cleave's own socket, direct without cleave.
	through, direct asker
	// limit bounds each of the two calls.
	limit time.Duration
}

// probeResult is the result of a check. cleave is at fault if a call through it gets no
// answer while the runtime gives one; a runtime that is down or hangs is no
// reason to restart cleave.
type probeResult struct {
	// answered says that cleave is not at fault.
	answered bool
	// runtime says what is wrong with the runtime, nil if nothing is.
	runtime error
}

func (p probe) check(ctx context.Context) probeResult {
	err := p.ask(ctx, p.through)
	if !errors.Is(err, context.DeadlineExceeded) {
		return probeResult{answered: true, runtime: err}
	}
	if err := p.ask(ctx, p.direct); err != nil {
		return probeResult{answered: true, runtime: err}
	}
	return probeResult{}
}

func (p probe) ask(ctx context.Context, ask asker) error {
	ctx, cancel := context.WithTimeout(ctx, p.limit)
	defer cancel()
	return ask(ctx)
}

// Reporter reports to the service manager while cleave serves.
type Reporter struct {
	manager *notify.Notifier
	probe   probe
	period  time.Duration
	// okStatus is the status text while all is well.
	okStatus string
	log      *zap.Logger
	// conns are the probe's connections.
	conns []*grpc.ClientConn
	// parent is the PID of the process that this one took over from, 0 if there
	// is none.
	parent int
}

// Options describe the supervised process.
type Options struct {
	Manager *notify.Notifier
	// Socket is the path of cleave's socket, Runtime that of the runtime's.
	Socket, Runtime string
	// Mode is shown in the unit's status.
	Mode string
	// Successor says that the process has taken over from another.
	Successor bool
	Log       *zap.Logger
}

// New prepares the reports to the service manager; nil if there is none.
func New(o Options) (*Reporter, error) {
	if !notify.Managed() {
		return nil, nil
	}
	watchdog, err := notify.WatchdogPeriod(o.Successor)
	if err != nil {
		return nil, err
	}
	s := &Reporter{
		manager:  o.Manager,
		period:   probePeriod,
		okStatus: fmt.Sprintf("Serving the kubelet on %s, mode %s", o.Socket, o.Mode),
		log:      o.Log,
	}
	if o.Successor {
		s.parent = os.Getppid()
	}
	if watchdog > 0 {
		s.period = watchdog / probesPerWatchdog
	}
	s.probe.limit = s.period / 2
	for to, dial := range map[*asker]upstream.DialFunc{
		&s.probe.through: upstream.Plain(o.Socket),
		&s.probe.direct:  upstream.Plain(o.Runtime),
	} {
		conn, err := upstream.Connect(o.Runtime, dial)
		if err != nil {
			return nil, errors.Join(err, s.Close())
		}
		s.conns = append(s.conns, conn)
		*to = askVersion(conn)
	}
	return s, nil
}

// Close closes the probe's connections.
func (s *Reporter) Close() error {
	var errs []error
	for _, c := range s.conns {
		errs = append(errs, c.Close())
	}
	return errors.Join(errs...)
}

// awaitAdoption tells the service manager as soon as the process before this one has ended. Until
// then a stop would kill this process, and start the pass-through.
func (s *Reporter) awaitAdoption(ctx context.Context) {
	for os.Getppid() == s.parent {
		if !wait.For(ctx, 20*time.Millisecond, nil) {
			return
		}
	}
	if err := s.manager.Adopted(ctx); err != nil {
		s.log.Warn("systemd does not know this process as the main one, and may give it no time to stop", zap.Error(err))
	}
}

// Run reports READY when the first call is answered, and then, until ctx ends,
// that cleave is alive while calls are answered, and its status.
func (s *Reporter) Run(ctx context.Context) {
	b := s.first(ctx)
	if ctx.Err() != nil {
		return
	}
	s.manager.Ready(s.status(b))
	if s.parent != 0 {
		var adoption sync.WaitGroup
		defer adoption.Wait()
		adoption.Go(func() { s.awaitAdoption(ctx) })
	}
	tick := time.NewTicker(s.period)
	defer tick.Stop()
	for {
		if b.answered {
			s.manager.Alive()
		} else {
			s.log.Error("a call got no answer from cleave, while the runtime answers; the watchdog ends cleave if that goes on")
		}
		s.manager.Status(s.status(b))
		if !wait.On(ctx, tick.C) {
			return
		}
		if b = s.probe.check(ctx); ctx.Err() != nil {
			return
		}
	}
}

// first checks until a call is answered.
func (s *Reporter) first(ctx context.Context) probeResult {
	for ctx.Err() == nil {
		if b := s.probe.check(ctx); b.answered {
			return b
		}
		s.manager.Status("Starting: no call is answered yet")
		wait.For(ctx, startupProbePause, nil)
	}
	return probeResult{}
}

func (s *Reporter) status(b probeResult) string {
	switch {
	case !b.answered:
		return "Calls get no answer, while the runtime itself answers"
	case b.runtime != nil:
		return s.okStatus + "; the container runtime does not answer: " + b.runtime.Error()
	}
	return s.okStatus
}
