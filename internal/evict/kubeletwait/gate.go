// Package kubeletwait delays the kubelet's eviction pass while cleave is ending a shortage. It
// carries out what [control.Wait] decides, on the call ImageFsInfo.
package kubeletwait

import (
	"context"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/proxy"
	"github.com/cleave-cri/cleave/proxy/h2relay"
)

// How often a waiting call measures the filesystems, and memory and process IDs.
const pollEvery, headroomEvery = 50 * time.Millisecond, 200 * time.Millisecond

// longestSilence is more than the time between two calls of a kubelet that has evicted a pod (SYN-37).
const longestSilence = 45 * time.Second

// Parts are what a gate works with. Only Poll and Headroom may block.
type Parts struct {
	// Kubelet returns the one that runs now, also if it has just restarted; nil if none is known.
	Kubelet func() *kubelet.Settings
	// Relief is the controller's; zero while it does not act.
	Relief func() control.Relief
	// Poll measures the filesystems.
	Poll func() (*engine.Summary, error)
	// Headroom returns nil if memory and process IDs allow a wait, and else the reason.
	Headroom func() error
	// Ended gets each call that has waited or was failed.
	Ended func(Outcome)
}

// Gate decides about calls of ImageFsInfo. Its methods may be called from several goroutines.
type Gate struct {
	parts    Parts
	disks    probe[*engine.Summary]
	headroom probe[struct{}]
	stopped  atomic.Bool
	// reported is read-locked from the start of a wait until its outcome is reported.
	reported sync.RWMutex

	mu sync.Mutex
	// All of these are guarded by mu. caller is the kubelet that has called last.
	wait   control.Wait
	caller process
	counts Counts
	// askedAt is when a call was last answered.
	askedAt time.Time
}

type process struct {
	pid        int
	startTicks uint64
}

// New returns a gate.
func New(p Parts) *Gate {
	g := &Gate{parts: p, counts: Counts{Results: map[string]int64{}}}
	g.disks.read = p.Poll
	g.headroom.read = func() (struct{}, error) { return struct{}{}, p.Headroom() }
	for _, result := range []control.Answer{control.Relieved, control.Deferred, control.Corrected, control.Reported, control.Unable, control.Urgent, control.TimedOut, Stopped, Cancelled} {
		g.counts.Results[string(result)] = 0
	}
	return g
}

// Configure puts the gate before ImageFsInfo.
func (g *Gate) Configure(c *proxy.Config) {
	const method = runtimeapi.ImageService_ImageFsInfo_FullMethodName
	c.Gate(method, g.hold)
	c.Limit(method, 2*control.WaitLimit) // hold ends a wait by itself, well before that
}

// Stop fails the calls that wait, now or later, and returns when those of now are reported. It has
// to come before the controller ends, which would let them pass with their old figures.
func (g *Gate) Stop() {
	g.stopped.Store(true)
	g.reported.Lock()
	defer g.reported.Unlock()
}

// Counts returns what was counted since the start.
func (g *Gate) Counts() Counts {
	g.mu.Lock()
	defer g.mu.Unlock()
	c := g.counts
	c.Results = maps.Clone(c.Results)
	return c
}

// Waiting says whether a call waits now.
func (g *Gate) Waiting() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.counts.Waiting > 0
}

// Wait is [control.Observed.Wait]. It may block for as long as a measurement does.
func (g *Gate) Wait() *control.Wait {
	g.mu.Lock()
	w, silence := g.wait, time.Since(g.askedAt)
	g.mu.Unlock()
	if silence > longestSilence {
		return nil
	}
	if _, scarce := g.headroom.get(hangsAfter); scarce != nil {
		return nil
	}
	return &w
}

func (g *Gate) count(change func(*Counts)) {
	g.mu.Lock()
	defer g.mu.Unlock()
	change(&g.counts)
}

// call is one call of the kubelet.
type call struct {
	control.Call
	// deadline is when it passes at the latest.
	deadline time.Time
	// patience is how long it waits for one measurement.
	patience time.Duration
	// scarce is the result of Headroom at checkedAt.
	scarce    error
	checkedAt time.Time
	// reason is [control.Wait.Reason].
	reason string
}

// hold is a [proxy.GateFunc].
func (g *Gate) hold(ctx context.Context) error {
	from, k := h2relay.OriginOf(ctx), g.parts.Kubelet()
	if k == nil || from.PID == 0 || from.PID != k.PID {
		return nil
	}
	began, limit := time.Now(), control.WaitLimit
	if from.Timeout > 0 {
		limit = min(limit, from.Timeout/2) // the runtime needs time for its answer
	}
	c := &call{deadline: began.Add(limit), patience: min(hangsAfter, limit/4)}
	c.Urgent = g.firstOf(process{k.PID, k.StartTicks})
	answer := g.answer(c)
	if answer == control.Waits {
		g.reported.RLock()
		defer g.reported.RUnlock()
		answer = g.await(ctx, c)
	} else if !answer.Fails() {
		return nil
	}
	o := Outcome{At: time.Now(), Waited: time.Since(began), Result: answer, Scarce: c.scarce, Reason: c.reason}
	g.count(func(c *Counts) { c.Results[string(answer)]++; c.Seconds += o.Waited.Seconds() })
	g.parts.Ended(o)
	if !answer.Fails() && answer != Stopped {
		return ctx.Err()
	}
	why := o.reason()
	if answer != control.Deferred {
		why += ", so the disk figures that were read before this call are out of date"
	}
	return status.Errorf(codes.Unavailable, "cleave: %s. The runtime is not at fault, and the kubelet tries again by itself; see `cleave timeline`", why)
}

// firstOf reports whether this is the first call that is seen from a kubelet. It may be the one
// that validates the connection. Or earlier ones have passed unrecognised, which the Wait is told.
func (g *Gate) firstOf(p process) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.caller == p {
		return false
	}
	g.caller = p
	g.wait, _ = control.Wait{}.Ask(time.Now(), control.Relief{}, control.Call{Urgent: true})
	return true
}

// await returns how a call's wait has ended.
func (g *Gate) await(ctx context.Context, c *call) control.Answer {
	g.count(func(c *Counts) { c.Waiting++ })
	defer g.count(func(c *Counts) { c.Waiting-- })
	for c.Waiting = true; wait.For(ctx, pollEvery, nil); {
		c.Urgent = time.Now().After(c.deadline)
		switch answer := g.answer(c); {
		case !answer.Fails() && g.stopped.Load():
			return Stopped
		case answer == control.Urgent && c.scarce == nil:
			return control.TimedOut
		case answer != control.Waits:
			return answer
		}
	}
	return Cancelled
}

// answer measures the node and answers a call. Memory and process IDs are read only for a call that
// would otherwise wait or fail.
func (g *Gate) answer(c *call) control.Answer {
	c.Seen = nil
	if s, err := g.disks.get(c.patience); err == nil {
		c.Seen = s.Observe()
	}
	answer, final := g.ask(c, time.Since(c.checkedAt) < headroomEvery)
	if !final {
		_, c.scarce = g.headroom.get(c.patience)
		c.checkedAt, c.Urgent = time.Now(), c.Urgent || c.scarce != nil
		answer, _ = g.ask(c, true)
	}
	return answer
}

// ask asks the Wait. Unless the headroom was checked, only an answer that lets the call pass is
// final; any other leaves the Wait as it was.
func (g *Gate) ask(c *call, checked bool) (_ control.Answer, final bool) {
	relief := g.parts.Relief()
	g.mu.Lock()
	defer g.mu.Unlock()
	next, answer := g.wait.Ask(time.Now(), relief, c.Call)
	passes := answer != control.Waits && !answer.Fails()
	final = checked || passes
	if final {
		g.wait = next
		g.askedAt = time.Now()
		c.reason = next.Reason()
	}
	return answer, final
}
