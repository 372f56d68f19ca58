// Package plan lists what the controller would delete on each filesystem, for `cleave plan`. It deletes nothing.
package plan

import (
	"errors"
	"slices"
	"strings"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/internal/evict"
	"github.com/cleave-cri/cleave/internal/node"
)

// Lister lists the items of a target, and the patterns of files that it has to leave out.
type Lister func(control.Target) (record.Step, []Skipped, error)

// Of plans for each role by the controller's last pass. Without one, as where no controller runs, s needs only
// its settings and the thresholds that are met.
func Of(s evict.Status, layout engine.Detected, list Lister) Plan {
	out := Plan{}
	for _, signal := range []engine.Signal{engine.NodeFSAvailable, engine.ImageFSAvailable, engine.ContainerFSAvailable} {
		p := Planned{Signal: signal}
		target := control.Target{Signal: signal, NeedBytes: garbage.Everything, Urgency: control.Pressure}
		for _, short := range slices.Backward(shortages(s)) {
			if layout.WithThirdDisk().Together(short, signal) {
				target.Signal = short // for inodes, other files go than for bytes
			}
			if node.RoleOf(short) == node.RoleOf(signal) {
				p.Short = short
			}
		}
		var failed error
		for _, target.Kind = range s.Settings.Kinds(deletes(s.Pass, target.Signal, layout)) {
			step, skipped, err := list(target)
			if err != nil && (failed == nil || !strings.Contains(failed.Error(), err.Error())) {
				failed = errors.Join(failed, err)
			} else if err == nil && step.Kind != "" {
				p.Steps, p.Skipped = withStep(p.Steps, step), append(p.Skipped, skipped...)
			}
		}
		if failed != nil {
			p.Problem = failed.Error()
		}
		if len(p.Steps) > 0 || failed != nil {
			out = append(out, p)
		}
	}
	return out
}

// shortages are the signals that are below a threshold or below cleave's own line.
func shortages(s evict.Status) (out []engine.Signal) {
	for _, m := range s.Engine.Met {
		out = append(out, m.Threshold.Signal)
	}
	if s.Pass != nil {
		for _, a := range s.Pass.Decision.Disks {
			if a.Short() {
				out = append(out, a.Threshold.Signal)
			}
		}
	}
	return out
}

func deletes(pass *record.Record, signal engine.Signal, layout engine.Detected) []engine.Reclaim {
	if pass != nil {
		if a := pass.Config.Assessed(pass.Next, pass.Decision, signal); a != nil {
			return a.Reclaim
		}
	}
	return engine.Cleave().Deletes(signal, layout)
}

// withStep appends a step. A second one of a kind has the items of the first too, since nothing was deleted in between,
// and knows better which candidates stay.
func withStep(steps []record.Step, next record.Step) []record.Step {
	at := slices.IndexFunc(steps, func(s record.Step) bool { return s.Kind == next.Kind })
	if at < 0 {
		return append(steps, next)
	}
	next.Items = slices.DeleteFunc(next.Items, func(a record.Item) bool {
		return slices.ContainsFunc(steps[at].Items, func(b record.Item) bool { return a.ID == b.ID })
	})
	switch {
	case len(next.Items) == 0:
		return steps
	case len(steps[at].Items) == 0:
		steps = slices.Delete(steps, at, at+1)
	default:
		steps[at].Images = nil
	}
	return append(steps, next)
}
