package install

import (
	"slices"

	"github.com/cleave-cri/cleave/systemd/install/transaction"
)

// noteFinal is in the note of an uninstall whose repair can't be undone.
const noteFinal = "final"

// UndoStopped is [Installer.Undo] for a node whose containerd can't start as it is installed. The step repair comes first, and
// takes the place of all that moves or releases containerd's files. Nothing is restarted or checked until all files are restored.
func (i Installer) UndoStopped(containerdUnit string, repair transaction.Step) (Plan, error) {
	r, err := i.undoable()
	if err != nil {
		return Plan{}, err
	}
	p, err := i.reversed(Plan{kind: kindUninstall, leave: r.Made}, r.Steps)
	if err != nil {
		return Plan{}, err
	}
	needsRuntime := func(a transaction.Action) bool {
		return slices.Contains([]string{VerbRestart, VerbCheck, VerbRelease, VerbDisks}, a.Verb)
	}
	steps, checks, kubelet := []transaction.Step{repair}, map[string][]transaction.Action{}, r.Note[noteKubelet]
	for _, s := range p.Steps {
		for _, a := range s.Do {
			if a.Verb == VerbCheck { // the last one of its kind has the restored socket
				checks[a.Args[0]] = []transaction.Action{a}
			}
		}
		if s.Edit != nil || !slices.ContainsFunc(slices.Concat(s.Do, s.Undo), needsRuntime) {
			steps = append(steps, withoutWaiting(s))
		}
	}
	reload := do(VerbDaemonReload)
	steps[0].Undo = slices.Concat(reload, repair.Undo)
	steps = append(steps, transaction.Step{Title: "start containerd on its own root", Do: slices.Concat(reload, do(VerbRestart, containerdUnit), checks[CheckRuntime])})
	if kubelet != "" {
		steps = append(steps, transaction.Step{Title: "connect the kubelet to the runtime again", Do: slices.Concat(do(VerbRestart, kubelet), checks[CheckKubelet])})
	}
	if p.Steps = steps; len(repair.Undo) == 0 {
		p.note = map[string]string{noteFinal: "true"}
	}
	return p, nil
}

// committed reports whether a transaction has no way back.
func (i Installer) committed(r transaction.Record) bool {
	return r.Note[noteFinal] != "" && i.Repaired != nil && i.Repaired()
}

// Rest plans the remaining steps of an unfinished uninstall that has no way back.
func (i Installer) Rest() (_ Plan, found bool) {
	t, err := transaction.Peek(i.Place)
	if err != nil || t == nil || !i.committed(t.Record()) {
		return Plan{}, false
	}
	return Plan{kind: kindUninstall, Steps: t.Remaining(false), resumes: true}, true
}

// withoutWaiting keeps a rollback from waiting for units that may have been unable to start before.
func withoutWaiting(s transaction.Step) transaction.Step {
	s.Undo = slices.Clone(s.Undo)
	for at, a := range s.Undo {
		if a.Verb == VerbStart {
			s.Undo[at].Args = append(slices.Clone(a.Args), "--no-block")
		}
	}
	return s
}
