package loop

import (
	"context"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
)

// MayAct returns [ErrObserves] or [ErrPaused] while nothing may be deleted.
func (k *Loop) MayAct() error {
	switch {
	case k.parts.Observe:
		return ErrObserves
	case k.parts.Pause.Why() != "":
		return ErrPaused
	}
	return nil
}

// Ahead carries out and records one kind of reclaim for a need that no threshold shows yet. Passes
// get in between its items, and it ends when further returns false. why completes the record's name.
func (k *Loop) Ahead(ctx context.Context, kind engine.Reclaim, want Want, why string, further func() bool) (record.Step, error) {
	if err := k.MayAct(); err != nil {
		return record.Step{}, err
	}
	if err := k.collecting.take(ctx); err != nil {
		return record.Step{}, err
	}
	defer k.collecting.give()
	c := ahead{k.parts.Reclaimers[kind], want, string(kind) + " " + why}
	step, err := k.collectOne(ctx, c, further(), further)
	k.tidied(c, step, false)
	return step, err
}

// PlanOf is the dry run of [Loop.Ahead].
func (k *Loop) PlanOf(ctx context.Context, kind engine.Reclaim, want Want) (record.Step, error) {
	return k.parts.Reclaimers[kind].Plan(ctx, want)
}

// ahead is a Reclaimer as a Collector.
type ahead struct {
	reclaimer Reclaimer
	want      Want
	name      string
}

func (a ahead) Name() string { return a.name }

func (a ahead) Plan(ctx context.Context) (record.Step, error) { return a.reclaimer.Plan(ctx, a.want) }

func (a ahead) Run(ctx context.Context, step record.Step) (record.Step, error) {
	return a.reclaimer.Run(ctx, a.want, step)
}
