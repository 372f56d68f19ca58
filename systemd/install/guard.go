package install

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/cleave-cri/cleave/systemd/install/transaction"
)

// ErrInUse is what the error of [VerbRelease] wraps while snapshots are in use.
var ErrInUse = errors.New("the split snapshotter is in use")

// guard keeps containerd from losing the split snapshotter while containers use it: it could not remove them any more. With
// release it first tries to free that snapshotter.
func (i Installer) guard(t *transaction.Transaction, release bool) {
	t.OnlyForward(func() bool { return i.committed(t.Record()) })
	g, found := guardOf(t.Record())
	if !found || i.InUse == nil {
		return
	}
	g.After = func(ctx context.Context) error { return i.InUse(ctx, runtimeSockets(t.Record().Steps)) }
	g.Before = func(ctx context.Context) error {
		// The layers of a move that is rolled back are copies, which would keep its disks from being purged.
		onlyCopies := !release && isMove(t.Record()) && g.After(ctx) == nil
		if release || onlyCopies {
			i.Tell(releaseStep().Title)
			if err := i.Performer.Perform(ctx, releaseStep().Do[0]); release && errors.Is(err, ErrInUse) {
				return err
			} else if err != nil { // containerd may not have the snapshotter now
				i.Tell("the snapshots stay: " + err.Error())
			}
		}
		return g.After(ctx)
	}
	t.Guard(g)
}

// isMove reports whether a transaction is an install that moves containerd's files.
func isMove(r transaction.Record) bool {
	return r.Kind == kindInstall && slices.ContainsFunc(r.Steps[r.Kept():], func(s transaction.Step) bool { return has(s.Do, VerbDisks) })
}

// guardOf finds the step that restarts containerd without the split snapshotter.
func guardOf(r transaction.Record) (g transaction.Guard, found bool) {
	if r.Kind == kindUninstall {
		released := false
		g.Step = slices.IndexFunc(r.Steps, func(s transaction.Step) bool {
			released = released || has(s.Do, VerbRelease)
			return released && has(s.Do, VerbRestart)
		})
		return g, g.Step >= 0
	}
	own := r.Steps[r.Kept():]
	adds := slices.IndexFunc(own, func(s transaction.Step) bool { return is(purposeContainerd)(s) && s.Edit.Before == nil })
	dropIn := r.Kept() + adds
	g = transaction.Guard{Step: dropIn - 1, Needs: dropIn + 2} // with containerd's restart
	if slices.ContainsFunc(own, is(purposeRedirect)) {
		// The kubelet reaches a containerd that has moved only through cleave.
		g = transaction.Guard{Step: dropIn - 2, Needs: len(r.Steps)}
	}
	return g, adds >= 0
}

func has(actions []transaction.Action, verb string) bool {
	return slices.ContainsFunc(actions, func(a transaction.Action) bool { return a.Verb == verb })
}

func releaseStep() transaction.Step {
	return transaction.Step{Title: "delete the split snapshotter's snapshots through containerd", Do: do(VerbRelease)}
}

// runtimeSockets are those on which steps expect the runtime.
func runtimeSockets(steps []transaction.Step) (out []string) {
	for _, s := range steps {
		for _, a := range slices.Concat(s.Do, s.Undo) {
			if a.Verb == VerbCheck && len(a.Args) == 2 && a.Args[0] == CheckRuntime {
				out = append(out, a.Args[1])
			}
		}
	}
	return slices.Compact(out)
}

// undoUnfinished plans the uninstall of an unfinished install that may have pods on its split snapshotter. Only an uninstall can
// restart those.
func (i Installer) undoUnfinished() (_ Plan, found bool) {
	if !i.Installing() {
		return Plan{}, false
	}
	t, err := transaction.Peek(i.Place)
	if err != nil || t == nil {
		return Plan{}, false
	}
	g, found := guardOf(t.Record())
	steps := t.Remaining(true)
	slices.Reverse(steps)
	steps = slices.Insert(steps, max(0, slices.IndexFunc(steps, is(purposeContainerd))), releaseStep())
	return Plan{kind: kindUninstall, Steps: steps, reverts: true}, found && t.Reached(g.Step)
}

// runUnfinished executes a plan of [Installer.undoUnfinished].
func (i Installer) runUnfinished(ctx context.Context) error {
	if _, err := i.revert(ctx, true); err != nil {
		return err
	}
	p, err := i.Undo(nil) // it may have been mending an earlier install
	if err == nil {
		return i.Run(ctx, p)
	}
	if errors.Is(err, ErrNotInstalled) {
		return nil
	}
	return err
}

// end closes a transaction, and adds to its error what to run if it is unfinished.
func (i Installer) end(t *transaction.Transaction, err error) error {
	if err = errors.Join(err, t.Close()); err == nil || !errors.Is(i.Ready(), transaction.ErrUnfinished) {
		return err
	}
	if i.committed(t.Record()) {
		return fmt.Errorf("%w\nThe disk is given up, so the uninstall only goes forward. To complete it, run `cleave uninstall --yes`", err)
	}
	if _, found := i.undoUnfinished(); !found {
		return fmt.Errorf("%w\nTo undo the rest, run `cleave install --yes --revert`", err)
	}
	if slices.ContainsFunc(t.Record().Steps, is(purposeRedirect)) {
		err = fmt.Errorf("%w\nWhile containerd is on its new socket, the kubelet needs cleave. If that does not start, run `cleave bypass`", err)
	}
	return fmt.Errorf("%w\nThe install is unfinished. Complete it with `cleave install --yes --resume`, or drain the node and run `cleave uninstall --yes --restart-pods`", err)
}
