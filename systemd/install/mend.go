package install

import (
	"slices"

	"github.com/cleave-cri/cleave/systemd/install/transaction"
)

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
func (i Installer) Mend(r transaction.Record, w Wish, undone Undone) (Plan, error) {
	if undone == NothingLeft {
		p, err := Make(w)
		p.again, p.earlier, p.made = true, stillUp(r, p), r.Made
		return p, err
	}
	p := &planner{root: w.Root, plan: Plan{kind: kindInstall, again: true, made: r.Made, note: r.Note, Notes: slices.Concat(w.Kubelet.Notes, w.Notes)}}
	if err := p.kubelet(w); err != nil {
		return Plan{}, err
	}
	changed := map[string]bool{}
	for _, s := range p.plan.Steps {
		if s.Edit != nil {
			changed[s.Edit.Path] = true
		}
	}
	var ofKubelet, inEffect []transaction.Step
	for _, s := range r.Steps {
		switch {
		case s.Edit != nil && s.Edit.Purpose == purposeKubelet:
			now, err := transaction.Read(i.Place, s.Edit.Path)
			if err != nil {
				return Plan{}, err
			}
			if equal(now, s.Edit.After) && !changed[s.Edit.Path] {
				inEffect = append(inEffect, s)
			}
		case s.Edit == nil && slices.ContainsFunc(slices.Concat(s.Do, s.Undo), isKubeletCheck):
			ofKubelet = append(ofKubelet, s)
		default:
			p.plan.earlier = append(p.plan.earlier, s)
		}
	}
	if len(inEffect) > 0 && len(ofKubelet) > 0 {
		// When undoing, the kubelet is restarted after these, too.
		p.plan.earlier = append(append(p.plan.earlier, ofKubelet[0]), inEffect...)
	}
	return p.plan, nil
}

// stillUp are the steps of an install that enabled and started a package's units, unless a new plan
// repeats them. Such an install may have changed only the kubelet's files, so its units can outlast
// all its edits, and an uninstall has to stop them.
func stillUp(r transaction.Record, p Plan) (out []transaction.Step) {
	for _, s := range r.Steps {
		if s.Edit != nil && s.Edit.Purpose == purposeUnit {
			return nil
		}
		repeated := slices.ContainsFunc(p.Steps, func(again transaction.Step) bool { return again.Title == s.Title })
		if len(s.Do) > 0 && len(s.Undo) > 0 && !repeated {
			out = append(out, s)
		}
	}
	return out
}

func isKubeletCheck(a transaction.Action) bool {
	return a.Verb == VerbCheck && len(a.Args) > 0 && a.Args[0] == CheckKubelet
}
