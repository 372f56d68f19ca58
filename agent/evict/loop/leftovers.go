package loop

import (
	"context"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/engine/record"
)

// retryLeftovers is the least pause after a collection of leftovers has failed.
const retryLeftovers = 10 * time.Minute

// Leftovers is a collection of what has no user and no influence on decisions. It runs beside the
// passes, also under pressure, and may take minutes.
type Leftovers struct {
	Collector
	// Every is the pause between two collections.
	Every time.Duration
}

// keepSweeping collects leftovers until ctx ends.
func (k *Loop) keepSweeping(ctx context.Context, l Leftovers) {
	next := time.NewTimer(collectPeriod)
	defer next.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-next.C:
		}
		if k.MayAct() != nil {
			next.Reset(collectPeriod)
			continue
		}
		rest := l.Every
		if _, err := k.sweep(ctx, l, true, false); err != nil && ctx.Err() == nil && k.MayAct() == nil {
			k.parts.Log.Warn("garbage collection failed", zap.String("what", l.Name()), zap.Error(err))
			rest = max(rest, retryLeftovers)
		}
		next.Reset(rest)
	}
}

// sweep plans one collection of leftovers, and with run carries it out and records it. A pause ends
// it at once.
func (k *Loop) sweep(ctx context.Context, l Leftovers, run, asked bool) (record.Step, error) {
	if err := k.sweeping.take(ctx); err != nil {
		return record.Step{}, err
	}
	defer k.sweeping.give()
	step, err := l.Plan(ctx)
	if err != nil || !run || len(step.Items) == 0 {
		return step, err
	}
	act, end := k.parts.Pause.during(ctx)
	defer end()
	if err := context.Cause(act); err != nil {
		return step, err
	}
	step, err = l.Run(act, step)
	k.counted(l, step, asked)
	return step, err
}
