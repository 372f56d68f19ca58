package inspect

import (
	"context"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/internal/daemon/reclaiming"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/view"
)

// reclaimStatus is a service's status for people; nil if s is.
func (in *Inspector) reclaimStatus(s *reclaiming.Status) *view.ReclaimStatus {
	if s == nil {
		return nil
	}
	out := view.ReclaimOf(s.Loop)
	out.Paused, out.ReportsOnly, out.Kube, out.Records = s.Paused, !s.Evicts, s.Kube, s.Records
	out.RefusedPulls, out.KubeletWaits, out.HeldBack = s.RefusedPulls, s.KubeletWaits, s.HeldBack
	if s.Unavailable != nil {
		out.Problem = s.Unavailable.Error()
	}
	if k := in.node.Settings(); k != nil {
		out.KubeletPID = k.PID
	}
	if in.node.Client() != nil {
		out.Sources = in.node.Pods().Sources
	}
	return out
}

// explainReclaim says which pod cleave would evict first, and why.
func explainReclaim(s *reclaiming.Status, request view.ExplainRequest) (view.Explained, error) {
	if s.Unavailable != nil {
		return view.Explained{}, s.Unavailable
	}
	e, err := view.ExplainRanking(s.Loop, request)
	e.ReportsOnly = !s.Evicts
	for _, h := range s.HeldBack {
		if request.Pod == h.Pod.Name || request.Pod == h.Pod.String() {
			e.HeldBack, err = append(e.HeldBack, h), nil // it may be too new to be ranked
		}
	}
	return e, err
}

// forEvents is the present status without the controller's decisions, since its loop may be the caller.
func (in *Inspector) forEvents() view.Status {
	return view.StatusOf(in.node.State(), view.Beside{ImagesUnwatched: in.imagesUnwatched()}, time.Now())
}

// Shortage implements [reclaiming.Describer].
func (in *Inspector) Shortage(signal engine.Signal, available int64, acts bool) (text, largest string) {
	return in.forEvents().Shortage(signal, available, acts)
}

// Evicting implements [reclaiming.Describer].
func (in *Inspector) Evicting(ctx context.Context, e engine.Eviction) (reason string) {
	s, signal, usage := in.forEvents(), engine.Signal(e.Cause), ""
	if f, err := in.node.Filesystem(signal); err == nil {
		if i := slices.IndexFunc(s.Holders, func(h node.Holder) bool { return h.UID == e.UID && h.Device == f.Device.String() }); i >= 0 {
			holder := s.Holders[i]
			if !e.LeavesData() {
				holder = view.Evictable(holder)
			}
			usage = in.LastUsage.Evicting(ctx, holder, signal.Resource() == engine.Inodes)
		}
	}
	return s.EvictionNote(e, usage, in.requestBytes(e))
}

// requestBytes is the ephemeral storage that an eviction's pod requests; nil if that is unknown.
func (in *Inspector) requestBytes(e engine.Eviction) *int64 {
	known, ok := in.node.Pods().Pod(e.UID, e.Namespace, e.Name)
	if !ok || len(known.Pod.Faults) > 0 {
		return nil
	}
	pod := node.Pod(known.Pod, false)
	request := pod.Request(engine.EphemeralStorage)
	return new(request.Value())
}

// EvictionEnded implements [reclaiming.Describer].
func (in *Inspector) EvictionEnded(e engine.Eviction, evicted bool) {
	if !evicted {
		in.LastUsage.Forget(e.UID) // it goes on writing
	} else if usage := in.LastUsage.Text(e.UID); usage != "" {
		in.Note(view.HeldEvent(time.Now(), e.Namespace+"/"+e.Name, e.UID, usage))
	}
}
