package decisions

import (
	"fmt"
	"maps"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/kube/report"
)

const (
	// A pod that still writes is warned warnAhead before the line, or once warnReach times its growth would take the
	// remaining room: that gives a slow writer hours.
	warnAhead, warnReach = 10 * time.Minute, 4
	// repeatAfter is the pause between two events about the same thing.
	repeatAfter = 10 * time.Minute
)

// Events turns the reports of passes into events for the cluster. It is not safe for concurrent use.
type Events struct {
	// Describe says how much is available on a disk, and who its largest user is; the latter may be empty.
	// acts is false for a mere warning.
	Describe func(signal engine.Signal, available int64, acts bool) (text, largest string)
	// Settings are the controller's.
	Settings control.Settings

	sent map[topic]time.Time
}

// topic is what an event is about.
type topic struct {
	reason report.Reason
	about  string
}

// Passed returns the events that are due after a pass: what is short, why no pod is evicted for it, and which pods
// fill a disk that their eviction may not save.
func (e *Events) Passed(pass control.Report) (out []report.Event) {
	r, now := pass.Record, pass.Record.Input.Now
	if e.sent == nil {
		e.sent = map[topic]time.Time{}
	}
	maps.DeleteFunc(e.sent, func(t topic, at time.Time) bool {
		return now.Sub(at).Abs() >= repeatAfter || pass.News && t.reason != report.PodWriter
	})
	for i, d := range Of(r, e.Settings) {
		add := func(reason report.Reason, on *report.Object, about, note string) {
			t := topic{reason, string(d.Signal) + about}
			if _, sent := e.sent[t]; sent {
				return
			}
			disk, largest := e.Describe(d.Signal, d.Available, on == nil)
			if on == nil && largest != "" { // a pod's event says nothing of other owners
				disk += " Largest: " + largest + "."
			}
			e.sent[t], out = now, append(out, report.Event{Reason: reason, Warning: true, On: on, About: t.about, Note: note + disk})
		}
		if d.Short || d.Victim != nil && d.Victim.Due {
			add(report.ThresholdMet, nil, "", "")
			if about, why := e.noEviction(d, r.Decision.Disks[i]); why != "" && (r.Verdict == nil || !r.Verdict.Resolved) {
				add(report.HeldFire, nil, about, "No pod is evicted: "+why+". ")
			}
		}
		for _, c := range d.Causes {
			if note := e.warning(d, c, r.Config); note != "" {
				add(report.PodWriter, report.Pod(c.Pod.Namespace, c.Pod.Name, c.Pod.UID), " "+c.Pod.UID+" "+string(c.Protection), note)
			}
		}
	}
	return out
}

func (e *Events) evicts() bool { return e.Settings.Evict && !e.Settings.DryRun }

// noEviction says why no pod is evicted for a short disk. It is empty for reasons that pass within seconds. It names
// no pod, since other tenants may read the node's events; a protected one gets its own.
func (e *Events) noEviction(d assessment.Decision, a engine.Assessment) (about, why string) {
	if d.Victim != nil && !e.evicts() {
		return "", "cleave only reports; it would evict a pod, which `cleave status` names"
	}
	if d.Transient {
		return "", ""
	}
	about = " " + d.Rule
	for _, c := range d.Causes {
		if c.Protection != "" {
			about += " " + c.Pod.UID // another pod is reported at once
		}
	}
	return about, explain.NoVictim(engine.Decision{Threshold: a.Threshold, Victim: a.Victim, NoVictim: a.NoVictim, Barred: a.Barred})
}

// warning is the note for a pod that fills a disk, if it is protected or its data stays; else it is empty. An idle pod
// within its request has only what it was promised.
func (e *Events) warning(d assessment.Decision, c assessment.Cause, by engine.Config) string {
	filling := c.PerSecond > 0 && d.LeftSeconds != nil && (*d.LeftSeconds <= warnAhead.Seconds() || d.Available-d.Line <= warnReach*c.Grown)
	entitled := c.PerSecond <= 0 && c.Protection == engine.WithinRequest && !c.DataStays
	if c.Leaving || entitled || c.Protection == "" && !c.DataStays || !d.Short && !filling {
		return ""
	}
	note := c.Text + ". The disk is short"
	if !d.Short {
		note = fmt.Sprintf("%s. At this rate the disk reaches its eviction threshold in %s", c.Text, termtext.Roughly(*d.LeftSeconds))
	}
	if c.Protection == "" && e.evicts() && by.KubeletLag == 0 {
		note += "; cleave evicts this pod just before that, unless a disruption budget forbids it"
	}
	if c.PerSecond <= 0 {
		return note + ". Delete data or enlarge the disk. "
	}
	return note + ". Stop its writes, delete data or enlarge the disk. "
}
