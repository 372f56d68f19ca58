// Package outcome checks and sums up the result of a scenario, whether the simulator played it or a
// real node of the lab.
package outcome

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/engine/sim"
	"github.com/cleave-cri/cleave/lab/scenario"
)

// Check returns how a result differs from a scenario's expectations.
func Check(e scenario.Expect, r *sim.Result) []string {
	var out []string
	fault := func(format string, args ...any) { out = append(out, fmt.Sprintf(format, args...)) }
	if e.Evicted != nil && !slices.Equal(set(*e.Evicted), set(r.Evicted)) {
		fault("evicted are %s, expected %s", listed(set(r.Evicted)), listed(set(*e.Evicted)))
	}
	for _, name := range e.NotEvicted {
		if slices.Contains(r.Evicted, name) {
			fault("%s is evicted", name)
		}
	}
	if e.EvictionsAtLeast != nil && len(r.Evicted) < *e.EvictionsAtLeast {
		fault("%d evictions, expected at least %d", len(r.Evicted), *e.EvictionsAtLeast)
	}
	if e.EvictionsAtMost != nil && len(r.Evicted) > *e.EvictionsAtMost {
		fault("%d evictions, expected at most %d", len(r.Evicted), *e.EvictionsAtMost)
	}
	pressure := 0
	for _, event := range r.Events {
		if event.What == sim.ThresholdDue {
			pressure++
		}
	}
	if e.PressureAtLeast != nil && pressure < *e.PressureAtLeast {
		fault("a threshold became due %d times, expected at least %d", pressure, *e.PressureAtLeast)
	}
	if e.PressureAtMost != nil && pressure > *e.PressureAtMost {
		fault("a threshold became due %d times, expected at most %d", pressure, *e.PressureAtMost)
	}
	if e.ImagesRemoved != nil && !slices.Equal(set(*e.ImagesRemoved), set(r.ImagesRemoved)) {
		fault("images removed are %s, expected %s", listed(set(r.ImagesRemoved)), listed(set(*e.ImagesRemoved)))
	}
	for _, name := range e.ImagesKept {
		if slices.Contains(r.ImagesRemoved, name) {
			fault("image %s is removed", name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(e.NoSpaceAtLeast)) {
		if had := noSpace(r, name); had < e.NoSpaceAtLeast[name] {
			fault("%s had no space for %s, expected at least %s", name, had, e.NoSpaceAtLeast[name])
		}
	}
	for _, name := range slices.Sorted(maps.Keys(e.NoSpaceAtMost)) {
		if had := noSpace(r, name); had > e.NoSpaceAtMost[name] {
			fault("%s had no space for %s, expected at most %s", name, had, e.NoSpaceAtMost[name])
		}
	}
	for _, f := range r.Filesystems {
		if least, ok := e.AvailableAtLeast[f.Name]; ok && f.AvailableBytes < least {
			fault("%d bytes are available on %s at the end, expected at least %d", f.AvailableBytes, f.Name, least)
		}
	}
	for _, rule := range e.HeldBackBy {
		if !slices.ContainsFunc(r.Events, func(e sim.Event) bool {
			return (e.What == sim.HeldBack || e.What == sim.PodHeld || e.What == sim.PodRejected) && e.Rule == rule
		}) {
			fault("nothing was held back by %s", rule)
		}
	}
	return out
}

func noSpace(r *sim.Result, name string) time.Duration {
	if p := r.Pod(name); p != nil {
		return p.NoSpace
	}
	for _, h := range r.Host {
		if h.Name == name {
			return h.NoSpace
		}
	}
	return 0
}

// Against lists where a real node and the simulator disagree on the evicted pods and the deleted
// images.
func Against(lab, simulated *sim.Result) []string {
	var out []string
	for _, c := range []struct {
		what     string
		lab, sim []string
	}{
		{"evicted", lab.Evicted, simulated.Evicted},
		{"images removed", lab.ImagesRemoved, simulated.ImagesRemoved},
	} {
		a, b := set(c.lab), set(c.sim)
		if !slices.Equal(a, b) {
			out = append(out, fmt.Sprintf("%s: %s on the real node, %s in the simulator", c.what, listed(a), listed(b)))
		}
	}
	return out
}

func set(list []string) []string { return slices.Compact(slices.Sorted(slices.Values(list))) }

func listed(list []string) string {
	if len(list) == 0 {
		return "none"
	}
	return strings.Join(list, ", ")
}
