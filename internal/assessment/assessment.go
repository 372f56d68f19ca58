// Package assessment has the controller's assessments of the disks as values with names and words, for status, events
// and metrics. It decides nothing.
package assessment

import (
	"slices"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/explain"
)

// Disk is an [engine.Assessment]. Amounts are bytes or inodes, as Signal counts.
type Disk struct {
	Signal engine.Signal `json:"signal"`
	// Line is what has to be available. OwnLine says that the kubelet has no hard threshold here.
	Line      int64 `json:"line"`
	OwnLine   bool  `json:"ownLine,omitempty"`
	Available int64 `json:"available"`
	Capacity  int64 `json:"capacity"`
	Short     bool  `json:"short,omitempty"`
	// PerSecond is how fast it fills, and LeftSeconds when it reaches the line; nil if it is not filling.
	PerSecond   int64    `json:"perSecond,omitempty"`
	LeftSeconds *float64 `json:"leftSeconds,omitempty"`
	// Causes are the owners that have taken the room, the largest first.
	Causes []Cause `json:"causes,omitempty"`
	// Deletes is what is deleted before a pod is evicted, in order.
	Deletes []engine.Reclaim `json:"deletes,omitempty"`
	// Victim is nil if no pod would be evicted; NoVictim then says why.
	Victim   *Victim `json:"victim,omitempty"`
	NoVictim string  `json:"noVictim,omitempty"`
	// Rule is [engine.Assessment.NoVictim].
	Rule string `json:"rule,omitempty"`
	// Transient says that the reason for no victim passes within seconds.
	Transient bool `json:"-"`
}

// Pod names a pod.
type Pod struct {
	Namespace string `json:"namespace"`
	Name      string `json:"name"`
	UID       string `json:"uid"`
}

func (p Pod) String() string { return p.Namespace + "/" + p.Name }

// Cause is an [engine.Grower].
type Cause struct {
	Kind      engine.GrowerKind `json:"kind"`
	Pod       Pod               `json:"pod,omitzero"`
	Grown     int64             `json:"grown"`
	Since     time.Time         `json:"since"`
	PerSecond int64             `json:"perSecond,omitempty"`
	// DataStays says that the pod has grown in a hostPath or a local volume.
	DataStays  bool         `json:"dataStays,omitempty"`
	Protection engine.Bound `json:"protection,omitempty"`
	// Leaving says that the pod has been evicted, and is still ending.
	Leaving bool `json:"leaving,omitempty"`
	// Text says all of that in words.
	Text string `json:"text"`
}

// Victim is the pod that is evicted once less than Below is available, if deleting is not enough.
type Victim struct {
	Pod   Pod   `json:"pod"`
	Below int64 `json:"below"`
	// Due says that less is available now.
	Due bool `json:"due,omitempty"`
}

// Inodes says that the amounts are inodes.
func (d Disk) Inodes() bool { return d.Signal.Resource() == engine.Inodes }

// Of are the assessments in the record of a pass.
func Of(r record.Record, settings control.Settings) (out []Disk) {
	for _, a := range r.Decision.Disks {
		about := r // the pass's own decision is about one disk at most
		about.Decision = engine.Decision{Threshold: a.Threshold, Victim: a.Victim, NoVictim: a.NoVictim, Barred: a.Barred}
		d := Disk{
			Signal: a.Threshold.Signal, Line: a.Line, OwnLine: a.Own, Available: a.Available, Capacity: a.Capacity, Short: a.Short(),
			PerSecond: a.Rate, Deletes: settings.Kinds(a.Reclaim), NoVictim: explain.WhyNoVictim(about), Rule: a.NoVictim, Transient: transient(r, a),
		}
		if left, filling := a.Left(); filling {
			d.LeftSeconds = new(left.Seconds())
		}
		if v := a.Victim; v != nil {
			d.Victim = &Victim{Pod: Pod{v.Namespace, v.Name, v.UID}, Below: v.Limit.Value(), Due: a.Due()}
		}
		for _, g := range a.Causes {
			c := Cause{Kind: g.Kind, Grown: g.Grown, Since: g.Since, PerSecond: g.Rate, DataStays: g.Lasting, Protection: g.Protection, Text: explain.Cause(about, g)}
			if i := slices.IndexFunc(r.Input.Pods, func(p engine.Pod) bool { return p.UID == g.UID }); i >= 0 {
				c.Pod, c.Leaving = Pod{r.Input.Pods[i].Namespace, r.Input.Pods[i].Name, g.UID}, r.Leaving(g.UID)
			}
			d.Causes = append(d.Causes, c)
		}
		out = append(out, d)
	}
	return out
}

// Hold is a pod that cleave keeps from starting.
type Hold struct {
	Pod   Pod       `json:"pod"`
	Until time.Time `json:"until"`
	// Why gives the reason, the end, and how to lift the hold.
	Why string `json:"why"`
}

func (h Hold) String() string { return h.Pod.String() + " is held back: " + h.Why }

// transient says that a lacks a victim only until writes are measured, or until the files of an evicted pod are gone.
func transient(r record.Record, a engine.Assessment) bool {
	switch a.NoVictim {
	case engine.Measuring, "AwaitFreed", "SYN-43":
		return true
	case "OnlyWhoHelps":
		return slices.ContainsFunc(r.State.Gone, func(g engine.Departure) bool { return r.Leaving(g.UID) })
	default:
		return slices.ContainsFunc(a.Causes, func(g engine.Grower) bool { return g.Kind == engine.PodGrower && r.Leaving(g.UID) })
	}
}
