package install

import (
	"fmt"
	"path/filepath"
	"slices"

	"github.com/cleave-cri/cleave/systemd"
	"github.com/cleave-cri/cleave/systemd/install/transaction"
)

// history is what a node's record says. It is zero on a node without cleave.
type history struct {
	installed bool
	steps     []transaction.Step
	note      map[string]string
}

func historyOf(r *transaction.Record) history {
	if r == nil {
		return history{}
	}
	return history{installed: true, steps: asFirstInstall(r.Steps), note: r.Note}
}

// isAction returns a test for the actions with a verb whose arguments begin with some words.
func isAction(verb string, words ...string) func(transaction.Action) bool {
	return func(a transaction.Action) bool {
		return a.Verb == verb && len(a.Args) >= len(words) && slices.Equal(a.Args[:len(words)], words)
	}
}

// is returns a test for the steps that edit a file for a purpose.
func is(purpose string) func(transaction.Step) bool {
	return func(s transaction.Step) bool { return s.Edit != nil && s.Edit.Purpose == purpose }
}

// did returns the other arguments of the last action that begins so. found is false if the install has done none.
func (h history) did(verb string, words ...string) (args []string, found bool) {
	for _, s := range slices.Backward(h.steps) {
		if at := slices.IndexFunc(s.Do, isAction(verb, words...)); at >= 0 {
			return s.Do[at].Args[len(words):], true
		}
	}
	return nil, false
}

func (h history) moved() bool {
	_, found := h.did(VerbDisks, DisksUse)
	return found
}

// checkedAtFirstBoot reports whether the install was made offline.
func (h history) checkedAtFirstBoot() bool {
	_, found := h.did(VerbEnable, systemd.FirstBoot)
	return found
}

// endpoint is the one that the install has given the kubelet; empty if it has given none.
func (h history) endpoint() string {
	if args, found := h.did(VerbCheck, CheckKubelet); found {
		return args[0]
	}
	return ""
}

// edits returns the edits of each file in their order, and the files' paths in the order of their first edits. The records of
// older releases may have several for one file.
func (h history) edits() (paths []string, byPath map[string][]transaction.Edit) {
	byPath = map[string][]transaction.Edit{}
	for _, s := range h.steps {
		if s.Edit == nil {
			continue
		}
		if byPath[s.Edit.Path] == nil {
			paths = append(paths, s.Edit.Path)
		}
		byPath[s.Edit.Path] = append(byPath[s.Edit.Path], *s.Edit)
	}
	return paths, byPath
}

// allows returns [ErrInstalled] if the wanted state can't be reached under running pods.
func (h history) allows(w Wish) error {
	layout, moved := h.did(VerbDisks, DisksUse)
	_, inPlace := h.did(VerbCheck, CheckPlace)
	split := slices.ContainsFunc(h.steps, is(purposeContainerd))
	var what string
	switch {
	case !h.installed:
		return nil
	case moved && (w.Disks == nil || w.Disks.Layout != layout[0]):
		what = "with other disks"
	case split && w.ContainerdDropIn == nil:
		what = "with the split snapshotter"
	case moved && !split && w.ContainerdDropIn != nil:
		what = "with images and writable layers on one disk"
	case slices.ContainsFunc(h.steps, is(purposeRedirect)) != (w.Redirect != nil), inPlace != (w.Place != nil):
		what = "on another socket"
	default:
		return nil
	}
	return fmt.Errorf("%w, %s: first run `cleave uninstall --yes`", ErrInstalled, what)
}

func ofOptions(path string) bool { return filepath.Base(path) == systemd.OptionsDropIn }

func replacesOptions(s transaction.Step) bool {
	return s.Edit != nil && ofOptions(s.Edit.Path) && s.Edit.Before != nil
}

// asFirstInstall returns steps without the drop-ins that [Installer.Update] has replaced or deleted. Those were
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
