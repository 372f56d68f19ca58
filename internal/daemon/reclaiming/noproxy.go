package reclaiming

import (
	"context"

	"github.com/cleave-cri/cleave/internal/garbage/prune"
	"github.com/cleave-cri/cleave/internal/garbage/reclaimer"
	"github.com/cleave-cri/cleave/internal/lib/nri"
	"github.com/cleave-cri/cleave/proxy/admission"
	"github.com/cleave-cri/cleave/snapshot"
)

// WithoutProxy gives reclaim what stands in for the kubelet's calls: the pods' specs, containerd's events and NRI.
func (r *Service) WithoutProxy(events *snapshot.Reader) {
	r.inPod = true
	reclaimer.WithoutProxy(r.reclaimer, &prune.Demand{Node: r.opt.Node}, events.ImageRemovals)
	if refuses := r.admission.ByContainers(); refuses != nil {
		r.gate = &nri.Gate{
			Socket: r.opt.Config.CRIO.NRIEndpoint.Path(), Log: r.loop.Log.Named("nri"),
			Refuses: func(ctx context.Context, uid, namespace, name string) string {
				return refuses(ctx, admission.Pod{UID: uid, Namespace: namespace, Name: name})
			},
		}
	}
}

// NRI says whether pods can be held back; nil if none would be. r may be nil.
func (r *Service) NRI() *bool {
	if r == nil || r.gate == nil {
		return nil
	}
	return new(r.gate.Connected())
}

// AlsoWhileBypassed lets images be deleted while the kubelet calls the runtime itself, by what stands in for its calls then. That
// is for a disk of images that the kubelet does not watch, which would fill up otherwise.
func (r *Service) AlsoWhileBypassed(events *snapshot.Reader) {
	n := r.opt.Node
	bypassed := func() bool { k := n.Settings(); return k != nil && !n.Proxied(*k) }
	reclaimer.WhileBypassed(r.reclaimer, &prune.Demand{Node: n}, events.ImageRemovals, bypassed)
}
