package view

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/internal/garbage/plan"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// Collected is a [plan.Collected] that can be printed.
type Collected plan.Collected

// Plan is a [plan.Plan] that can be printed.
type Plan plan.Plan

// WriteText prints a plan for people.
func (all Plan) WriteText(w io.Writer, now time.Time) error {
	out := termtext.NewWriter(w)
	if len(all) == 0 {
		out.Printf("Nothing would be reclaimed for any filesystem.\n")
	}
	// Short ones first. Roles that share a filesystem have one plan, which is written once.
	short := func(p plan.Planned) int { return min(len(p.Short), 1) }
	written := map[string]engine.Signal{}
	for _, p := range slices.SortedStableFunc(slices.Values(all), func(a, b plan.Planned) int { return short(b) - short(a) }) {
		var body strings.Builder
		writePlanned(termtext.NewWriter(&body), p, now)
		title := fmt.Sprintf("If %s were short:", p.Signal)
		if p.Short != "" {
			title = fmt.Sprintf("%s is short:", p.Short)
		}
		if first, ok := written[body.String()]; ok {
			out.Printf("%s the same as for %s\n", title, first)
			continue
		}
		written[body.String()] = cmp.Or(p.Short, p.Signal)
		out.Printf("%s\n%s", title, body.String())
	}
	if len(all) > 0 && all[0].Hypothetical {
		out.Printf("Nothing is deleted: this is what `cleave serve` would delete with reclaim.enabled. `cleave prune` frees space now.\n")
	}
	if len(all) > 0 && all[0].Paused != "" {
		out.Printf("! Nothing is deleted now, cleave is paused: %s\n", all[0].Paused)
	}
	return out.Err()
}

func writePlanned(out *termtext.Writer, p plan.Planned, now time.Time) {
	for _, s := range p.Steps {
		writeStep(out, s, p.Names)
		for _, reason := range stays(p, s, now) {
			out.Printf("  %s\n", reason)
		}
	}
	for _, s := range p.Skipped {
		out.Printf("! %s; %s\n", s.Text(), s.Remedy)
	}
	if p.Problem != "" {
		out.Printf("! %s\n", p.Problem)
	}
}

// shownStays is how many images that stay are named.
const shownStays = 5

// stays says why something of a step's kind stays, and when it can go.
func stays(p plan.Planned, s record.Step, now time.Time) (out []string) {
	switch {
	case s.Images != nil:
		c := s.Images
		used, pinned := 0, 0
		for _, id := range slices.Sorted(maps.Keys(c.Known)) {
			image := c.Known[id]
			can := image.FirstSeen.Add(c.Policy.MinAge)
			switch why := c.Kept[id]; {
			case image.Pinned:
				pinned++
			case why != "":
				out = append(out, fmt.Sprintf("%s stays: %s", p.Name(id), why))
			case c.InUse[id]:
				used++
			case can.After(now):
				out = append(out, fmt.Sprintf("%s can be deleted in %s, when it is %s old (imageMinimumGCAge)", p.Name(id), can.Sub(now).Round(time.Second), c.Policy.MinAge))
			}
		}
		if more := len(out) - shownStays; more > 0 {
			out = append(out[:shownStays], fmt.Sprintf("%d more stay (--output json has all)", more))
		}
		if used+pinned > 0 {
			out = append(out, fmt.Sprintf("kept: %d in use by containers, %d pinned", used, pinned))
		}
	case len(s.Items) > 0:
	case s.Containers != nil:
		ended := len(slices.DeleteFunc(slices.Clone(s.Containers.Containers), func(c garbage.Container) bool { return c.State != garbage.Exited }))
		if ended == 0 {
			return []string{"no container has ended"}
		}
		out = append(out, fmt.Sprintf("kept: %s; the last instance of a container stays until its pod is deleted", termtext.Count(ended, "dead container")))
	case s.Kind == engine.OldLogs:
		out = append(out, "this disk has no rotated logs and no logs of deleted pods")
	case s.Kind == engine.HostFiles:
		out = append(out, "this disk has no file of reclaim.hostFiles that is old enough and not open")
	}
	return out
}

// WriteText prints what was deleted, or would be.
func (c Collected) WriteText(w io.Writer, _ time.Time) error {
	out := termtext.NewWriter(w)
	switch {
	case len(c.Steps) == 0 && c.Problem == "":
		out.Printf("Nothing to delete under the kubelet's garbage collection settings.\n")
	case c.DryRun:
		out.Printf("Nothing was deleted (dry run). Would delete:\n")
	}
	for _, s := range c.Steps {
		writeStep(out, s, c.Names)
	}
	if c.Problem != "" {
		out.Printf("! %s\n", c.Problem)
	}
	if !slices.ContainsFunc(c.Steps, func(s record.Step) bool { return len(s.Items) > 0 }) {
		out.Printf("`cleave prune` does not wait for the kubelet's thresholds, and also lists finished pods and old logs.\n")
	}
	return out.Err()
}

// writeStep prints a step: the items, the rule for each, the expected space and, after Run, the outcome.
func writeStep(out *termtext.Writer, step record.Step, names map[string]string) {
	var expected, actual int64
	unknown := 0
	for _, item := range step.Items {
		size := "unknown"
		if item.ExpectedBytes == nil {
			unknown++
		} else {
			size = signedBytes(*item.ExpectedBytes)
			expected += *item.ExpectedBytes
		}
		out.Printf("  %s  %s  %s", cmp.Or(names[item.ID], termtext.Name(item.ID)), item.Reason(), size)
		if item.ActualBytes != nil {
			actual += item.FreedBytes()
			out.Printf("  freed %s", signedBytes(item.FreedBytes()))
		}
		if item.Error != "" {
			out.Printf("  not deleted: %s", item.Error)
		}
		if item.Note != "" {
			out.Printf("  (%s)", item.Note)
		}
		out.Printf("\n")
	}
	summary := fmt.Sprintf("%s: %d to delete, to free %s", step.Kind, len(step.Items), signedBytes(expected))
	if len(step.Items) == 0 {
		summary = fmt.Sprintf("%s: nothing can be deleted", step.Kind)
	}
	if unknown > 0 {
		summary += fmt.Sprintf(" and the unknown size of %d of them", unknown)
	}
	if actual != 0 {
		summary += ", freed " + signedBytes(actual)
	}
	out.Printf("%s\n", summary)
}

func signedBytes(bytes int64) string {
	if bytes < 0 {
		return "-" + termtext.Bytes(uint64(-bytes))
	}
	return termtext.Bytes(uint64(bytes))
}
