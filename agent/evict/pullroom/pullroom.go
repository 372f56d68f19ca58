// Package pullroom makes room before images are pulled (IGC-24). It has the order of things: when a
// registry is asked, how pulls add up, and when one is refused. Whenever a fact is missing the pull
// goes on. Only agent/evict may import it.
package pullroom

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/agent/page"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

const (
	// Limit is how long a pull waits at most, askLimit how much of that for its size.
	Limit, askLimit = time.Minute, 2 * time.Second
	// rounds bounds the estimates for one pull: a deleted image may have had layers that it needs.
	rounds = 3
)

// Disk is a filesystem that pulls write to.
type Disk struct {
	// Signals are all signals for its bytes.
	Signals []engine.Signal
	Signal  engine.Signal
	// Mountpoint is for messages.
	Mountpoint string
	// Downloads and Layers say what it holds.
	Downloads, Layers bool
	// FreeBytes can be written by root; RoomBytes of them lie above the engine's PullLine, which may
	// be less than none.
	FreeBytes, RoomBytes int64
}

// rise takes newer figures if they are higher.
func (d *Disk) rise(now Disk) {
	d.FreeBytes, d.RoomBytes = max(d.FreeBytes, now.FreeBytes), max(d.RoomBytes, now.RoomBytes)
}

// Missing is [inventory.Pulls.Missing].
type Missing func([]inventory.PullLayer) (download, unpack int64)

// Parts are what a Maker uses; all are required.
type Parts struct {
	// Acts says whether anything may be deleted now.
	Acts func() bool
	// Disks reads the filesystems, Store containerd's store, both anew. Layers asks the registry.
	Disks  func(context.Context) ([]Disk, error)
	Store  func(context.Context) (Missing, error)
	Layers func(context.Context, *runtimeapi.PullImageRequest) ([]inventory.PullLayer, error)
	// Reclaimable is the most that Free can free. It may delete dead containers to find out.
	Reclaimable func(context.Context, engine.Signal) (bytes int64, _ error)
	// Free deletes for a need, and returns what that frees, now or soon.
	Free func(ctx context.Context, on engine.Signal, needBytes int64, why string) (bytes int64, _ error)
	Log  *zap.Logger
}

// fitsLimit bounds the look at the disks in a pass of the loop.
const fitsLimit = 200 * time.Millisecond

// Maker holds pulls until they have room. It is safe for concurrent use.
type Maker struct {
	parts Parts
	// turn is held while room is made.
	turn chan struct{}

	mu sync.Mutex
	// pulls are those in progress, in the order of their arrival.
	pulls []*pull // guarded by mu
}

type pull struct {
	image string
	// layers are nil while unknown. They are set once, under mu.
	layers []inventory.PullLayer
	// passed says that room was made for it; guarded by mu.
	passed bool
	// judged and refusal are guarded by turn.
	judged  bool
	refusal error
}

// New returns a Maker.
func New(p Parts) *Maker { return &Maker{parts: p, turn: make(chan struct{}, 1)} }

// Hold is the proxy's HoldFunc for PullImage. Its only error is a refusal.
func (k *Maker) Hold(ctx context.Context, request []byte) (ended func(), _ error) {
	var r runtimeapi.PullImageRequest
	if proto.Unmarshal(request, &r) != nil || !k.parts.Acts() {
		return nil, nil
	}
	p := &pull{image: r.GetImage().GetImage()}
	k.mu.Lock()
	k.pulls = append(k.pulls, p)
	together := len(k.pulls)
	k.mu.Unlock()
	ended = func() {
		k.mu.Lock()
		defer k.mu.Unlock()
		k.pulls = slices.DeleteFunc(k.pulls, func(other *pull) bool { return other == p })
	}
	layers, err := within(ctx, askLimit, func(ctx context.Context) ([]inventory.PullLayer, error) { return k.ask(ctx, &r, together) })
	var refusal error
	if len(layers) > 0 {
		k.mu.Lock()
		p.layers = layers
		k.mu.Unlock()
		refusal, err = within(ctx, Limit, func(ctx context.Context) (error, error) { return k.await(ctx, p) })
	}
	if refusal != nil {
		k.parts.Log.Warn("pull refused", zap.String("image", p.image), zap.Error(refusal))
		ended()
		return nil, refusal
	}
	if err != nil {
		k.parts.Log.Warn("making room for a pull failed, the pull goes on", zap.String("image", p.image), zap.Error(err))
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	p.passed = err == nil && len(layers) > 0
	return ended, nil
}

// Fits reports whether a pull is in progress for which room was made, and a signal's filesystem is
// still above the line that was planned for.
func (k *Maker) Fits(ctx context.Context, signal engine.Signal) bool {
	k.mu.Lock()
	planned := slices.ContainsFunc(k.pulls, func(p *pull) bool { return p.passed })
	k.mu.Unlock()
	if !planned || signal.Resource() != engine.EphemeralStorage {
		return false
	}
	disks, err := within(ctx, fitsLimit, k.parts.Disks)
	return err == nil && slices.ContainsFunc(disks, func(d Disk) bool { return slices.Contains(d.Signals, signal) && d.RoomBytes >= 0 })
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

// ask returns a pull's layers if room is short for so many pulls.
func (k *Maker) ask(ctx context.Context, r *runtimeapi.PullImageRequest, pulls int) ([]inventory.PullLayer, error) {
	disks, err := k.parts.Disks(ctx)
	if err != nil || !slices.ContainsFunc(disks, func(d Disk) bool { return d.RoomBytes < int64(pulls)*engine.AmpleBytes }) {
		return nil, err
	}
	return k.parts.Layers(ctx, r)
}

// await makes room for all pulls that wait, unless another one has done so for p.
func (k *Maker) await(ctx context.Context, p *pull) (refusal, err error) {
	select {
	case k.turn <- struct{}{}:
		defer func() { <-k.turn }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if !p.judged {
		k.mu.Lock()
		all := slices.DeleteFunc(slices.Clone(k.pulls), func(p *pull) bool { return p.layers == nil })
		k.mu.Unlock()
		err = k.makeRoom(ctx, all)
		for _, other := range all {
			other.judged = other.judged || err == nil
		}
	}
	return p.refusal, err
}

// makeRoom refuses the waiting pulls that can't fit, and frees what all others still need.
func (k *Maker) makeRoom(ctx context.Context, all []*pull) error {
	// Disks are read before the store, and their figures only rise, so that neither space that comes
	// late nor the progress of a download counts as a need.
	disks, err := k.parts.Disks(ctx)
	if err != nil {
		return err
	}
	for round, again := 0, true; again && round < rounds; round++ {
		missing, err := k.parts.Store(ctx)
		if err != nil {
			return err
		}
		var layers []inventory.PullLayer
		why := ""
		for _, p := range all {
			download, unpack := missing(p.layers)
			if !p.judged && p.refusal == nil {
				if err := k.judge(ctx, p, download, disks); err != nil {
					return err
				}
			}
			if p.refusal != nil {
				continue
			}
			if layers = append(layers, p.layers...); !p.judged && unpack > 0 {
				why = "(before the pull of " + p.image + ")"
			}
		}
		if why == "" {
			return nil
		}
		download, unpack := missing(layers)
		if again, err = k.free(ctx, disks, download, unpack, why); err != nil {
			return err
		}
	}
	return nil
}

// free frees what is needed on each disk, adds that to its figures, and says whether it was any.
func (k *Maker) free(ctx context.Context, disks []Disk, download, unpack int64, why string) (some bool, _ error) {
	for i := range disks {
		d, need := &disks[i], int64(0)
		if d.Downloads {
			need += download
		}
		if d.Layers {
			need += unpack
		}
		if some { // a deleted image has freed space on both disks
			now, err := k.parts.Disks(ctx)
			if err != nil || len(now) != len(disks) {
				return false, err
			}
			d.rise(now[i])
		}
		if need == 0 || need <= d.RoomBytes {
			continue
		}
		freed, err := k.parts.Free(ctx, d.Signal, need-d.RoomBytes, why)
		if err != nil {
			return false, err
		}
		d.FreeBytes, d.RoomBytes, some = d.FreeBytes+freed, d.RoomBytes+freed, some || freed > 0
	}
	return some, nil
}

// judge refuses a pull whose download alone can't fit. No estimate and no other pull counts.
func (k *Maker) judge(ctx context.Context, p *pull, download int64, disks []Disk) error {
	for i, d := range disks {
		if !d.Downloads || download <= d.FreeBytes {
			continue
		}
		more, err := k.parts.Reclaimable(ctx, d.Signal)
		if err != nil {
			return err
		}
		now, err := k.parts.Disks(ctx) // what was deleted meanwhile is in neither figure
		if err != nil || len(now) != len(disks) {
			return err
		}
		disks[i].rise(now[i])
		if free := disks[i].FreeBytes; download-free > more {
			p.refusal = status.Errorf(codes.ResourceExhausted, "cleave: %s lacks at least %s on %s: the download is %s, %s are free and %s can be reclaimed",
				p.image, page.Bytes(uint64(download-free-more)), d.Mountpoint, page.Bytes(uint64(download)), page.Bytes(uint64(free)), page.Bytes(uint64(more)))
		}
	}
	return nil
}
