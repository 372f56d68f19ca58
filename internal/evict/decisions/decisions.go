// Package decisions turns the controller's records into values with names and words: facts for the assessment, and events
// for the cluster.
package decisions

import (
	"slices"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/evict"
	"github.com/cleave-cri/cleave/internal/policy"
)

// Of are the decisions in the record of a pass.
func Of(r record.Record, settings control.Settings) (out []assessment.Decision) {
	for _, a := range r.Decision.Disks {
		about := r // the pass's own decision is about one disk at most
		about.Decision = engine.Decision{Threshold: a.Threshold, Victim: a.Victim, NoVictim: a.NoVictim, Barred: a.Barred}
		d := assessment.Decision{
			Signal: a.Threshold.Signal, Line: a.Line, OwnLine: a.Own, Available: a.Available, Capacity: a.Capacity, Short: a.Short(),
			PerSecond: a.Rate, Deletes: settings.Kinds(a.Reclaim), NoVictim: explain.WhyNoVictim(about), Rule: a.NoVictim, Transient: transient(r, a),
		}
		if left, filling := a.Left(); filling {
			d.LeftSeconds = new(left.Seconds())
		}
		if v := a.Victim; v != nil {
			d.Victim = &assessment.Victim{Pod: assessment.Pod{Namespace: v.Namespace, Name: v.Name, UID: v.UID}, Below: v.Limit.Value(), Due: a.Due(), WithPressure: v.WithPressure}
		}
		for _, g := range a.Causes {
			c := assessment.Cause{Kind: g.Kind, Grown: g.Grown, Since: g.Since, PerSecond: g.Rate, DataStays: g.Lasting, Protection: g.Protection, Text: explain.Cause(about, g)}
			if i := slices.IndexFunc(r.Input.Pods, func(p engine.Pod) bool { return p.UID == g.UID }); i >= 0 {
				c.Pod, c.Leaving = assessment.Pod{Namespace: r.Input.Pods[i].Namespace, Name: r.Input.Pods[i].Name, UID: g.UID}, r.Leaving(g.UID)
			}
			d.Causes = append(d.Causes, c)
		}
		out = append(out, d)
	}
	return out
}

// transient says that a lacks a victim only until writes are measured, or until the files of an evicted pod are gone.
func transient(r record.Record, a engine.Assessment) bool {
	switch policy.Reason(a.NoVictim) {
	case policy.Measuring, policy.Releasing, policy.NoHistory:
		return true
	case policy.NoCause:
		return slices.ContainsFunc(r.State.Gone, func(g engine.Departure) bool { return r.Leaving(g.UID) })
	default:
		return slices.ContainsFunc(a.Causes, func(g engine.Grower) bool { return g.Kind == engine.PodGrower && r.Leaving(g.UID) })
	}
}

// Met says whether the threshold of a hypothetical decision is really met.
func Met(r record.Record) bool {
	o, ok := r.Input.Summary.Observe()[r.Decision.Threshold.Signal]
	return ok && r.Decision.Threshold.Met(o)
}

// Last are those of a loop's last pass; none while nothing can be decided.
func Last(s evict.Status) []assessment.Decision {
	if s.Pass == nil || s.Problem != "" {
		return nil
	}
	return Of(*s.Pass, s.Settings)
}
