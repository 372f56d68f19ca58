package runner

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/engine/sim"
	"github.com/cleave-cri/cleave/internal/view/outcome"
	"github.com/cleave-cri/cleave/lab/scenario"
)

// facts are the outcome of a scenario on a real node.
type facts struct {
	// result is the outcome in the simulator's terms.
	result *sim.Result
	// The fields below have no counterpart in the simulator.
	layout       string
	deadRemoved  int
	unattributed map[string]int64
	openDeleted  map[string]int64
	logs         map[string]int64
	running      map[string]bool
	said         map[string]bool
}

// check lists the facts that are not as expected. For a cleave that only observes, the only
// expectation is that nothing is evicted or deleted.
func (f *facts) check(s *scenario.Scenario, observes bool) []string {
	var out []string
	fault := func(format string, args ...any) { out = append(out, fmt.Sprintf(format, args...)) }
	if observes {
		none := []string{}
		out = outcome.Check(scenario.Expect{Evicted: &none, ImagesRemoved: &none}, f.result)
		if f.deadRemoved > 0 {
			fault("cleave deleted %d dead containers, although it only observes", f.deadRemoved)
		}
	} else {
		out = outcome.Check(s.Expect[string(f.result.Profile)], f.result)
	}
	l := s.Lab
	if l == nil {
		return out
	}
	if l.Layout != "" && f.layout != l.Layout {
		fault("the layout is %q, expected %s", f.layout, l.Layout)
	}
	if l.DeadRemovedAtLeast != nil && !observes && f.deadRemoved < *l.DeadRemovedAtLeast {
		fault("cleave deleted %d dead containers, expected at least %d", f.deadRemoved, *l.DeadRemovedAtLeast)
	}
	for _, name := range slices.Sorted(maps.Keys(l.UnattributedAtLeast)) {
		if have := f.unattributed[name]; have < l.UnattributedAtLeast[name] {
			fault("%s: cleave reported at most %d unattributed bytes, expected at least %d", name, have, l.UnattributedAtLeast[name])
		}
	}
	for _, name := range slices.Sorted(maps.Keys(l.OpenDeletedAtLeast)) {
		if have := f.openDeleted[name]; have < l.OpenDeletedAtLeast[name] {
			fault("%s: cleave reported at most %d bytes in deleted open files, expected at least %d", name, have, l.OpenDeletedAtLeast[name])
		}
	}
	for _, name := range slices.Sorted(maps.Keys(l.LogsAtMost)) {
		if have := f.logs[name]; have > l.LogsAtMost[name] {
			fault("the logs of %s take %d bytes at the end, expected at most %d", name, have, l.LogsAtMost[name])
		}
	}
	for _, name := range l.Running {
		if !f.running[name] {
			fault("%s is not running at the end", name)
		}
	}
	for _, text := range l.Says {
		if !f.said[text] {
			fault("`cleave status` never showed %q", text)
		}
	}
	return out
}

// eventsOf converts records to the simulator's events, as far as scenarios expect any of them:
// thresholds that became due, and what held evictions back. nameOf returns a pod's name by its UID.
// began is when the scenario began.
func eventsOf(records []record.Record, began time.Time, nameOf func(uid string) string) (events []sim.Event, evicted []string, dead int) {
	said, held := "", ""
	for _, r := range records {
		d, at := r.Decision, r.Input.Now.Sub(began)
		event := func(e sim.Event) {
			e.At, e.By = at, "cleave"
			events = append(events, e)
		}
		if r.Departure != nil && r.Departure.Cause == engine.CameBack {
			event(sim.Event{What: sim.PodRejected, Subject: nameOf(r.Departure.UID), Rule: "BreakStorms"})
		}
		now := ""
		if d.Outcome == engine.Pressure {
			now = d.Threshold.String()
		}
		if now != said && now != "" {
			event(sim.Event{What: sim.ThresholdDue, Subject: string(d.Threshold.Signal), Rule: d.Rule})
		}
		if d.Outcome == engine.Pressure || d.Outcome == engine.Calm {
			said = now
		}
		for _, step := range r.Steps {
			for _, item := range step.Items {
				if item.ActualBytes == nil {
					continue
				}
				switch step.Kind {
				case engine.DeadContainers:
					dead++
					event(sim.Event{What: sim.DeadRemoved, Subject: item.ID, Bytes: *item.ActualBytes, Rule: item.Rule})
				case engine.UnusedImages:
					event(sim.Event{What: sim.ImageRemoved, Subject: item.ID, Bytes: *item.ActualBytes, Rule: item.Rule})
				case engine.OldLogs:
					event(sim.Event{What: sim.LogRemoved, Subject: item.ID, Bytes: *item.ActualBytes, Rule: item.Rule})
				}
			}
		}
		rule := ""
		switch {
		case d.NoVictim == "HoldFire":
			rule = d.NoVictim
		case len(d.Barred) > 0 && d.NoVictim != engine.Measuring && d.Victim == nil && len(d.Limits) == 0:
			rule = cmp.Or(d.NoVictim, "BreakStorms")
		}
		if rule != "" && rule != held {
			event(sim.Event{What: sim.HeldBack, Rule: rule})
		}
		if rule != "" || d.Outcome == engine.Calm {
			held = rule
		}
		for _, e := range r.Evicted {
			name := nameOf(e.UID)
			evicted = append(evicted, name)
			cause := d.Threshold.String()
			if d.Outcome == engine.OverLimit {
				cause = "its own limit"
			}
			event(sim.Event{What: sim.PodEvicted, Subject: name, Detail: cause, Rule: d.Rule})
		}
	}
	return events, evicted, dead
}
