package install

import (
	"path/filepath"
	"slices"

	"github.com/cleave-cri/cleave/systemd"
	"github.com/cleave-cri/cleave/systemd/install/transaction"
)

// verbTryRestart restarts a unit only if it runs, so it does not end a bypass.
const verbTryRestart = "try-restart"

// Update plans how the units of an install get the [systemd.OptionDropIns] of a setting. The plan is
// empty if they have them. It restarts only cleave, whose socket stays open: a handover would keep
// the old process's mounts and capabilities. offline is as for [MakeOffline].
func (i Installer) Update(r transaction.Record, s systemd.Setting, offline bool) (Plan, error) {
	dropIns, err := systemd.OptionDropIns(s)
	if err != nil {
		return Plan{}, err
	}
	var edits []transaction.Edit
	for _, f := range dropIns {
		edits = append(edits, dropInEdit(f))
	}
	p := &planner{root: i.Place.Root, plan: Plan{kind: kindInstall, again: true, made: r.Made, leave: r.Made, note: r.Note, offline: offline}}
	steps, err := p.edits(edits)
	if err != nil || len(steps) == 0 {
		return Plan{}, err
	}
	// The record keeps one edit of each file, and one restart.
	p.plan.earlier = slices.DeleteFunc(slices.Clone(r.Steps), func(old transaction.Step) bool {
		return has(old.Do, verbTryRestart) || old.Edit != nil && slices.ContainsFunc(steps, func(s transaction.Step) bool { return s.Edit.Path == old.Edit.Path })
	})
	p.add(transaction.Step{Title: "make systemd reload its units", Undo: do(VerbDaemonReload)})
	p.plan.Steps = append(p.plan.Steps, steps...)
	p.add(transaction.Step{Title: "restart cleave with its new unit", Do: append(do(VerbDaemonReload), do(verbTryRestart, systemd.Service)...)})
	return p.plan, nil
}

func ofOptions(path string) bool { return filepath.Base(path) == systemd.OptionsDropIn }

func replacesOptions(s transaction.Step) bool {
	return s.Edit != nil && ofOptions(s.Edit.Path) && s.Edit.Before != nil
}

// asFirstInstall returns steps without the drop-ins that an update has replaced or deleted. Those were
// cleave's too, so an uninstall must not restore them.
func asFirstInstall(steps []transaction.Step) (out []transaction.Step) {
	for _, s := range steps {
		if replacesOptions(s) {
			if s.Edit.After == nil {
				continue
			}
			s.Edit = new(*s.Edit)
			s.Edit.Before = nil
		}
		out = append(out, s)
	}
	return out
}

// dropInEdit writes a drop-in, or deletes one without content.
func dropInEdit(f systemd.File) transaction.Edit {
	e := newFile(filepath.Join(systemd.AdminDir, f.Name), f.Content, purposeUnit)
	if ofOptions(f.Name) {
		e.Purpose = purposeConfig // so that it changes also while the snapshotter stays
	}
	if f.Content == nil {
		e.After = nil
	}
	return e
}
