package install

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/cleave-cri/cleave/systemd/install/transaction"
)

const (
	kindInstall   = "cleave install"
	kindUninstall = "cleave uninstall"
	// recordName is the record of what is installed.
	recordName = "installed.json"
)

// Errors that callers can distinguish.
var (
	// ErrInstalled says that cleave was installed already.
	ErrInstalled = errors.New("cleave is already installed on this node")
	// ErrNotInstalled says that there is nothing to uninstall.
	ErrNotInstalled = errors.New("nothing to uninstall: this node has no record of `cleave install`")
)

// Installer executes plans.
type Installer struct {
	// Place has the journal's folder and the node's root.
	Place transaction.Place
	// Performer performs the actions that are not changes of files.
	Performer transaction.Performer
	// Tell gets a line of progress at each step.
	Tell func(string)
	// InUse, unless nil, returns an error that names the users of the split snapshotter in the containerd on one of
	// the sockets. If there are any, an uninstall fails, and an install that is being undone stays unfinished.
	InUse func(ctx context.Context, sockets []string) error
	// Repaired, unless nil, reports whether the repair of [Installer.UndoStopped] has taken effect, which may be before its step
	// ends. If that step has no Undo, the uninstall only goes forward from then on.
	Repaired func() bool
}

// Installed returns the record of what is installed; nil if nothing is.
func (i Installer) Installed() (*transaction.Record, error) {
	return transaction.ReadRecord(i.Place, recordName)
}

// Ready returns why nothing can be planned now: an earlier install or uninstall was interrupted
// ([transaction.ErrUnfinished], with what to do), or one is running ([transaction.ErrBusy]).
func (i Installer) Ready() error {
	kind, err := transaction.Unfinished(i.Place)
	if err == nil && kind != "" {
		err = fmt.Errorf("%s: %w", kind, transaction.ErrUnfinished)
		if _, found := i.Rest(); found {
			return fmt.Errorf("%w: complete it with `cleave install --yes --resume`", err)
		}
	}
	return explain(err)
}

// Installing reports whether an install was interrupted, as opposed to an uninstall or nothing.
func (i Installer) Installing() bool {
	kind, err := transaction.Unfinished(i.Place)
	return err == nil && kind == kindInstall
}

// Run executes a plan of [Make], [Installer.Change] or [Installer.Undo]. If a step fails, everything is restored
// ([transaction.Failure]), unless there is no way back ([Installer.Repaired]).
func (i Installer) Run(ctx context.Context, p Plan) (err error) {
	if p.reverts {
		return i.runUnfinished(ctx)
	}
	if p.resumes {
		_, err := i.Resume(ctx)
		return err
	}
	installed, err := i.Installed()
	if err != nil {
		return err
	}
	switch {
	case p.kind == kindInstall && (installed != nil) != p.again:
		if installed == nil {
			return ErrNotInstalled
		}
		return ErrInstalled
	case p.kind == kindUninstall && installed == nil:
		return ErrNotInstalled
	}
	r := transaction.Record{Kind: p.kind, Steps: p.Steps, Note: p.note, Leave: p.leave}
	if len(p.earlier) > 0 {
		r = r.Keep(p.earlier, p.made)
	}
	if p.record != nil {
		if r, err = r.Becoming(p.record); err != nil {
			return err
		}
	}
	tell := func(title string) {
		if !slices.ContainsFunc(p.Steps, func(s transaction.Step) bool { return s.Title == title && p.offline && !p.shown(s) }) {
			i.Tell(title)
		}
	}
	t, err := transaction.Begin(i.Place, r, tell)
	if err != nil {
		return explain(err)
	}
	defer func() { err = i.end(t, err) }()
	i.guard(t, false)
	return i.run(ctx, t, p.kind)
}

func explain(err error) error {
	if errors.Is(err, transaction.ErrUnfinished) {
		return fmt.Errorf("%w: complete it with `cleave install --yes --resume`, or undo it with `cleave install --yes --revert`", err)
	}
	return err
}

func (i Installer) run(ctx context.Context, t *transaction.Transaction, kind string) error {
	if kind != kindInstall {
		return t.Run(ctx, i.Performer, "", recordName)
	}
	if err := t.Run(ctx, i.Performer, recordName, ""); err != nil {
		return err
	}
	// The uninstall of an older release reverses whatever steps the file has.
	return t.Amend(recordName, asFirstInstall)
}

// Resume completes an interrupted transaction, after a power cut for example. It reports whether
// there was one.
func (i Installer) Resume(ctx context.Context) (found bool, err error) { return i.resume(ctx, false) }

// Redo is [Installer.Resume] also for a transaction that had begun to undo itself, as at a shutdown.
func (i Installer) Redo(ctx context.Context) (found bool, err error) { return i.resume(ctx, true) }

func (i Installer) resume(ctx context.Context, turn bool) (found bool, err error) {
	t, err := transaction.Resume(i.Place, i.Tell)
	if err != nil || t == nil {
		return false, err
	}
	defer func() { err = i.end(t, err) }()
	i.guard(t, t.Record().Kind == kindUninstall) // pods may have started since its release
	if turn {
		if err := t.Turn(); err != nil {
			return true, err
		}
	}
	return true, i.run(ctx, t, t.Record().Kind)
}

// Revert undoes an interrupted transaction. It reports whether there was one. An uninstall whose
// record is already removed was complete, and only its journal is removed.
func (i Installer) Revert(ctx context.Context) (found bool, err error) { return i.revert(ctx, false) }

func (i Installer) revert(ctx context.Context, release bool) (found bool, err error) {
	t, err := transaction.Resume(i.Place, i.Tell)
	if err != nil || t == nil {
		return false, err
	}
	defer func() { err = i.end(t, err) }()
	i.guard(t, release)
	if kind := t.Record().Kind; kind == kindUninstall {
		if installed, err := i.Installed(); err != nil || installed == nil || OnlySnapshotter(*installed) && len(installed.Steps) == t.Record().Kept() {
			if err == nil {
				i.Tell("the uninstall was already complete")
				err = i.run(ctx, t, kind)
			}
			return true, err
		}
	}
	if left := t.Revert(ctx, i.Performer); len(left) > 0 {
		return true, fmt.Errorf("some steps could not be undone: %w", errors.Join(left...))
	}
	return true, nil
}
