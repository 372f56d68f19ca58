package view

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/evict"
	"github.com/cleave-cri/cleave/internal/evict/decisions"
	"github.com/cleave-cri/cleave/internal/evict/flight"
	"github.com/cleave-cri/cleave/internal/evict/kubeletwait"
	"github.com/cleave-cri/cleave/internal/evict/pullroom"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/kube/report"
)

// soon is how far ahead a predicted shortage says more than that nothing is due.
const soon = 10 * time.Minute

// ReclaimStatus is the state of reclaim and eviction.
type ReclaimStatus struct {
	// LookedAt is when the last pass took place, nil before the first.
	LookedAt *time.Time `json:"lookedAt,omitempty"`
	// Outcome, Rule and Threshold are the result of that pass.
	Outcome   engine.Outcome `json:"outcome,omitempty"`
	Rule      string         `json:"rule,omitempty"`
	Threshold string         `json:"threshold,omitempty"`
	// Signal is that of Threshold.
	Signal engine.Signal `json:"signal,omitempty"`
	// Thresholds are cleave's present thresholds.
	Thresholds Thresholds `json:"thresholds,omitempty"`
	// Overlaps is always empty, since cleave has no thresholds for evictions but the kubelet's.
	Overlaps []string `json:"overlaps,omitempty"`
	// Missing are signals for which there is no threshold at the moment.
	Missing []engine.Signal `json:"missing,omitempty"`
	// Leaving are the pods that are being evicted.
	Leaving []string `json:"leaving,omitempty"`
	// Held says why no pod is evicted although space is short: a reclaim that failed, or a fact
	// that is not known yet; empty otherwise.
	Held string `json:"held,omitempty"`
	// Paused says why nothing is deleted and no pod evicted at the moment, whatever is decided;
	// empty if nothing is paused.
	Paused string `json:"paused,omitempty"`
	// Problem says why nothing could be decided; empty if something was.
	Problem string `json:"problem,omitempty"`
	// Notes are the last deletions that did not free the expected space, with what holds it as far
	// as that is known; newest last.
	Notes []evict.Note `json:"notes,omitempty"`
	// RefusedPulls are the pulls that were refused or cancelled in the last minutes, unless their image
	// was let through since; newest last.
	RefusedPulls []pullroom.Refusal `json:"refusedPulls,omitempty"`
	// Coming are the hard thresholds that will be met within a day at the present speed, soonest
	// first.
	Coming []engine.Coming `json:"coming,omitempty"`
	// Counts are those since the start.
	Counts evict.Counts `json:"counts"`
	// KubeletWaits count how often the kubelet has waited for cleave since the start.
	KubeletWaits kubeletwait.Counts `json:"kubeletWaits,omitzero"`
	// LeftOut are the pods that are not ranked, and so never evicted, each with the reason; at most
	// shownPods of them, and LeftOutCount all.
	LeftOut      []string `json:"leftOut,omitempty"`
	LeftOutCount int      `json:"leftOutCount,omitempty"`
	// Sources are the sources of pods, each with its last answer; none while no API server is
	// known.
	Sources []kube.SourceState `json:"sources,omitempty"`
	// Disks are the last pass's decisions about the bytes and the inodes of each filesystem; none while there is a Problem.
	Disks []assessment.Decision `json:"disks,omitempty"`
	// HeldBack are the pods that cleave keeps from starting.
	HeldBack []assessment.Hold `json:"heldBack,omitempty"`
	// Next are, for each filesystem, the pods that would be evicted first if it were short.
	Next []NextPods `json:"next,omitempty"`
	// ReportsOnly says that cleave evicts no pod, whatever is short.
	ReportsOnly bool `json:"reportsOnly,omitempty"`
	// KubeletPID is the kubelet whose settings are used, 0 while none is known.
	KubeletPID int `json:"kubeletPID,omitempty"`
	// Records counts what was written to the flight recorder, nil while another process records.
	Records *flight.Counters `json:"records,omitempty"`
	// Kube is what was reported to the cluster, nil if nothing is to be.
	Kube *evict.ReportStatus `json:"kube,omitempty"`
}

// ReclaimOf is the part of a [ReclaimStatus] that the loop knows.
func ReclaimOf(s evict.Status) *ReclaimStatus {
	out := &ReclaimStatus{
		Missing: s.Missing, Leaving: s.Leaving, Held: s.Held, Problem: s.Problem, Notes: s.Notes, Counts: s.Counts,
		LeftOutCount: len(s.LeftOut), Next: nextPods(ifShort(s)),
	}
	for _, u := range s.LeftOut[:min(len(s.LeftOut), shownPods)] {
		out.LeftOut = append(out.LeftOut, u.String())
	}
	r := s.Pass
	if r == nil {
		return out
	}
	out.LookedAt, out.Outcome, out.Rule, out.Thresholds = &r.Input.Now, r.Decision.Outcome, r.Decision.Rule, ThresholdsOf(r.Config.Thresholds...)
	if out.Outcome == engine.Pressure || out.Outcome == engine.Foreseen {
		out.Threshold, out.Signal = r.Decision.Threshold.String(), r.Decision.Threshold.Signal
	}
	out.Disks = decisions.Last(s)
	if r.Input.Summary != nil {
		out.Coming = r.Config.Coming(s.Engine.Trend, s.Engine, r.Input.Summary.Observe(), r.Input.Now, assessment.Horizon)
	}
	return out
}

// ifShort says for each filesystem which pod would be evicted first if it were short and nothing could
// be reclaimed, by the figures of the last pass: records of hypothetical decisions. There are none
// before a pass, and while nothing can be decided.
func ifShort(s evict.Status) (out []record.Record) {
	if s.Pass == nil || s.Problem != "" {
		return nil
	}
	for _, d := range s.Pass.Config.IfShort(s.Pass.Next, s.Pass.Input) {
		out = append(out, record.Record{Engine: s.Pass.Engine, Decider: s.Pass.Decider, Config: s.Pass.Config, Input: s.Pass.Input, State: s.Engine, Next: s.Pass.Next, Decision: d})
	}
	return out
}

// ExplainRanking gives the reasons of cleave's ranking.
func ExplainRanking(s evict.Status, r ExplainRequest) (Explained, error) {
	if s.Problem != "" {
		return Explained{}, fmt.Errorf("nothing is decided: %s", s.Problem)
	}
	return explained(ifShort(s), s.LeftOut, r.Pod)
}

// shownPods is how many pods a status lists.
const shownPods = 10

// Write prints it for people.
func (s *ReclaimStatus) Write(out *termtext.Writer, now time.Time) {
	switch {
	case s.Problem != "":
	case s.LookedAt == nil:
		out.Printf("Reclaim: starting.\n")
	default:
		what := explain.Outcome(s.Outcome)
		if s.Signal != "" { // the threshold's value is raised for an early eviction
			what += ", " + string(s.Signal)
		}
		if s.Outcome == engine.Calm && len(s.Coming) > 0 && s.Coming[0].In < soon {
			what = fmt.Sprintf("%s will be short in %s at the present speed", s.Coming[0].Threshold.Signal, s.Coming[0].In.Round(time.Second))
		}
		out.Printf("Reclaim: %s (%s ago); since the start %s deleted, %s freed, %s evicted.\n", what, now.Sub(*s.LookedAt).Round(time.Second),
			termtext.Count(s.Counts.Deleted, "item"), termtext.Bytes(clamp.Uint64(s.Counts.GainedBytes)), termtext.Count(s.Counts.Evicted, "pod"))
		out.Printf("  thresholds: %s\n", explain.Rounded(s.Thresholds.String()))
		for _, n := range s.Next {
			n.writeText(out)
		}
		if s.ReportsOnly {
			out.Printf("  %s\n", reportsOnly)
		}
	}
	if waits := s.KubeletWaits.String(); waits != "" {
		out.Printf("  waits of the kubelet: %s\n", waits)
	}
	listed := slices.ContainsFunc(s.Sources, func(of kube.SourceState) bool {
		return of.Name == kube.SourceAPIServer && of.AsOf != nil && of.Problem == ""
	})
	for _, of := range s.Sources {
		if listed && of.Name == kube.SourceKubelet && of.AsOf == nil { // it only stands in for the API server
			continue
		}
		known := "unknown"
		if of.AsOf != nil {
			known = fmt.Sprintf("%d, %s ago", of.Pods, now.Sub(*of.AsOf).Round(time.Second))
		}
		if of.Problem != "" {
			known += " (" + of.Problem + ")"
		}
		out.Printf("  known pods (%s): %s\n", of.Name, known)
	}
	for _, left := range s.LeftOut {
		out.Printf("  not ranked: %s\n", left)
	}
	for _, n := range s.Notes {
		out.Printf("  %s ago %s %s: %s\n", now.Sub(n.At).Round(time.Second), n.Kind, n.ID, n.Text)
	}
}

// faults are what an operator has to know beside [Status.Problems].
func (s *ReclaimStatus) faults() (out []string) {
	if s.Paused != "" {
		out = append(out, "cleave deletes and evicts nothing: paused "+s.Paused)
	}
	if s.LeftOutCount > 0 {
		out = append(out, "cleave neither ranks nor evicts "+termtext.Count(s.LeftOutCount, "pod"))
	}
	k := cmp.Or(s.Kube, &evict.ReportStatus{})
	if k.Tainted != nil && *k.Tainted {
		out = append(out, "The node is tainted (kube.taint): a disk is full.")
	}
	for _, p := range append(slices.Clip(k.Problems), cmp.Or(k.Events, &report.EventCounters{}).Problem) {
		if p != "" {
			out = append(out, "Reporting to the cluster failed: "+p)
		}
	}
	return out
}
