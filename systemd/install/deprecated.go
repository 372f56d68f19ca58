package install

import (
	"errors"
	"path/filepath"
	"slices"

	"github.com/cleave-cri/cleave/systemd"
	"github.com/cleave-cri/cleave/systemd/install/transaction"
)

// This file has the released ways to plan one kind of change each. cleave itself uses [Installer.Change] for all of them.

// Undone says what is left of an install that something else has overwritten, such as a node that
// rewrites its files at each boot.
type Undone int

// The possible remains.
const (
	// Whole: nothing that matters was overwritten.
	Whole Undone = iota
	// KubeletWentBack: the kubelet has the runtime's own endpoint again, everything else is intact.
	KubeletWentBack
	// NothingLeft: none of the files is as the install left it.
	NothingLeft
)

// Undone checks an install: configured says whether the kubelet's files still have the socket from
// the install.
//
// Deprecated: [Installer.Change] finds what differs.
func (i Installer) Undone(r transaction.Record, configured bool) (Undone, error) {
	left, edits := false, 0
	for _, s := range r.Steps {
		if s.Edit == nil || s.Edit.After == nil {
			continue
		}
		edits++
		now, err := transaction.Read(i.Place, s.Edit.Path)
		if err != nil {
			return Whole, err
		}
		left = left || equal(now, s.Edit.After)
	}
	switch {
	case !left && edits > 0:
		return NothingLeft, nil
	case !configured:
		return KubeletWentBack, nil
	}
	return Whole, nil
}

// Mend plans how to restore an install that was undone. What is left of it stays, and an uninstall
// removes all of it.
//
// Deprecated: use [Installer.Change].
func (i Installer) Mend(r transaction.Record, w Wish, undone Undone) (Plan, error) {
	if undone == NothingLeft {
		return change(w, &r)
	}
	files, err := kubeletFiles(w, history{})
	if err != nil {
		return Plan{}, err
	}
	p, err := partOf(w, files)
	if err != nil {
		return Plan{}, err
	}
	p.d.kubelet = reconnection{service: w.Kubelet.Service, from: w.Kubelet.Endpoint, to: w.Endpoint}
	p.undoKubelet()
	p.kubelet()
	return p.after(r, slices.Concat(w.Kubelet.Notes, w.Notes)), nil
}

// partOf returns a planner for only some files.
func partOf(w Wish, files []file) (*planner, error) {
	err := readPresent(w.Root, files)
	return &planner{w: w, d: difference{installed: true, files: editsOf(files, func(f file) *[]byte { return f.present })}}, err
}

// after is the plan whose steps follow those of a record. Of the kubelet's files and the options the record keeps one edit each.
func (p *planner) after(r transaction.Record, notes []string) Plan {
	replaced := func(old transaction.Step) bool {
		if old.Edit == nil || old.Edit.Purpose != purposeKubelet && !ofOptions(old.Edit.Path) {
			return false
		}
		return slices.ContainsFunc(p.steps, func(s transaction.Step) bool { return s.Edit != nil && s.Edit.Path == old.Edit.Path })
	}
	earlier := slices.DeleteFunc(slices.Clone(r.Steps), replaced)
	return Plan{kind: kindInstall, Steps: p.steps, Notes: notes, again: true, earlier: earlier, made: r.Made, leave: r.Made, note: r.Note}
}

// Update plans how the units of an install get the [systemd.OptionDropIns] of a setting. The plan is
// empty if they have them. It restarts only cleave. offline is [Wish.Offline].
//
// Deprecated: use [Installer.Change].
func (i Installer) Update(r transaction.Record, s systemd.Setting, offline bool) (Plan, error) {
	dropIns, err := systemd.OptionDropIns(s)
	if err != nil {
		return Plan{}, err
	}
	p, err := partOf(Wish{Root: i.Place.Root}, unitFiles(dropIns, ofCleave))
	if err != nil || len(p.d.files) == 0 {
		return Plan{}, err
	}
	p.add(transaction.Step{Title: reloadTitle, Undo: do(VerbDaemonReload)})
	p.write(ofCleave)
	p.add(transaction.Step{Title: "restart cleave with its new unit", Do: append(do(VerbDaemonReload), do(verbTryRestart, systemd.Service)...)})
	plan := p.after(r, nil)
	plan.offline = offline
	return plan, nil
}

// Move plans [Wish.Disks] on a node that has an install, with the split snapshotter if the move needs it.
//
// Deprecated: use [Installer.Change].
func (i Installer) Move(r transaction.Record, w Wish) (Plan, error) {
	files, errDisks := disksFiles(w, history{})
	config, errConfig := configFile(w, true)
	if err := errors.Join(errDisks, errConfig); err != nil {
		return Plan{}, err
	}
	p, err := partOf(w, append(files, config, unitFile(systemd.File{Name: systemd.RootsDropIn}, ofDisks)))
	if err != nil {
		return Plan{}, err
	}
	p.d.moves = true
	p.beginMove()
	p.switchOver()
	if len(p.d.files[ofCleave]) > 0 {
		restart := do(verbTryRestart, systemd.Service)
		p.add(transaction.Step{Title: "restart cleave", Undo: restart})
		p.write(ofCleave)
		p.add(transaction.Step{Title: "restart cleave", Do: restart})
	}
	p.endMove()
	return p.after(r, w.Notes), nil
}

// OnlySnapshotter says that a record is what [Installer.UndoProxy] has left.
func OnlySnapshotter(r transaction.Record) bool { return r.Note[noteMode] == "" }

// UndoProxy plans an uninstall that leaves the split snapshotter and containerd as they are, so that containers can go on
// using them. [Installer.Change] installs the rest again, in any mode.
//
// Deprecated: [Installer.Change] changes the mode without it.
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
	undone := []transaction.Step{{Title: reloadTitle, Undo: do(VerbDaemonReload)}}
	for _, s := range r.Steps[:end] {
		if is(purposeConfig)(s) || s.Edit != nil && slices.Contains([]string{systemd.Service + ".d", systemd.Socket + ".d"}, filepath.Base(filepath.Dir(s.Edit.Path))) {
			undone = append(undone, s)
		} else {
			p.earlier = append(p.earlier, s)
		}
	}
	undone = append(undone, transaction.Step{Title: reloadTitle, Do: do(VerbDaemonReload)})
	return i.reversed(p, append(undone, r.Steps[end:]...))
}

// Complete plans an install on a node that has [OnlySnapshotter].
//
// Deprecated: use [Installer.Change].
func (i Installer) Complete(r transaction.Record, w Wish) (Plan, error) {
	if at := slices.IndexFunc(r.Steps, is(purposeContainerd)); at >= 0 {
		w.ContainerdPath, w.ContainerdDropIn = r.Steps[at].Edit.Path, *r.Steps[at].Edit.After
	}
	return change(w, &r)
}
