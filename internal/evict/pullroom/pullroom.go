// Package pullroom keeps pulls from filling a disk (IGC-24). It gathers the facts from registries,
// containerd and the disks, and carries out what engine/control decides. Whenever a fact is missing
// the pull goes on.
package pullroom

import (
	"context"
	"fmt"
	"maps"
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
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/internal/lib/wait"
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
)

// Runtime shows and discards what pulls write; [snapshot.Store] implements it.
type Runtime interface {
	Pulls(ctx context.Context, wanted func(lease string, began time.Time) bool) ([]snapshot.Pull, error)
	Written(context.Context, snapshot.Pull) (inventory.PullSize, error)
	DiscardPull(context.Context, snapshot.Pull) error
}

// Claim is a pod's claim to room on a disk; see [control.Pull].
type Claim struct {
	Priority int32
	Held     int64
	Movable  bool
}

// Parts are what a Guard uses; all but Layers and NewImages are required.
type Parts struct {
	// Acts says whether anything may be deleted or stopped now.
	Acts func() bool
	// Exempt says whether the pulls of a pod, which may be nil, are never stopped.
	Exempt func(*runtimeapi.PodSandboxConfig) bool
	// Claim fails if a fact is missing.
	Claim func(context.Context, *runtimeapi.PodSandboxConfig, control.PullDisk) (Claim, error)
	// Disks reads the filesystems, Estimator containerd's store, both anew. from is as in
	// [inventory.Picture.Pulls].
	Disks     func(context.Context) ([]control.PullDisk, error)
	Estimator func(ctx context.Context, from time.Time) (inventory.Pulls, error)
	// Layers asks the registry. Without it, a pull's layers are known only once it runs.
	Layers    func(context.Context, *runtimeapi.PullImageRequest) ([]inventory.PullLayer, error)
	Runtime   Runtime
	NewImages NewImages
	// Reclaimable is the most that Free, or the kubelet in its place, can free. It deletes nothing.
	Reclaimable func(context.Context, control.PullDisk) (bytes int64, _ error)
	// Free deletes for a need, and returns what that frees, now or soon, and what only the kubelet can delete.
	// A running pull is cancelled only after Free has freed too little, without an error.
	Free func(ctx context.Context, on control.PullDisk, needBytes int64, why string) (bytes, leftBytes int64, _ error)
	// Refused is told of each pull that is refused or cancelled. news is false for the refusal of a pod's retry. It must not block.
	Refused func(r Refusal, news bool)
	Log     *zap.Logger
}

// Guard holds pulls until they have room, and stops those that have none. It is safe for concurrent use.
type Guard struct {
	parts Parts
	// turn is held while pulls are judged and room is made.
	turn chan struct{}
	// begun wakes Run.
	begun chan struct{}
	// deciding says that pulls have taken a disk below its hard threshold, and may yet be stopped; unable
	// that the last deletion for them has failed.
	deciding, unable atomic.Bool
	// discards counts the cancelled pulls whose data is being deleted.
	discards atomic.Int32
	// finishing counts the finished pulls that are being judged.
	finishing atomic.Int32

	mu sync.Mutex
	// pulls are those in progress, in the order of their arrival.
	pulls    []*pull            // guarded by mu
	refusals []Refusal          // guarded by mu
	attempts map[string]attempt // by image; guarded by mu
	// plannedEnded is when the last pull ended for which room was made; guarded by mu.
	plannedEnded time.Time
	// left is what Free has last left to the kubelet on each disk; guarded by mu.
	left map[engine.Signal]int64
}

type pull struct {
	// These don't change. repository is as in [snapshot.Pull].
	image, repository string
	pod               *runtimeapi.PodSandboxConfig
	abort             chan<- error

	// ordinary says that its pod has been found not to be exempt. That outlasts a handover, which forgets all pods.
	ordinary atomic.Bool

	known // guarded by Guard.mu
	// These say how it was judged before its start; guarded by Guard.turn. Room is made if it fits.
	judged, fits bool
	refusal      *control.PullRefusal
	// stored has no lease until that is found. It belongs to Run.
	stored snapshot.Pull
}

// known is what is known of a pull so far.
type known struct {
	control.Pull
	// layers are nil while unknown.
	layers []inventory.PullLayer
	// began is when it is passed to containerd; zero before that.
	began time.Time
	// rivalled says that another image of its repository began within leaseWithin of it. A lease names no
	// tag, so only its layers can then show whose it is.
	rivalled bool
	// planned says that room was made for it, as far as it should be.
	planned, cancelled bool
	// finished is nil while it runs. answered says that its verdict is final.
	finished *finished
	answered bool
}

// seen is a pull with what was known of it at one moment.
type seen struct {
	*pull
	known
}

// New returns a Guard. It cancels pulls only while it is run.
func New(p Parts) *Guard {
	return &Guard{parts: p, turn: make(chan struct{}, 1), begun: make(chan struct{}, 1), attempts: map[string]attempt{}, left: map[engine.Signal]int64{}}
}

// Hold is the proxy's WatchFunc for PullImage. Its only error is a refusal.
func (g *Guard) Hold(ctx context.Context, request []byte, abort chan<- error) (ended func(), _ error) {
	var r runtimeapi.PullImageRequest
	if proto.Unmarshal(request, &r) != nil {
		return nil, nil
	}
	p := &pull{image: r.GetImage().GetImage(), repository: repositoryOf(r.GetImage().GetImage()), pod: r.GetSandboxConfig(), abort: abort}
	exempt := g.parts.Exempt(p.pod)
	g.change(func() {
		g.pulls = append(g.pulls, p)
		if a, ok := g.attempts[p.image]; ok && exempt {
			a.needed = true
			g.attempts[p.image] = a
		}
	})
	ended = func() {
		g.finish(context.WithoutCancel(ctx), p)
		g.change(func() {
			g.pulls = slices.DeleteFunc(g.pulls, func(other *pull) bool { return other == p })
			if p.planned && !p.cancelled {
				g.plannedEnded = time.Now()
			}
		})
		g.awaitCleanUp(context.WithoutCancel(ctx), p)
	}
	if !exempt {
		g.awaitDiscards(ctx) // until then it would have no room, and not be watched
	}
	if g.parts.Acts() {
		refusal, err := g.prepare(ctx, p, &r)
		if refusal != nil {
			ended()
			return nil, g.refuse(p, *refusal, false)
		}
		if err != nil && g.parts.Layers != nil {
			g.parts.Log.Warn("making room for a pull failed, the pull goes on", zap.String("image", p.image), zap.Error(err))
		}
	}
	g.begin(p)
	return ended, nil
}

// awaitDiscards returns once the data of all stopped pulls is deleted.
func (g *Guard) awaitDiscards(ctx context.Context) {
	for ok := true; ok && g.discards.Load() > 0 && g.parts.Acts(); {
		ok = wait.For(ctx, speedOver, nil)
	}
}

// prepare finds a pull's layers if room is short, and then judges it and makes room.
func (g *Guard) prepare(ctx context.Context, p *pull, r *runtimeapi.PullImageRequest) (*control.PullRefusal, error) {
	disks, err := within(ctx, askLimit, g.parts.Disks)
	if err != nil {
		return nil, err
	}
	g.mu.Lock()
	maps.DeleteFunc(g.attempts, func(_ string, a attempt) bool { return time.Since(a.at) >= control.PullRememberedFor })
	earlier, together := g.attempts[p.image], len(g.pulls)
	p.Pull = p.Saw(disks...)
	g.mu.Unlock()
	layers := earlier.layers
	if g.parts.Layers != nil && slices.ContainsFunc(disks, func(d control.PullDisk) bool { return d.Tight(together) }) {
		var asked []inventory.PullLayer
		asked, err = within(ctx, askLimit, func(ctx context.Context) ([]inventory.PullLayer, error) { return g.parts.Layers(ctx, r) })
		if err == nil && !slices.Equal(asked, layers) {
			layers, earlier = asked, attempt{}
		}
	}
	if len(layers) == 0 {
		return nil, err
	}
	g.change(func() { p.layers, p.Earlier = layers, earlier.PullRefusal })
	refusal, err := within(ctx, Limit, func(ctx context.Context) (*control.PullRefusal, error) { return g.await(ctx, p) })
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
	wait.Wake(g.begun)
}

// Fits reports whether a pull for which room was made is in progress or has just ended, and a signal's
// filesystem is still above the line that was planned for.
func (g *Guard) Fits(ctx context.Context, signal engine.Signal) bool {
	g.mu.Lock()
	planned := time.Since(g.plannedEnded) < fitsAfter || slices.ContainsFunc(g.pulls, func(p *pull) bool { return p.planned && !p.cancelled })
	g.mu.Unlock()
	if !planned {
		return false
	}
	disks, err := within(ctx, fitsLimit, g.parts.Disks)
	return err == nil && slices.ContainsFunc(disks, func(d control.PullDisk) bool { return d.Fits(signal) })
}

// Relieving says that space which pulls have taken is about to come back, so that the kubelet should wait. It does
// not block.
func (g *Guard) Relieving() bool {
	return g.deciding.Load() && !g.unable.Load() || g.discards.Load() > 0 || g.finishing.Load() > 0
}

// claim returns a pull's facts with the best claim of all pods that pull its image. Held never falls during a pull,
// because an evicted pod is gone before its space is back. While it is unknown, the pull is exempt.
func (g *Guard) claim(ctx context.Context, p seen, all []seen, d control.PullDisk) control.Pull {
	var priorities []int32
	p.Movable = true
	held := map[engine.Signal]int64{}
	g.change(func() { maps.Copy(held, p.pull.Held) })
	_, known := held[d.Signal]
	for _, other := range all {
		if other.image != p.image || p.Exempt {
			continue
		}
		c, err := within(ctx, askLimit, func(ctx context.Context) (Claim, error) { return g.parts.Claim(ctx, other.pod, d) })
		if err != nil {
			g.parts.Log.Debug("what other pods hold is unknown", zap.String("image", p.image), zap.Error(err))
			p.Exempt = !known
			continue
		}
		priorities, held[d.Signal] = append(priorities, c.Priority), max(held[d.Signal], c.Held)
		p.Movable = p.Movable && c.Movable
	}
	if p.Held = held; !p.Exempt && priorities != nil {
		p.Priority = slices.Max(priorities)
		g.change(func() { p.pull.Priority, p.pull.Held = p.Priority, held })
	}
	return p.Pull
}

// now returns the pulls in progress that are not cancelled. An image is exempt if any of its pods is.
func (g *Guard) now() (out []seen) {
	g.mu.Lock()
	for _, p := range g.pulls {
		if !p.cancelled {
			out = append(out, seen{p, p.known})
		}
	}
	g.mu.Unlock()
	for _, p := range out {
		if !p.ordinary.Load() && !g.parts.Exempt(p.pod) {
			p.ordinary.Store(true)
		}
	}
	for i, p := range out {
		out[i].Image, out[i].Exempt = p.image, slices.ContainsFunc(out, func(o seen) bool { return o.image == p.image && !o.ordinary.Load() })
	}
	return out
}

func (g *Guard) change(do func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	do()
}

// facts returns what engine/control needs of pulls.
func facts(all []seen) (out []control.Pull) {
	for _, p := range all {
		out = append(out, p.Pull)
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
func within[T any](ctx context.Context, limit time.Duration, do func(context.Context) (T, error)) (T, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	return wait.Call(ctx, func() (_ T, err error) {
		defer func() {
			if p := recover(); p != nil {
				err = fmt.Errorf("panic: %v", p)
			}
		}()
		return do(ctx)
	})
}
