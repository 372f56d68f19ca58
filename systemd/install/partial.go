package install

import (
	"errors"
	"path/filepath"
	"slices"

	"github.com/cleave-cri/cleave/systemd"
	"github.com/cleave-cri/cleave/systemd/install/transaction"
)

// OnlySnapshotter says that a record is what [Installer.UndoProxy] has left.
func OnlySnapshotter(r transaction.Record) bool { return r.Note["mode"] == "" }

// UndoProxy plans an uninstall that leaves the split snapshotter and containerd as they are, so that containers can go on
// using them. [Installer.Complete] installs the rest again, in any mode.
func (i Installer) UndoProxy() (Plan, error) {
	r, err := i.undoable()
	if err != nil || OnlySnapshotter(r) {
		return Plan{kind: kindUninstall, earlier: r.Steps, made: r.Made}, err
	}
	end := slices.IndexFunc(r.Steps, is(purposeContainerd)) + 2 // with containerd's restart
	if end < 2 || slices.ContainsFunc(r.Steps, is(purposeRedirect)) {
		return Plan{}, errors.New("the split snapshotter can't stay on its own: this install has not set it up, or has also moved containerd's socket")
	}
	p := Plan{kind: kindUninstall, made: r.Made, leave: r.Made}
	undone := []transaction.Step{{Title: "make systemd reload its units", Undo: do(VerbDaemonReload)}}
	for _, s := range r.Steps[:end] {
		if is(purposeConfig)(s) || s.Edit != nil && slices.Contains([]string{systemd.Service + ".d", systemd.Socket + ".d"}, filepath.Base(filepath.Dir(s.Edit.Path))) {
			undone = append(undone, s)
		} else {
			p.earlier = append(p.earlier, s)
		}
	}
	undone = append(undone, transaction.Step{Title: "make systemd reload its units", Do: do(VerbDaemonReload)})
	return i.reversed(p, append(undone, r.Steps[end:]...))
}

// is returns a test for the steps that edit a file for a purpose.
func is(purpose string) func(transaction.Step) bool {
	return func(s transaction.Step) bool { return s.Edit != nil && s.Edit.Purpose == purpose }
}

// Complete plans an install on a node that has [OnlySnapshotter].
func (i Installer) Complete(r transaction.Record, w Wish) (Plan, error) {
	w.ContainerdDropIn = nil
	p, err := Make(w)
	kept := map[string]bool{}
	for _, s := range r.Steps {
		if s.Edit != nil {
			kept[s.Edit.Path] = true
		}
	}
	p.Steps = slices.DeleteFunc(p.Steps, func(s transaction.Step) bool { return s.Edit != nil && kept[s.Edit.Path] })
	p.again, p.earlier, p.made = true, r.Steps, r.Made
	return p, err
}
