package install

import (
	"context"
	"errors"
	"slices"

	"github.com/cleave-cri/cleave/systemd/install/transaction"
)

// guard keeps the undoing of an install from taking the split snapshotter from containers: containerd could not remove
// them any more. What stays becomes an install like any other, which an uninstall removes. The returned function closes
// the transaction, and says what is left to do.
func (i Installer) guard(t *transaction.Transaction) (end func(context.Context) error) {
	r, refused := t.Record(), false
	dropIn := slices.IndexFunc(r.Steps, is(purposeContainerd))
	restart := dropIn + 1
	// A containerd that has moved is reached only through cleave, so then all has to stay.
	g, moved := transaction.Guard{Steps: restart + 1, KeepAs: recordName}, slices.ContainsFunc(r.Steps, is(purposeRedirect))
	if moved {
		g.Steps = len(r.Steps)
	}
	g.Check = func(ctx context.Context) error {
		edit := r.Steps[dropIn].Edit
		if now, err := transaction.Read(i.Place, edit.Path); err == nil && equal(now, edit.Before) {
			return nil // the install did not get that far
		}
		err := i.InUse(ctx, checkedRuntime(r.Steps[restart]))
		refused = err != nil
		return err
	}
	if i.InUse != nil && r.Kind == kindInstall && dropIn >= r.Kept() {
		t.Guard(g)
	}
	return func(ctx context.Context) error {
		const remedy = "drain the node, and run `cleave uninstall --yes --restart-pods`"
		switch err := t.Close(); {
		case err != nil:
			return err
		case errors.Is(i.Ready(), transaction.ErrUnfinished):
			return errors.New("to undo the rest, run `cleave install --yes --revert`")
		case !refused:
			return nil
		case moved:
			return errors.New("cleave stays installed. To remove it, " + remedy)
		}
		r.Steps = r.Steps[:g.Steps] // the others are undone
		p, err := i.undoProxy(r)
		if err == nil {
			err = i.Run(context.WithoutCancel(ctx), p)
		}
		return errors.Join(err, errors.New("the split snapshotter stays installed. Run the install again, or "+remedy))
	}
}

// checkedRuntime is the socket on which a step expects the runtime.
func checkedRuntime(s transaction.Step) string {
	for _, a := range s.Do {
		if a.Verb == VerbCheck && len(a.Args) == 2 && a.Args[0] == CheckRuntime {
			return a.Args[1]
		}
	}
	return ""
}
