package daemon

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"github.com/cleave-cri/cleave/internal/nri"
	"github.com/cleave-cri/cleave/internal/prune"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/proxy/admission"
	"github.com/cleave-cri/cleave/reclaim"
	"github.com/cleave-cri/cleave/snapshot"
)

// collectWithin bounds the wait for the space of an image that another program has removed.
const collectWithin = 10 * time.Second

// withoutProxy gives reclaim what stands in for the kubelet's calls: the pods' specs, containerd's events and NRI.
func (r *reclaiming) withoutProxy(events *snapshot.Reader) {
	r.reclaimer.Demand = &prune.Demand{Node: r.node}
	images := r.reclaimer.Images
	images.Lock = &specLock{ImageLock: images.Lock, demand: r.reclaimer.Demand, removals: events.ImageRemovals, collect: images.Store.Collect}
	if refuses := r.admission.ByContainers(); refuses != nil {
		r.gate = &nri.Gate{
			Socket: r.cfg.CRIO.NRIEndpoint.Path(), Log: r.loop.Log.Named("nri"),
			Refuses: func(ctx context.Context, uid, namespace, name string) string {
				return refuses(ctx, admission.Pod{UID: uid, Namespace: namespace, Name: name})
			},
		}
	}
}

// noProxyStatus is the status of these parts. r may be nil.
func (r *reclaiming) noProxyStatus() *view.NoProxy {
	if r == nil || r.gate == nil {
		return &view.NoProxy{}
	}
	return &view.NoProxy{NRI: new(r.gate.Connected())}
}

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
