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
