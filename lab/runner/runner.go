// Package runner plays scenarios on a real node (lab/scenarionode) and compares the outcome with
// the scenario's expectations and with the simulator's result for the same file. It is `cleave lab
// run`.
package runner

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"time"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/engine/sim"
	"github.com/cleave-cri/cleave/internal/view/outcome"
	"github.com/cleave-cri/cleave/internal/view/webpage"
	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/scenario"
	"github.com/cleave-cri/cleave/lab/scenarionode"
	"github.com/cleave-cri/cleave/lab/wait"
)

// Options configure how a scenario is played.
type Options struct {
	Node scenarionode.Options
	// Against, unless nil, plays it too, and a difference is a failure.
	Against *Simulator
	// Keep leaves the node running.
	Keep bool
	// HTML, if not empty, is the file to write the page to.
	HTML string
	// Visit, unless nil, runs while the scenario is played, which lasts at least until it returns.
	Visit Visit
}

// A Visit looks at a running node. step prints a line of progress.
type Visit func(ctx context.Context, n *scenarionode.Node, step func(format string, args ...any)) error

// Simulator plays scenarios in virtual time. Package simulate has these functions.
type Simulator struct {
	World func(*scenario.Scenario) *sim.World
	Panel func(*scenario.Scenario, sim.Profile) (webpage.Panel, error)
}

// ErrUnexpected says that a scenario did not have the expected outcome; the report has the
// differences.
var ErrUnexpected = errors.New("the outcome differs from the scenario's expectations")

// closeLimit limits the clean-up.
const closeLimit = 2 * time.Minute

// Run plays a scenario file or a built-in example, and writes progress and a report. Everything is
// cleaned up again, unless it is to be kept.
func Run(ctx context.Context, out io.Writer, file string, o Options) (err error) {
	s, err := scenario.LabExamples.Load(file)
	if err != nil {
		return err
	}
	if err := scenarionode.Ready(s, &o.Node); err != nil {
		return fmt.Errorf("play %s: %w", file, err)
	}
	lab, err := cleanup.StartRun(ctx, cleanup.Options{Log: out})
	if err != nil {
		return err
	}
	p := &progress{out: out, began: time.Now()}
	o.Node.Step = p.step
	p.step("%s: %s", file, s.Title)
	p.step("all files of this run are in %s", lab.Dir())
	run := &run{Scenario: s, progress: p, dir: lab.Dir()}
	if o.HTML != "" {
		run.charts = &charts{}
	}
	report, err := run.play(ctx, lab, o)
	if ctx.Err() != nil {
		err = nil // it only says what was interrupted
	}
	kept := o.Keep && run.node != nil && report != nil && ctx.Err() == nil
	if kept {
		again := run.node.Cleave.Start(ctx) // it was stopped for its records
		if again == nil {
			again = run.awaitDecisions(ctx)
		}
		err = errors.Join(err, again)
		about, keepErr := run.node.Keep(ctx)
		about.Write(out)
		about.Hints(out)
		err = errors.Join(err, keepErr)
	} else {
		err = errors.Join(err, run.close(ctx, lab))
	}
	if ctx.Err() != nil {
		return errors.Join(errors.New("interrupted"), err)
	}
	if report == nil {
		return err
	}
	report.write(out)
	if len(report.unexpected) > 0 || len(report.against) > 0 {
		err = errors.Join(err, fmt.Errorf("%s: %w", file, ErrUnexpected))
	}
	return err
}

// play makes the node, plays the scenario, and collects the outcome. It returns a report as soon as
// the scenario has been played.
func (r *run) play(ctx context.Context, lab *cleanup.Run, o Options) (*report, error) {
	var err error
	if r.node, err = scenarionode.Start(ctx, lab, r.Scenario, o.Node); err != nil {
		return nil, err
	}
	if err := disk.Memory(r.notes(), 256<<20); err != nil {
		return nil, fmt.Errorf("make a folder for what containers note: %w", err)
	}
	if err := r.awaitDecisions(ctx); err != nil {
		return nil, err
	}
	if err := r.perform(ctx, o.Visit); err != nil {
		return nil, errors.Join(err, r.logs())
	}
	f, err := r.facts(ctx)
	if err != nil {
		return nil, errors.Join(err, r.logs())
	}
	// A cleave in mode observe leaves the decisions to the kubelet; with the kubelet's profile
	// cleave is not involved anyway.
	observes := r.node.Mode == config.ModeObserve && r.node.Profile == sim.CleaveProfile
	rep := &report{scenario: r.Scenario, facts: f, observes: observes, unexpected: f.check(r.Scenario, observes)}
	if o.Against != nil {
		// Like the kubelet here.
		r.Kubelet.CRIO = r.Kubelet.CRIO || r.node.Mode == config.ModeCRIO
		if rep.simulated, err = sim.Play(o.Against.World(r.Scenario), r.node.Profile); err != nil {
			return nil, fmt.Errorf("play it in the simulator: %w", err)
		}
		rep.against = outcome.Against(f.result, rep.simulated)
		for _, u := range outcome.Check(r.Expect[string(r.node.Profile)], rep.simulated) {
			rep.against = append(rep.against, "in the simulator "+u)
		}
	}
	if o.HTML != "" {
		return rep, r.writeHTML(o.HTML, rep, o.Against)
	}
	return rep, nil
}

func (r *run) notes() string { return filepath.Join(r.dir, "notes") }

// logs is an error with the ends of the logs, for debugging.
func (r *run) logs() error {
	if r.node == nil || r.node.Node == nil {
		return nil
	}
	return fmt.Errorf("cleave's log ends with\n%s", r.node.Cleave.LogTail(15))
}

func (r *run) close(ctx context.Context, lab *cleanup.Run) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), wait.Limit(closeLimit))
	defer cancel()
	r.step("remove everything")
	var err error
	if r.node != nil {
		err = r.node.Close(ctx)
	}
	// The cleanup process ends what could not be closed; only what it leaves is an error.
	if cleaned := lab.Close(ctx); cleaned != nil {
		return errors.Join(err, cleaned)
	}
	if err != nil {
		r.step("ended by the cleanup process: %v", err)
	}
	r.step("everything is removed: processes, mounts, loop devices, cgroups, files")
	return nil
}

// progress reports the present step, with the time since the start.
type progress struct {
	out   io.Writer
	began time.Time
}

func (p *progress) step(format string, args ...any) {
	fmt.Fprintf(p.out, "%6.1fs  %s\n", time.Since(p.began).Seconds(), fmt.Sprintf(format, args...))
}
