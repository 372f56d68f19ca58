package install

import (
	"bytes"
	"path/filepath"
	"slices"

	"github.com/cleave-cri/cleave/systemd"
	"github.com/cleave-cri/cleave/systemd/install/transaction"
)

// MakeOffline plans an install on a node that does not run, with a unit that checks it at the first
// boot. The plan has all actions of [Make], because an uninstall reverses them on a running node.
// Its performer has to enable and disable units, and to skip all else.
func MakeOffline(w Wish) (Plan, error) {
	rest, err := Make(w)
	if err != nil {
		return Plan{}, err
	}
	unit, err := systemd.Unit(systemd.FirstBoot, w.Executable)
	if err != nil {
		return Plan{}, err
	}
	if w.ContainerdDropIn != nil {
		unit.Content = bytes.Replace(unit.Content, []byte("Wants="), []byte("Wants="+systemd.SnapshotterService+" "), 1)
	}
	// First, so that it is undone last: it has to run again after an interrupted uninstall.
	p := &planner{root: w.Root}
	p.add(transaction.Step{Title: "make systemd reload its units", Undo: do(VerbDaemonReload)})
	written, err := p.edit(newFile(filepath.Join(systemd.AdminDir, unit.Name), unit.Content, purposeUnit))
	if err != nil {
		return Plan{}, err
	}
	if written != nil {
		p.add(*written)
	}
	if err := p.untilJoined(w); err != nil {
		return Plan{}, err
	}
	p.add(transaction.Step{Title: "enable " + unit.Name, Do: do(VerbEnable, unit.Name), Undo: do(VerbDisable, unit.Name)})
	rest.Steps, rest.offline = slices.Concat(p.plan.Steps, rest.Steps), true
	return rest, nil
}

func (p *planner) untilJoined(w Wish) error {
	if w.KubeletConfig == "" {
		return nil
	}
	dropIns, err := systemd.UntilJoined(w.Kubelet.Service, w.KubeletConfig)
	if err != nil {
		return err
	}
	var edits []transaction.Edit
	for _, f := range dropIns {
		edits = append(edits, dropInEdit(f))
	}
	steps, err := p.edits(edits)
	p.plan.Steps = append(p.plan.Steps, steps...)
	return err
}

// shown reports whether a step does anything when the plan runs.
func (p Plan) shown(s transaction.Step) bool {
	return s.Edit != nil || len(s.Do) > 0 && (!p.offline || s.Do[0].Verb == VerbEnable || s.Do[0].Verb == VerbDisks && s.Do[0].Args[0] == DisksUse)
}
