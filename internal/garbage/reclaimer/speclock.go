package reclaimer

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"github.com/cleave-cri/cleave/reclaim"
)

// collectWithin bounds the wait for the space of an image that another program has removed.
const collectWithin = 10 * time.Second

// WithoutProxy has a reclaimer keep the images that pods name, where it can't see the kubelet's calls. removals counts the
// images that containerd has begun to remove.
func WithoutProxy(r *reclaim.Reclaimer, demand reclaim.ImageDemand, removals func() uint64) {
	r.Demand = demand
	r.Images.Lock = &specLock{ImageLock: r.Images.Lock, demand: demand, removals: removals, collect: r.Images.Store.Collect}
}

// WhileBypassed is [WithoutProxy] for the times in which bypassed reports true.
func WhileBypassed(r *reclaim.Reclaimer, demand reclaim.ImageDemand, removals func() uint64, bypassed func() bool) {
	calls := r.Images.Lock
	WithoutProxy(r, demand, removals)
	r.Images.Lock = eitherLock{calls: calls, specs: r.Images.Lock, bypassed: bypassed}
}

// eitherLock goes by the kubelet's calls while it sees them, and otherwise by the pods' specs.
type eitherLock struct {
	calls, specs reclaim.ImageLock
	bypassed     func() bool
}

func (l eitherLock) now() reclaim.ImageLock {
	if l.bypassed() {
		return l.specs
	}
	return l.calls
}

func (l eitherLock) Named(names []string) error                      { return l.now().Named(names) }
func (l eitherLock) Delete(names []string) (release func(), _ error) { return l.now().Delete(names) }
func (l eitherLock) Blind() error                                    { return l.now().Blind() }
func (l eitherLock) Removing() bool                                  { return l.now().Removing() }

// specLock keeps the images that the node's pods name. It can't delay the kubelet: a pod that arrives during a deletion
// pulls its image again. Of the lock within only the first minutes count, in which the images' ages are unknown.
type specLock struct {
	reclaim.ImageLock
	demand   reclaim.ImageDemand
	removals func() uint64
	collect  func(context.Context) error
	// collected is how many removals there had been when the last collection began.
	collected atomic.Uint64
}

func (l *specLock) Named(names []string) error {
	return cmp.Or(l.ImageLock.Named(names), l.demand.Wanted(names))
}

func (l *specLock) Blind() error {
	return cmp.Or(l.ImageLock.Blind(), l.demand.Unknown(context.Background())) //nolint:forbidigo // without Patience it does not wait
}

func (l *specLock) Delete(names []string) (release func(), _ error) {
	if err := cmp.Or(l.Blind(), l.Named(names)); err != nil {
		return nil, err
	}
	return func() {}, nil
}

// Removing is true once after each removal, when its space is free: containerd has an event only for its beginning.
func (l *specLock) Removing() bool {
	if n := l.removals(); l.collected.Swap(n) == n {
		return false
	}
	ctx, cancel := context.WithTimeout(context.Background(), collectWithin) //nolint:forbidigo // only a time limit
	defer cancel()
	_ = l.collect(ctx) //nolint:errcheck // the next pass shows what has come free
	return true
}
