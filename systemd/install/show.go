package install

import (
	"fmt"
	"io"
	"path/filepath"
	"strings"

	"github.com/cleave-cri/cleave/systemd"
	"github.com/cleave-cri/cleave/systemd/install/transaction"
)

// Write shows a plan: each file as a diff, each action on a line.
func (p Plan) Write(w io.Writer) error { return p.write(w, true) }

// WriteBrief is [Plan.Write] without the text of cleave's own units, which is most of a plan.
func (p Plan) WriteBrief(w io.Writer) error { return p.write(w, false) }

func (p Plan) write(w io.Writer, withUnits bool) error {
	var b strings.Builder
	n := 0
	for _, s := range p.Steps {
		if !p.shown(s) {
			continue // only for undoing
		}
		n++
		fmt.Fprintf(&b, "%d. %s\n", n, s.Title)
		if s.Edit != nil && (withUnits || !isOwnUnit(*s.Edit)) {
			b.WriteString(showEdit(*s.Edit))
		}
		for _, a := range s.Do {
			if a.Verb != VerbDisks { // the title says it
				fmt.Fprintf(&b, "   %s\n", showAction(a))
			}
		}
	}
	for _, note := range p.Notes {
		fmt.Fprintf(&b, "Note: %s.\n", note)
	}
	_, err := io.WriteString(w, b.String())
	return err
}

func isOwnUnit(e transaction.Edit) bool {
	isUnit := filepath.Dir(e.Path) == systemd.AdminDir && strings.HasPrefix(filepath.Base(e.Path), "cleave")
	createdOrDeleted := e.Before == nil || e.After == nil
	return isUnit && createdOrDeleted
}

func showAction(a transaction.Action) string {
	if a.Verb == VerbRelease {
		return "only unpacked image layers are deleted"
	}
	if a.Verb != VerbCheck {
		return "systemctl " + a.String()
	}
	is := func(check string, args int) bool { return len(a.Args) == 1+args && a.Args[0] == check }
	switch {
	case is(CheckCleave, 1):
		return "wait until containerd answers through " + a.Args[1]
	case is(CheckRuntime, 1):
		return "wait until containerd answers on " + a.Args[1]
	case is(CheckSnapshotter, 0):
		return "wait until the split snapshotter reports its status"
	case is(CheckKubelet, 2):
		return "wait until " + a.Args[2] + " keeps running with " + a.Args[1]
	case is(CheckPod, 1):
		return "start an empty pod through " + a.Args[1] + ", and remove it"
	case is(CheckPlace, 2):
		return "wait until " + a.Args[1] + " leads to cleave and no kubelet bypasses it"
	}
	return a.String()
}

func showEdit(e transaction.Edit) string {
	name := func(side string, text *[]byte) string {
		if text == nil {
			return "/dev/null"
		}
		return side + e.Path
	}
	text := func(b *[]byte) string {
		if b == nil {
			return ""
		}
		return string(*b)
	}
	var out strings.Builder
	for line := range strings.Lines(fmt.Sprintf("--- %s\n+++ %s\n%s", name("a", e.Before), name("b", e.After), diff(text(e.Before), text(e.After)))) {
		out.WriteString("   " + line)
	}
	return out.String()
}

// shown reports whether a step does anything when the plan runs.
func (p Plan) shown(s transaction.Step) bool {
	switch {
	case s.Edit != nil:
		return true
	case len(s.Do) == 0:
		return false
	case !p.offline:
		return true
	}
	return s.Do[0].Verb == VerbEnable || isAction(VerbDisks, DisksUse)(s.Do[0])
}
