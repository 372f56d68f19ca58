package transaction

import (
	"context"
	"fmt"
)

// Guard protects the users of something that one step takes away. It looks for them before that step, and again after it,
// because one may have come in between. If it finds any, the step is taken back.
type Guard struct {
	// Step is the index of that step.
	Step int
	// Needs is 0 if doing the step takes the thing away. Otherwise undoing it does, and the users need so many first steps:
	// those are completed, and the transaction stays unfinished, as if it had been interrupted after them.
	Needs int
	// Before and After return an error if there are users.
	Before, After func(context.Context) error
}

// Guard sets the transaction's guard. It is not stored.
func (t *Transaction) Guard(g Guard) { t.guard = &g }

// Reached reports whether a step was begun, even if it was undone since.
func (t *Transaction) Reached(step int) bool { return t.states[step] != waiting }

// guarded does a step, unless the guard objects.
func (t *Transaction) guarded(ctx context.Context, p Performer, i int) error {
	g, s := t.guard, t.record.Steps[i]
	if g == nil || g.Needs > 0 || g.Step != i {
		return t.forward(ctx, p, s)
	}
	if err := g.Before(ctx); err != nil {
		return err
	}
	if err := t.forward(ctx, p, s); err != nil {
		return err
	}
	return g.After(ctx)
}

// mayUndo returns the guard's objection to going on with undoing at a step.
func (t *Transaction) mayUndo(ctx context.Context, i int) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), undoTimeout)
	defer cancel()
	switch g := t.guard; {
	case g == nil || g.Needs == 0 || !t.Reached(g.Step):
	case i == g.Needs-1:
		return g.Before(ctx)
	case i == g.Step-1:
		return g.After(ctx)
	}
	return nil
}

// completeNeeded does those of the steps that the guard's users need which are not done.
func (t *Transaction) completeNeeded(ctx context.Context, p Performer) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), undoTimeout)
	defer cancel()
	for i, s := range t.record.Steps[:t.guard.Needs] {
		if err := t.do(ctx, p, i); err != nil {
			return fmt.Errorf("%s: %w", s.Title, err)
		}
	}
	return nil
}

// OnlyForward ends the way back as soon as committed reports true: a failure then leaves the transaction unfinished, and
// [Transaction.Revert] returns [ErrNoWayBack]. It is not stored.
func (t *Transaction) OnlyForward(committed func() bool) { t.committed = committed }

func (t *Transaction) isCommitted() bool { return t.committed != nil && t.committed() }
