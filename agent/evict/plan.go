package evict

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/agent/control"
	"github.com/cleave-cri/cleave/agent/evict/flight"
	"github.com/cleave-cri/cleave/agent/evict/input"
	"github.com/cleave-cri/cleave/agent/evict/loop"
	"github.com/cleave-cri/cleave/agent/page"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/reclaim"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

const (
	// pathPlan returns what would be reclaimed for each signal, a [Plan].
	pathPlan = "/v1/plan"
	// pathCollect collects garbage now, or says what it would delete: a [CollectRequest], answered
	// with a [Collected].
	pathCollect = "/v1/collect"
)

// shownPods is how many pods a status lists.
const shownPods = 10

// errNoReclaim says that this cleave does not reclaim.
var errNoReclaim = errors.New("reclaim is disabled: set reclaim.enabled in the configuration and restart cleave")

// errNotActing says that another process deletes.
var errNotActing = errors.New("garbage collection is busy in another cleave process during the handover: try again in a minute")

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
}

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

// works returns why this process decides nothing; nil if it does.
func (d *Evictor) works() error {
	if d == nil {
		return errNoReclaim
	}
	if off := d.off.Load(); off != nil {
		return errors.New(*off)
	}
	return nil
}

// Routes are the routes of the control socket that are about reclaim and eviction. They also answer
// where cleave does neither.
func (d *Evictor) Routes() map[string]control.Func {
	return map[string]control.Func{
		"GET " + pathPlan:     control.Without(d.plan),
		"GET " + pathRequests: control.Without(d.requests),
		"POST " + pathCollect: control.With(d.collect),
		"POST " + pathPause:   control.With(d.pauseAsked),
	}
}

// plan says for each signal of bytes what would be reclaimed now.
func (d *Evictor) plan(ctx context.Context) (any, error) {
	if err := d.works(); err != nil {
		return nil, err
	}
	detected := input.Detected(d.node.State().Layout)
	if detected == nil {
		return nil, errors.New("the filesystem layout is unknown")
	}
	out := Plan{}
	for _, signal := range []engine.Signal{engine.NodeFSAvailable, engine.ImageFSAvailable, engine.ContainerFSAvailable} {
		p := Planned{Signal: signal, Paused: d.pause.Why()}
		if state := d.state.Load(); state != nil {
			for _, m := range slices.Backward(state.Met) {
				if roleOf(m.Threshold.Signal) == roleOf(signal) {
					p.Short = m.Threshold.Signal
				}
			}
		}
		var err error
		if p.Steps, err = d.loop.Plan(ctx, signal, detected.WithThirdDisk(), garbage.Everything); err != nil {
			p.Problem = err.Error()
		}
		p.Names = d.namesIn(ctx, p.Steps)
		if len(p.Steps) > 0 || p.Problem != "" {
			out = append(out, p)
		}
	}
	return out, nil
}

// namesIn are the names of the images, containers and sandboxes in a plan, by ID.
func (d *Evictor) namesIn(ctx context.Context, steps []record.Step) map[string]string {
	names := map[string]string{}
	w := d.node.State().Workloads
	for _, s := range w.Sandboxes {
		names[s.ID], names[s.UID] = "sandbox of "+s.Namespace+"/"+s.Name, s.Namespace+"/"+s.Name
		for _, c := range w.Containers {
			if c.SandboxID == s.ID {
				names[c.ID] = "container " + c.Name + " of " + s.Namespace + "/" + s.Name
			}
		}
	}
	picture, err := d.stock.Picture(ctx, pictureMaxAge, nil)
	out := map[string]string{}
	for _, s := range steps {
		for _, i := range s.Items {
			if name := names[i.ID]; name != "" {
				out[i.ID] = name
			}
			if uid, container, _ := strings.Cut(i.ID, "/containers/"); s.Kind == reclaim.OldMessages && names[uid] != "" {
				out[i.ID] = "container " + container + " of " + names[uid]
			}
		}
		if s.Images == nil || err != nil {
			continue // then they keep their IDs
		}
		for id := range s.Images.Known {
			if image, ok := picture.Image(inventory.Key{Namespace: d.cfg.Runtime.Namespace, ID: id}); ok && len(image.Names) > 0 {
				out[id] = image.Names[0]
			}
		}
	}
	return out
}

func (d *Evictor) collect(ctx context.Context, r CollectRequest) (any, error) {
	if err := d.works(); err != nil {
		return nil, err
	}
	if !r.DryRun && !d.acts.Load() {
		return nil, errNotActing
	}
	steps, err := d.loop.Collect(ctx, r.DryRun)
	if errors.Is(err, loop.ErrPaused) && len(steps) == 0 {
		return nil, err
	}
	c := Collected{DryRun: r.DryRun, Steps: steps, Names: d.namesIn(ctx, steps)}
	if err != nil {
		c.Problem = err.Error()
	}
	return c, nil
}

// FetchPlan asks the running cleave what would be reclaimed. It returns [ErrNoCleave] if none
// answers on the socket.
func FetchPlan(ctx context.Context, socket string) (plan Plan, err error) {
	err = control.Ask(ctx, socket, http.MethodGet, pathPlan, &plan)
	if errors.Is(err, context.DeadlineExceeded) {
		return plan, errors.New("cleave asks containerd for the plan, and had no answer in time: `cleave doctor` checks both")
	}
	return plan, control.Asked("ask what would be reclaimed", socket, err)
}

// Collect has the running cleave collect garbage, or report what it would delete. It returns
// [ErrNoCleave] if none answers on the socket.
func Collect(ctx context.Context, socket string, r CollectRequest) (done Collected, err error) {
	err = control.Send(ctx, socket, http.MethodPost, pathCollect, r, &done)
	return done, control.Asked("collect garbage", socket, err)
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
		if err := p.writeSteps(page.NewWriter(&body), now); err != nil {
			return err
		}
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
	if len(plan) > 0 && plan[0].Paused != "" {
		out.Printf("! Nothing is deleted now, cleave is paused: %s\n", plan[0].Paused)
	}
	return out.Err()
}

func (p Planned) writeSteps(out *page.Writer, now time.Time) error {
	for _, s := range p.Steps {
		if err := reclaim.Page(out, named(s, p.Names)); err != nil {
			return err
		}
		for _, reason := range p.stays(s, now) {
			out.Printf("  %s\n", reason)
		}
	}
	if p.Problem != "" {
		out.Printf("! %s\n", p.Problem)
	}
	return out.Err()
}

// named is a step whose items have their names for IDs.
func named(s record.Step, names map[string]string) record.Step {
	s.Items = slices.Clone(s.Items)
	for i, item := range s.Items {
		s.Items[i].ID = cmp.Or(names[item.ID], item.ID)
	}
	return s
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
		if err := reclaim.Page(out, named(s, c.Names)); err != nil {
			return err
		}
	}
	if c.Problem != "" {
		out.Printf("! %s\n", c.Problem)
	}
	return out.Err()
}

// Status is the state of reclaim and eviction.
type Status struct {
	loop.Status
	// LeftOut are the pods that are not ranked, and so never evicted, each with the reason; at most
	// shownPods of them, and LeftOutCount all.
	LeftOut      []string `json:"leftOut,omitempty"`
	LeftOutCount int      `json:"leftOutCount,omitempty"`
	// Sources are the sources of pods, each with its last answer; none while no API server is
	// known.
	Sources []kube.SourceState `json:"sources,omitempty"`
	// Next are, for each filesystem, the pods that would be evicted first if it were short.
	Next []NextPods `json:"next,omitempty"`
	// ReportsOnly says that cleave evicts no pod, whatever is short.
	ReportsOnly bool `json:"reportsOnly,omitempty"`
	// KubeletPID is the kubelet whose settings are used, 0 while none is known.
	KubeletPID int `json:"kubeletPID,omitempty"`
	// Records counts what was written to the flight recorder, nil while another process records.
	Records *flight.Counters `json:"records,omitempty"`
	// Kube is what was reported to the cluster, nil if nothing is to be.
	Kube *ReportStatus `json:"kube,omitempty"`
}

func (d *Evictor) Status() *Status {
	s := &Status{Status: d.loop.Status(), Next: next(d.loop.IfShort()), ReportsOnly: d.reportsOnly()}
	if off := d.off.Load(); off != nil {
		s.Problem = *off
	}
	if !d.wanted() {
		s.Paused = "" // only the start waits
	}
	if k := d.kubelet.Load(); k != nil {
		s.KubeletPID = k.PID
	}
	if c := d.cluster.Load(); c != nil {
		s.Kube, s.Sources = c.reporter.Status(), c.view().Sources
	}
	if left := d.left.Load(); left != nil {
		s.LeftOut, s.LeftOutCount = (*left)[:min(len(*left), shownPods)], len(*left)
	}
	if recorder := d.recorder.Load(); recorder != nil {
		c := recorder.Counters()
		s.Records = &c
	}
	return s
}

func (s *Status) Write(out *page.Writer, now time.Time) {
	switch {
	case s.Problem != "":
		out.Printf("! Reclaim: nothing is decided: %s\n", s.Problem)
	case s.LookedAt == nil:
		out.Printf("Reclaim: starting.\n")
	default:
		what := explain.Outcome(s.Outcome)
		if signal, _, ok := strings.Cut(s.Threshold, " "); ok { // its value is raised for an early eviction
			what += ", " + signal
		}
		out.Printf("Reclaim: %s (%s ago); since the start %s deleted, %s freed, %s evicted.\n", what, now.Sub(*s.LookedAt).Round(time.Second),
			page.Count(s.Counts.Deleted, "item"), page.Bytes(uint64(max(s.Counts.GainedBytes, 0))), page.Count(s.Counts.Evicted, "pod")) //nolint:gosec // not below zero
		out.Printf("  thresholds: %s\n", explain.Rounded(strings.Join(s.Thresholds, ", ")))
		for _, n := range s.Next {
			n.writeText(out)
		}
		if s.ReportsOnly {
			out.Printf("  %s\n", reportsOnly)
		}
	}
	if s.Paused != "" {
		out.Printf("! Reclaim: nothing is deleted, no pod is evicted: paused %s\n", s.Paused)
	}
	if s.Held != "" {
		out.Printf("! Reclaim: no pod is evicted yet, although space is short: %s\n", s.Held)
	}
	for _, of := range s.Sources {
		known := "unknown"
		if of.AsOf != nil {
			known = fmt.Sprintf("%d, %s ago", of.Pods, now.Sub(*of.AsOf).Round(time.Second))
		}
		if of.Problem != "" {
			known += " (" + of.Problem + ")"
		}
		out.Printf("  known pods (%s): %s\n", of.Name, known)
	}
	if s.LeftOutCount > 0 {
		out.Printf("! Reclaim: cleave neither ranks nor evicts %s:\n", page.Count(s.LeftOutCount, "pod"))
		for _, left := range s.LeftOut {
			out.Printf("    %s\n", left)
		}
		if more := s.LeftOutCount - len(s.LeftOut); more > 0 {
			out.Printf("    and %d more\n", more)
		}
	}
	for _, n := range s.Notes {
		out.Printf("  %s ago %s %s: %s\n", now.Sub(n.At).Round(time.Second), n.Kind, n.ID, n.Text)
	}
	for _, o := range s.Overlaps {
		out.Printf("! Reclaim: eviction is off for a threshold at or below the kubelet's: %s\n", o)
	}
	s.Kube.writeText(out)
}
