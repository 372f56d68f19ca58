package evict

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/internal/lib/wait"
)

// retryLeftovers is the least pause after a collection of leftovers has failed.
const retryLeftovers = 10 * time.Minute

// The reasons why nothing may be deleted.
var (
	ErrObserves  = errors.New("mode observe deletes nothing: use --dry-run")
	ErrPaused    = errors.New("reclaim and evictions are paused")
	ErrNotActing = errors.New("garbage collection is busy in another cleave process during the handover: try again in a minute")
)

// MayAct says why nothing may be deleted now; nil if something may.
func (l *Loop) MayAct() error {
	switch {
	case !l.running.Load():
		return ErrNotActing
	case l.Settings.DryRun:
		return ErrObserves
	case l.Pause.State().On():
		return ErrPaused
	}
	return nil
}

// Collect does now what the routine collection does, and collects sandboxes and leftovers. The steps have the picked
// items and their outcome. With dryRun nothing is deleted.
func (l *Loop) Collect(ctx context.Context, dryRun bool) (steps []record.Step, failed error) {
	if err := l.MayAct(); err != nil && !dryRun {
		return nil, err
	}
	add := func(kind engine.Reclaim, step record.Step, err error) {
		if err != nil {
			failed = errors.Join(failed, fmt.Errorf("%s: %w", kind, err))
		}
		if step.Kind != "" {
			steps = append(steps, step)
		}
	}
	for _, kind := range engine.InOrder(slices.Collect(maps.Keys(l.Leftovers))...) {
		step, err := l.sweep(ctx, record.Collection{Name: string(kind), Asked: true}, !dryRun)
		add(kind, step, err)
	}
	o := l.Node.Observe()
	var seen engine.Observations
	if o.Input.Summary != nil {
		seen = o.Input.Summary.Observe()
	} else {
		add(engine.UnusedImages, record.Step{}, o.Err) // it is unknown whether their disk is too full
	}
	for _, targets := range control.RoutineTargets(o.Images, seen, o.Since) {
		kind := targets[0].Kind
		step, err := l.collect(ctx, record.Collection{Name: string(kind), Asked: true}, func() bool { return !dryRun }, targets...)
		add(kind, step, err)
	}
	return steps, failed
}

// ReclaimNow frees space on request, as before a pull. why is appended to the record's name.
func (l *Loop) ReclaimNow(ctx context.Context, t control.Target, why string) (record.Step, error) {
	if err := l.MayAct(); err != nil {
		return record.Step{}, err
	}
	return l.collect(ctx, record.Collection{Name: string(t.Kind) + " " + why}, func() bool { return l.MayAct() == nil }, t)
}

// collect carries out the first of some targets whose plan has items. It deletes one item at a time, so
// that a pass that has to act gets in between, and only as long as allowed says so.
func (l *Loop) collect(ctx context.Context, as record.Collection, allowed func() bool, targets ...control.Target) (step record.Step, err error) {
	if err := l.collectLock.Acquire(ctx, 1); err != nil {
		return step, err
	}
	defer l.collectLock.Release(1)
	var t control.Target
	for _, t = range targets {
		if step, err = l.Reclaimer.Plan(ctx, t); err != nil || len(step.Items) > 0 {
			break
		}
	}
	if err != nil || !allowed() {
		return step, err
	}
	for i := 0; i < len(step.Items) && err == nil && allowed() && (i == 0 || !step.Enough()); i++ {
		err = l.deleteItem(ctx, t, step, i)
	}
	l.collected(as, step)
	return step, err
}

// deleteItem deletes one item of a step, and writes the outcome into it.
func (l *Loop) deleteItem(ctx context.Context, t control.Target, step record.Step, i int) error {
	if err := l.deleteLock.Acquire(ctx, 1); err != nil {
		return err
	}
	defer l.deleteLock.Release(1) // also after a panic, which callers recover from
	step.Items = step.Items[i : i+1]
	done, err := l.run(ctx, t, step)
	copy(step.Items, done.Items)
	return err
}

// keepSweeping collects one kind of leftovers until ctx ends. They have no user and no influence on
// decisions, so that this goes on under pressure, too, and may take minutes.
func (l *Loop) keepSweeping(ctx context.Context, kind engine.Reclaim, every time.Duration) {
	for rest := control.CollectPeriod; wait.For(ctx, rest, l.Sooner[kind]); {
		if rest = control.CollectPeriod; l.MayAct() != nil {
			continue
		}
		rest = every
		if _, err := l.sweep(ctx, record.Collection{Name: string(kind)}, true); err != nil && ctx.Err() == nil && l.MayAct() == nil {
			l.Log.Warn("garbage collection failed", zap.String("what", string(kind)), zap.Error(err))
			rest = max(rest, retryLeftovers)
		}
	}
}

// sweep plans one collection of leftovers, and with run carries it out.
func (l *Loop) sweep(ctx context.Context, as record.Collection, run bool) (record.Step, error) {
	if err := l.sweepLock.Acquire(ctx, 1); err != nil {
		return record.Step{}, err
	}
	defer l.sweepLock.Release(1)
	t := control.Target{Kind: engine.Reclaim(as.Name), Signal: engine.NodeFSAvailable}
	step, err := l.Reclaimer.Plan(ctx, t)
	if err != nil || !run || len(step.Items) == 0 {
		return step, err
	}
	step, err = l.run(ctx, t, step)
	l.collected(as, step)
	return step, err
}

// collected reports a collection that the controller did not ask for.
func (l *Loop) collected(as record.Collection, step record.Step) {
	if len(step.Items) > 0 {
		r := l.newRecord()
		r.Steps, r.Collection = []record.Step{step}, &as
		l.report(control.Report{Record: r, Acted: step.Deleted() > 0, News: true})
	}
}

func (l *Loop) newRecord() record.Record {
	return record.Record{Format: record.Format, Engine: engine.Version, Decider: l.Settings.Decider, Input: engine.Input{Now: time.Now()}}
}
