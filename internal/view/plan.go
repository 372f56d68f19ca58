package view

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/internal/api"
	"github.com/cleave-cri/cleave/internal/page"
)

// Planned is what would be reclaimed if a signal's threshold were met.
type Planned struct {
	Signal engine.Signal `json:"signal"`
	Steps  []record.Step `json:"steps,omitempty"`
	// Names are the names of images and containers, by their IDs in Steps.
	Names map[string]string `json:"names,omitempty"`
	// Problem says why the plan is incomplete; empty if it is complete.
	Problem string `json:"problem,omitempty"`
	// Short is a signal of that filesystem whose threshold is met, for bytes or inodes; empty if none.
	Short engine.Signal `json:"short,omitempty"`
	// Paused says why nothing is deleted now; empty if there is no pause.
	Paused string `json:"paused,omitempty"`
	// Hypothetical says that no running cleave reclaims: the plan takes every image to be old enough.
	Hypothetical bool `json:"hypothetical,omitempty"`
	// Skipped are the entries of reclaim.hostFiles of which files are left out.
	Skipped []Skipped `json:"skipped,omitempty"`
}

// Skipped says why files of a pattern in reclaim.hostFiles can't be deleted, and what to do about it.
type Skipped struct {
	Pattern string `json:"pattern"`
	Reason  string `json:"reason"`
	Remedy  string `json:"remedy"`
}

// Text is the pattern with the reason, safe to print.
func (s Skipped) Text() string { return page.Name(s.Pattern + " is skipped: " + s.Reason) }

// Name is the name of an item, or its ID.
func (p Planned) Name(id string) string { return cmp.Or(p.Names[id], id) }

// CollectRequest asks for a garbage collection.
type CollectRequest struct {
	// DryRun only reports what would be deleted.
	DryRun bool `json:"dryRun,omitempty"`
}

// Collected is what was deleted, or would be.
type Collected struct {
	// DryRun says that nothing was deleted.
	DryRun bool          `json:"dryRun,omitempty"`
	Steps  []record.Step `json:"steps,omitempty"`
	// Names are the names of images and containers, by their IDs in Steps, as far as they are known.
	Names   map[string]string `json:"names,omitempty"`
	Problem string            `json:"problem,omitempty"`
}

// FetchPlan asks what would be reclaimed.
func FetchPlan(ctx context.Context, peer api.Peer) (plan Plan, err error) {
	err = peer.Ask(ctx, "ask what would be reclaimed", http.MethodGet, api.PlanPath, nil, &plan)
	if errors.Is(err, context.DeadlineExceeded) {
		return plan, errors.New("cleave asks the runtime for the plan, and had no answer in time: `cleave doctor` checks both")
	}
	return plan, err
}

// Collect has the running cleave collect garbage, or report what it would delete. It returns
// [api.ErrNoCleave] if none answers on the socket.
func Collect(ctx context.Context, socket string, r CollectRequest) (done Collected, err error) {
	err = api.Send(ctx, socket, http.MethodPost, api.CollectPath, r, &done)
	if err != nil && ctx.Err() == nil && !errors.Is(err, fs.ErrPermission) {
		return done, fmt.Errorf("%w. `cleave prune` frees space without a running cleave or reclaim", api.Asked("collect garbage", socket, err))
	}
	return done, api.Asked("collect garbage", socket, err)
}

// Plan is what would be reclaimed, for each signal.
type Plan []Planned

// WriteText prints a plan for people.
func (plan Plan) WriteText(w io.Writer, now time.Time) error {
	out := page.NewWriter(w)
	if len(plan) == 0 {
		out.Printf("Nothing would be reclaimed for any filesystem.\n")
	}
	// Short ones first. Roles that share a filesystem have one plan, which is written once.
	short := func(p Planned) int { return min(len(p.Short), 1) }
	written := map[string]engine.Signal{}
	for _, p := range slices.SortedStableFunc(slices.Values(plan), func(a, b Planned) int { return short(b) - short(a) }) {
		var body strings.Builder
		p.writeSteps(page.NewWriter(&body), now)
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
	if len(plan) > 0 && plan[0].Hypothetical {
		out.Printf("Nothing is deleted: this is what `cleave serve` would delete with reclaim.enabled. `cleave prune` frees space now.\n")
	}
	if len(plan) > 0 && plan[0].Paused != "" {
		out.Printf("! Nothing is deleted now, cleave is paused: %s\n", plan[0].Paused)
	}
	return out.Err()
}

func (p Planned) writeSteps(out *page.Writer, now time.Time) {
	for _, s := range p.Steps {
		writeStep(out, s, p.Names)
		for _, reason := range p.stays(s, now) {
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
func (p Planned) stays(s record.Step, now time.Time) (out []string) {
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
		out = append(out, fmt.Sprintf("kept: %s; the last instance of a container stays until its pod is deleted", page.Count(ended, "dead container")))
	case s.Kind == engine.OldLogs:
		out = append(out, "this disk has no rotated logs and no logs of deleted pods")
	case s.Kind == engine.HostFiles:
		out = append(out, "this disk has no file of reclaim.hostFiles that is old enough and not open")
	}
	return out
}

// WriteText prints what was deleted, or would be.
func (c Collected) WriteText(w io.Writer, _ time.Time) error {
	out := page.NewWriter(w)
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
func writeStep(out *page.Writer, step record.Step, names map[string]string) {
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
		out.Printf("  %s  %s  %s", cmp.Or(names[item.ID], page.Name(item.ID)), item.Reason(), size)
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
		return "-" + page.Bytes(uint64(-bytes))
	}
	return page.Bytes(uint64(bytes))
}
