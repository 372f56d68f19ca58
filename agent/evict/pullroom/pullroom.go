// Package pullroom keeps pulls from filling a disk (IGC-24). It has the order of things: when a
// registry is asked, how pulls add up, and when one is refused or cancelled. Whenever a fact is
// missing the pull goes on. Only agent and its packages may import it.
package pullroom

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distribution/reference"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/snapshot"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

const (
	// Limit is how long a pull waits at most, askLimit how much of that for its size.
	Limit, askLimit = time.Minute, 2 * time.Second
	// fitsLimit bounds the look at the disks in a pass of the loop.
	fitsLimit = 200 * time.Millisecond
	// fitsAfter is how long the writes of a pull that has ended are still in the controller's forecast.
	fitsAfter = 7 * time.Second
	// leaseWithin is how soon containerd has made a pull's lease, which is the first thing that it does.
	leaseWithin = 10 * time.Second
	// smallBytes is the most that a pull writes which is never stopped, such as that of a sandbox's image.
	smallBytes = 4 << 20
)

// Runtime shows and discards what pulls write; [snapshot.Store] implements it.
type Runtime interface {
	Pulls(ctx context.Context, wanted func(lease string, began time.Time) bool) ([]snapshot.Pull, error)
	Written(context.Context, snapshot.Pull) (inventory.PullSize, error)
	DiscardPull(context.Context, snapshot.Pull) error
}

// Parts are what a Guard uses; all but Layers are required.
type Parts struct {
	// Acts says whether anything may be deleted or stopped now.
	Acts func() bool
	// Exempt says whether the pulls of a pod, which may be nil, are never stopped.
	Exempt func(*runtimeapi.PodSandboxConfig) bool
	// Disks reads the filesystems, Estimator containerd's store, both anew. from is as in
	// [inventory.Picture.Pulls].
	Disks     func(context.Context) ([]Disk, error)
	Estimator func(ctx context.Context, from time.Time) (inventory.Pulls, error)
	// Layers asks the registry. Without it, a pull's layers are known only once it runs.
	Layers  func(context.Context, *runtimeapi.PullImageRequest) ([]inventory.PullLayer, error)
	Runtime Runtime
	// Reclaimable is the most that Free can free. It deletes nothing.
	Reclaimable func(context.Context, engine.Signal) (bytes int64, _ error)
	// Free deletes for a need, and returns what that frees, now or soon.
	Free func(ctx context.Context, on engine.Signal, needBytes int64, why string) (bytes int64, _ error)
	// Refused is told of each cancellation, and of a pod's first refusal. It must not block.
	Refused func(Refusal)
	Log     *zap.Logger
}

// Guard holds pulls until they have room, and stops those that have none. It is safe for concurrent use.
type Guard struct {
	parts Parts
	// turn is held while pulls are judged and room is made.
	turn chan struct{}
	// begun wakes Run.
	begun chan struct{}

	mu sync.Mutex
	// pulls are those in progress, in the order of their arrival.
	pulls    []*pull            // guarded by mu
	refusals []Refusal          // guarded by mu
	attempts map[string]attempt // by image; guarded by mu
	// plannedEnded is when the last pull ended for which room was made; guarded by mu.
	plannedEnded time.Time
}

type pull struct {
	// These don't change. repository is as in [snapshot.Pull].
	image, repository string
	pod               *runtimeapi.PodSandboxConfig
	abort             chan<- error

	// ordinary says that its pod has been found not to be exempt.
	ordinary atomic.Bool

	known // guarded by Guard.mu
	// verdict is nil until it was judged before its start; guarded by Guard.turn.
	verdict *verdict
	// progress belongs to Run.
	progress
}

// known is what is known of a pull so far.
type known struct {
	// layers are nil while unknown.
	layers []inventory.PullLayer
	// earlier is the cancelled pull of these layers, if any.
	earlier attempt
	// began is when it is passed to containerd; zero before that.
	began time.Time
	// found is the most that each disk has had available since then, or since others were last found to
	// fill it. The map is replaced, never changed.
	found map[engine.Signal]int64
	// least and likely are estimates of all that it writes.
	least, likely inventory.PullSize
	// exhaustedAt is when too little could last be deleted for it, and exhaustedOn where.
	exhaustedAt time.Time
	exhaustedOn engine.Signal
	// rivalled says that another image of its repository began within leaseWithin of it. A lease names no
	// tag, so only its layers can then show whose it is.
	rivalled bool
	// planned says that room was made for it, as far as it should be.
	planned, cancelled bool
}

// seen is a pull with what was known of it at one moment.
type seen struct {
	*pull
	known
}

// New returns a Guard. It cancels pulls only while it is run.
func New(p Parts) *Guard {
	return &Guard{parts: p, turn: make(chan struct{}, 1), begun: make(chan struct{}, 1), attempts: map[string]attempt{}}
}

// Hold is the proxy's WatchFunc for PullImage. Its only error is a refusal.
func (g *Guard) Hold(ctx context.Context, request []byte, abort chan<- error) (ended func(), _ error) {
	var r runtimeapi.PullImageRequest
	if proto.Unmarshal(request, &r) != nil {
		return nil, nil
	}
	p := &pull{image: r.GetImage().GetImage(), repository: repositoryOf(r.GetImage().GetImage()), pod: r.GetSandboxConfig(), abort: abort}
	g.change(func() { g.pulls = append(g.pulls, p) })
	ended = func() {
		g.change(func() {
			g.pulls = slices.DeleteFunc(g.pulls, func(other *pull) bool { return other == p })
			if p.planned && !p.cancelled {
				g.plannedEnded = time.Now()
			}
		})
	}
	if g.parts.Acts() {
		refusal, err := g.prepare(ctx, p, &r)
		if refusal != nil {
			ended()
			return nil, g.refuse(p, *refusal)
		}
		if err != nil && g.parts.Layers != nil {
			g.parts.Log.Warn("making room for a pull failed, the pull goes on", zap.String("image", p.image), zap.Error(err))
		}
	}
	g.begin(p)
	return ended, nil
}

// prepare finds a pull's layers if room is short, and then judges it and makes room.
func (g *Guard) prepare(ctx context.Context, p *pull, r *runtimeapi.PullImageRequest) (*Refusal, error) {
	disks, err := within(ctx, askLimit, g.parts.Disks)
	if err != nil {
		return nil, err
	}
	g.mu.Lock()
	earlier, together := g.earlierLocked(p.image), int64(len(g.pulls))
	p.found = risen(nil, disks)
	g.mu.Unlock()
	layers := earlier.layers
	if g.parts.Layers != nil && slices.ContainsFunc(disks, func(d Disk) bool { return !d.inodes() && d.Available-d.aim() < together*engine.AmpleBytes }) {
		var asked []inventory.PullLayer
		asked, err = within(ctx, askLimit, func(ctx context.Context) ([]inventory.PullLayer, error) { return g.parts.Layers(ctx, r) })
		if err == nil && !slices.Equal(asked, layers) {
			layers, earlier = asked, attempt{}
		}
	}
	if len(layers) == 0 {
		return nil, err
	}
	g.change(func() { p.layers, p.earlier = layers, earlier })
	refusal, err := within(ctx, Limit, func(ctx context.Context) (*Refusal, error) { return g.await(ctx, p) })
	g.change(func() { p.planned = err == nil && refusal == nil })
	return refusal, err
}

// begin notes that a pull is passed to containerd.
func (g *Guard) begin(p *pull) {
	g.change(func() {
		p.began = time.Now()
		for _, other := range g.pulls {
			if other.repository == p.repository && other.image != p.image && p.began.Sub(other.began) < leaseWithin {
				p.rivalled, other.rivalled = true, true
			}
		}
		g.refusals = slices.DeleteFunc(g.refusals, func(r Refusal) bool { return r.Image == p.image })
	})
	select {
	case g.begun <- struct{}{}:
	default:
	}
}

// Fits reports whether a pull for which room was made is in progress or has just ended, and a signal's
// filesystem is still above the line that was planned for.
func (g *Guard) Fits(ctx context.Context, signal engine.Signal) bool {
	planned := slices.ContainsFunc(g.now(), func(p seen) bool { return p.planned })
	g.change(func() { planned = planned || time.Since(g.plannedEnded) < fitsAfter })
	if !planned {
		return false
	}
	disks, err := within(ctx, fitsLimit, g.parts.Disks)
	return err == nil && slices.ContainsFunc(disks, func(d Disk) bool { return slices.Contains(d.Signals, signal) && d.Available >= d.aim() })
}

// now returns the pulls in progress that are not cancelled.
func (g *Guard) now() (out []seen) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, p := range g.pulls {
		if !p.cancelled {
			out = append(out, seen{p, p.known})
		}
	}
	return out
}

func (g *Guard) change(do func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	do()
}

// exempt says whether an image is being pulled for a pod whose pulls are never stopped.
func (g *Guard) exempt(image string, all []seen) bool {
	return slices.ContainsFunc(all, func(p seen) bool { return p.image == image && g.podExempt(p.pull) })
}

// podExempt says whether a pull's pod is exempt. Once it is not, that holds even if the pod is forgotten, as all are
// during a handover.
func (g *Guard) podExempt(p *pull) bool {
	if !p.ordinary.Load() && !g.parts.Exempt(p.pod) {
		p.ordinary.Store(true)
	}
	return !p.ordinary.Load()
}

// risen returns found with each disk's present figure where that is higher.
func risen(found map[engine.Signal]int64, disks []Disk) map[engine.Signal]int64 {
	out := make(map[engine.Signal]int64, len(disks))
	for _, d := range disks {
		out[d.Signal] = max(found[d.Signal], d.Available)
	}
	return out
}

// repositoryOf is empty for a name that containerd will refuse.
func repositoryOf(image string) string {
	name, err := reference.ParseDockerRef(image)
	if err != nil {
		return ""
	}
	host := reference.Domain(name)
	if i := strings.LastIndexByte(host, ':'); i > strings.LastIndexByte(host, ']') {
		host = host[:i]
	}
	return strings.Trim(host, "[]") + "/" + reference.Path(name)
}

// within returns the result of do, or an error if that panics or is late, as on a disk that hangs.
func within[T any](ctx context.Context, limit time.Duration, do func(context.Context) (T, error)) (none T, _ error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	var value T
	done := make(chan error, 1)
	go func() { // ends with ctx, or when the disk answers
		var err error
		defer func() {
			if p := recover(); p != nil {
				err = fmt.Errorf("panic: %v", p)
			}
			done <- err
		}()
		value, err = do(ctx)
	}()
	select {
	case err := <-done:
		return value, err
	case <-ctx.Done():
		return none, ctx.Err()
	}
}
