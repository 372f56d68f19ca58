package reclaiming

import (
	"slices"

	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/evict"
	"github.com/cleave-cri/cleave/internal/evict/decisions"
	"github.com/cleave-cri/cleave/internal/evict/flight"
	"github.com/cleave-cri/cleave/internal/evict/kubeletwait"
	"github.com/cleave-cri/cleave/internal/evict/pullroom"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/proxy/imagelock"
)

// Status is the state of a service's parts.
type Status struct {
	Loop evict.Status
	// Unavailable says why the loop can't run, and Paused why it does not act.
	Unavailable error
	Paused      string
	Evicts      bool
	// RefusedPulls are the recent ones that may still be needed.
	RefusedPulls []pullroom.Refusal
	KubeletWaits kubeletwait.Counts
	HeldBack     []assessment.Hold
	// Records is nil while another process records, Kube if nothing is reported to the cluster.
	Records *flight.Counters
	Kube    *evict.ReportStatus
}

// Status is nil if r is.
func (r *Service) Status() *Status {
	if r == nil {
		return nil
	}
	pause := r.loop.Pause.State()
	pause.Starting = false // it is over in moments, and no operator has asked for it
	s := &Status{
		Loop: r.loop.Status(), Unavailable: r.unavailable(), Paused: pause.Reason(), Evicts: r.evicts(),
		KubeletWaits: r.waits.Counts(), HeldBack: r.admission.Holds(), Kube: r.messenger.reporter.Load().Status(),
	}
	s.RefusedPulls = slices.DeleteFunc(r.pulls.Refusals(), func(p pullroom.Refusal) bool { return abandoned(p, r.opt.Node.State()) })
	if recorder := r.files.Recorder(); recorder != nil {
		s.Records = new(recorder.Counters())
	}
	return s
}

// abandoned says that the pod of a refused pull has ended, or has been given another image. It had a sandbox when it pulled.
func abandoned(p pullroom.Refusal, s *node.State) bool {
	if surveyed := s.MeasuredAt.Add(-s.Cost); p.UID == "" || !s.Listed || !surveyed.After(p.At) {
		return false
	}
	return !slices.ContainsFunc(s.Workloads.Of(p.UID).Sandboxes, func(sandbox node.Sandbox) bool {
		known, ok := s.KubePods.Pod(sandbox.UID, sandbox.Namespace, sandbox.Name)
		return sandbox.Ready && (!ok || slices.ContainsFunc(known.Pod.Images, imagelock.Matcher([]string{p.Image})))
	})
}

// Decisions are those of the last pass; none while nothing can be decided. r may be nil.
func (r *Service) Decisions() []assessment.Decision {
	if r == nil {
		return nil
	}
	return decisions.Last(r.loop.Status())
}
