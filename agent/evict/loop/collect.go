package loop

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/record"
)

// Collector is a reclaim without pressure.
type Collector interface {
	// Name is a readable name, such as "images".
	Name() string
	// Plan picks what is due, and changes nothing. No items mean that nothing is; a step without
	// kind then says that nothing was searched, which costs nothing and is repeated soon.
	Plan(ctx context.Context) (record.Step, error)
	// Run is like Run of a [Reclaimer].
	Run(ctx context.Context, step record.Step) (record.Step, error)
}

// turn is a lock. Unlike with a mutex, waiting for it can be cancelled.
type turn chan struct{}

func newTurn() turn { return make(turn, 1) }

// take waits for the lock; the error is ctx's.
func (t turn) take(ctx context.Context) error {
	select {
	case t <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (t turn) try() bool {
	select {
	case t <- struct{}{}:
		return true
	default:
		return false
	}
}

func (t turn) give() { <-t }

// holding calls do with the lock; the error is ctx's.
func (t turn) holding(ctx context.Context, do func()) error {
	if err := t.take(ctx); err != nil {
		return err
	}
	defer t.give()
	do()
	return nil
}

// collect collects garbage without pressure. It stops when a threshold comes closer.
func (k *Loop) collect(ctx context.Context) {
	if k.observes() || k.state.Layout == nil || len(k.state.Met) > 0 {
		return // either passes deal with it, or nothing is known
	}
	if !k.collecting.try() {
		return // another collection is in progress
	}
	defer k.collecting.give()
	calm := func() bool {
		seen, err := k.parts.Glance(ctx)
		return err == nil && !near(k.lines, seen) && !k.comes(glimpse{time.Now(), seen})
	}
	seen, err := k.parts.Glance(ctx)
	if err != nil {
		return
	}
	images := seen[engine.ImageFSAvailable].Available
	for _, c := range k.parts.Collectors {
		if last, ok := k.fruitless[c.Name()]; ok && time.Since(last) < fruitlessPeriod {
			continue
		}
		if k.config.OnItsWay(k.state, engine.ImageFSAvailable, seen, time.Now()) > 0 {
			return // the space of earlier deletions has not come back yet, and may be enough
		}
		step, err := k.collectOne(ctx, c, true, calm)
		if coming := comingFrom(step); step.Kind == engine.UnusedImages && coming > 0 {
			k.state = k.state.Freeing(engine.ImageFSAvailable, coming, images+freedBy(step), time.Now())
		}
		delete(k.fruitless, c.Name())
		if err != nil || step.Kind != "" && len(step.Items) == 0 {
			k.fruitless[c.Name()] = time.Now()
		}
		k.tidied(c, step, false)
		if err != nil && ctx.Err() == nil {
			k.parts.Log.Warn("garbage collection failed", zap.String("what", c.Name()), zap.Error(err))
		}
		if !calm() {
			return
		}
	}
}

// collectOne plans a collection, and with run carries it out, one item at a time, so that a pass
// that has to act gets in between. It stops when further returns false, or when the needed space
// has come free. Preconditions: k.collecting is held.
func (k *Loop) collectOne(ctx context.Context, c Collector, run bool, further func() bool) (record.Step, error) {
	step, err := c.Plan(ctx)
	if err != nil || !run {
		return step, err
	}
	items := step.Items
	need, limited := step.Need()
	for i := range items {
		if i > 0 && (!further() || limited && freedBy(step) >= need) {
			break
		}
		one := step
		one.Items = items[i : i+1]
		if one, err = k.collectItem(ctx, c, one); len(one.Items) == 1 {
			items[i] = one.Items[0]
		}
		if err != nil {
			break
		}
	}
	return step, err
}

func (k *Loop) collectItem(ctx context.Context, c Collector, one record.Step) (record.Step, error) {
	if err := k.acting.take(ctx); err != nil {
		return one, err
	}
	defer k.acting.give()
	act, end := k.parts.Pause.during(ctx)
	defer end()
	if err := context.Cause(act); err != nil {
		return one, err
	}
	return c.Run(act, one)
}

// ErrObserves says that a loop only observes.
var ErrObserves = errors.New("mode observe deletes nothing: use --dry-run")

// Collect collects garbage now, or with dryRun returns what it would delete. The steps have the
// picked items and their outcome. A loop that observes accepts only a dry run, and otherwise
// returns [ErrObserves].
func (k *Loop) Collect(ctx context.Context, dryRun bool) (steps []record.Step, _ error) {
	if k.parts.Observe && !dryRun {
		return nil, ErrObserves
	}
	if why := k.parts.Pause.Why(); why != "" && !dryRun {
		return nil, fmt.Errorf("%w: %s", ErrPaused, why)
	}
	var failed error
	add := func(c Collector, step record.Step, err error) {
		if err != nil {
			failed = errors.Join(failed, fmt.Errorf("%s: %w", c.Name(), err))
		}
		if step.Kind != "" {
			steps = append(steps, step)
		}
	}
	err := k.collecting.holding(ctx, func() {
		for _, c := range k.parts.Collectors {
			step, err := k.collectOne(ctx, c, !dryRun, func() bool { return true })
			if !dryRun {
				k.tidied(c, step, true)
			}
			add(c, step, err)
		}
	})
	if err != nil {
		return nil, err
	}
	for _, l := range k.parts.Leftovers {
		step, err := k.sweep(ctx, l, !dryRun, true)
		add(l, step, err)
	}
	return steps, failed
}

// Plan returns what would be reclaimed if a signal were short by needBytes now; garbage.Everything
// for everything that may be deleted. Nothing is changed.
func (k *Loop) Plan(ctx context.Context, signal engine.Signal, layout engine.Layout, needBytes int64) (steps []record.Step, _ error) {
	var failed error
	left := needBytes
	for _, kind := range engine.ReclaimFor(signal, layout) {
		reclaimer := k.parts.Reclaimers[kind]
		if reclaimer == nil || left <= 0 {
			continue
		}
		step, err := reclaimer.Plan(ctx, Want{Signal: signal, NeedBytes: left, Pressure: true})
		if err != nil {
			failed = errors.Join(failed, err)
			continue
		}
		steps = append(steps, step)
		for _, i := range step.Items {
			if i.ExpectedBytes != nil && left != garbage.Everything {
				left -= *i.ExpectedBytes
			}
		}
	}
	return steps, failed
}
