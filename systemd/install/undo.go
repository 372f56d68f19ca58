package install

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/cleave-cri/cleave/systemd/install/transaction"
)

// Undo plans an uninstall, from the record of the install and the present files. A file that is as
// the install left it is restored byte for byte. In a file that was changed since, only the
// kubelet's endpoint, mode crio and the snapshotter's roots are restored. inUse are the containers that use the split snapshotter: if there
// are any, the uninstall is refused. It also undoes an unfinished install that has got as far as that snapshotter.
func (i Installer) Undo(inUse []string) (Plan, error) {
	if p, found := i.undoUnfinished(); found && len(inUse) == 0 {
		return p, nil
	}
	r, err := i.undoable()
	if err != nil {
		return Plan{}, err
	}
	if err := refused("containers use the split snapshotter; remove their pods (kubectl drain) and try again", inUse); err != nil {
		return Plan{}, err
	}
	return i.reversed(Plan{kind: kindUninstall, leave: r.Made}, r.Steps)
}

// undoable is the record of the install, if it can be undone now.
func (i Installer) undoable() (transaction.Record, error) {
	if err := i.Ready(); err != nil {
		return transaction.Record{}, err
	}
	r, err := i.Installed()
	if err != nil || r == nil {
		return transaction.Record{}, cmp.Or(err, ErrNotInstalled)
	}
	return *r, nil
}

// reversed adds to a plan what undoes steps of an install.
func (i Installer) reversed(p Plan, steps []transaction.Step) (Plan, error) {
	var reasons []string
	has := history{steps: asFirstInstall(steps)} // a power cut may have kept an update from amending the record
	_, edits := has.edits()
	for _, s := range slices.Backward(has.steps) {
		step := transaction.Step{Title: s.UndoTitle(), Do: s.Undo, Undo: s.Do}
		if is(purposeContainerd)(s) {
			p.Steps = append(p.Steps, releaseStep())
		}
		if s.Edit != nil {
			edit, note, err := i.reverse(edits[s.Edit.Path])
			delete(edits, s.Edit.Path)
			if err != nil {
				reasons = append(reasons, err.Error())
				continue
			}
			if note != "" {
				p.Notes = append(p.Notes, note)
			}
			step.Edit = edit
		}
		if step.Edit != nil || len(step.Do) > 0 || len(step.Undo) > 0 {
			p.Steps = append(p.Steps, step)
		}
	}
	return p, refused("files were edited since the install", reasons)
}

// reverse is the edit that undoes those of one file; nil if there is nothing to do, with a note if users would not expect that.
func (i Installer) reverse(edits []transaction.Edit) (_ *transaction.Edit, note string, _ error) {
	if len(edits) == 0 {
		return nil, "", nil
	}
	back := edits[len(edits)-1].Reversed()
	now, err := transaction.Read(i.Place, back.Path)
	if err != nil {
		return nil, "", err
	}
	back.Before, back.After = now, now
	for _, e := range slices.Backward(edits) {
		if back.After, note, err = restore(e, back.After); err != nil {
			return nil, "", err
		}
	}
	if equal(back.Before, back.After) {
		return nil, note, nil
	}
	return &back, "", nil
}

// restore returns the content of a file without one edit of an install. The note says why it is the present one.
func restore(e transaction.Edit, now *[]byte) (_ *[]byte, note string, _ error) {
	switch {
	case equal(now, e.After), equal(now, e.Before):
		return e.Before, "", nil
	case now == nil:
		return nil, e.Path + " no longer exists", nil
	case e.Purpose == purposeRedirect:
		return nil, "", fmt.Errorf("%s was edited: move your changes to another file, then try again", e.Path)
	case e.Purpose == purposeContainerd:
		return nil, "", fmt.Errorf("%s was edited: remove it, or replace it with `cleave containerd-config --write`", e.Path)
	case e.Purpose == purposeKubelet:
		return restoreEndpoint(e, now)
	case e.Purpose == purposeConfig && e.After != nil:
		now = restoreDiskSettings(e, now)
	}
	return now, e.Path + " was edited since the install and stays unchanged", nil
}

// diskSetting matches the lines of cleave's configuration that would mislead on a node without the install.
var diskSetting = regexp.MustCompile(`(?m)^(mode: crio| +imageRoot: .*| +containerRoot: .*)\n`)

// restoreDiskSettings takes those of these lines back that the install has written and that are unchanged.
func restoreDiskSettings(e transaction.Edit, now *[]byte) *[]byte {
	text, before := "\n"+string(*now), "\n"
	if e.Before != nil {
		before += string(*e.Before)
	}
	for _, line := range diskSetting.FindAllString(string(*e.After), -1) {
		key, _, _ := strings.Cut(line, ":")
		former := regexp.MustCompile(`(?m)^` + key + `:.*\n`).FindString(before)
		text = strings.Replace(text, "\n"+line, "\n"+former, 1)
	}
	return new([]byte(text[1:]))
}

// restoreEndpoint restores only the endpoint in a file that was changed since.
func restoreEndpoint(e transaction.Edit, now *[]byte) (_ *[]byte, note string, _ error) {
	text := string(*now)
	switch n := strings.Count(text, e.New); {
	case n == 0:
		return now, e.Path + " no longer has cleave's socket and stays unchanged", nil
	case n > 1:
		return nil, "", fmt.Errorf("%s has cleave's socket %d times: change it back to %s by hand", e.Path, n, e.Old)
	case e.Before == nil:
		return nil, "", fmt.Errorf("%s was created by cleave and has additions: move them to another file and delete this one", e.Path)
	case e.Old != "":
		return new([]byte(strings.Replace(text, e.New, e.Old, 1))), "", nil
	}
	restored := []byte{}
	for line := range strings.Lines(text) {
		if !strings.Contains(line, e.New) {
			restored = append(restored, line...)
		}
	}
	return &restored, "", nil
}

func equal(a, b *[]byte) bool {
	if a == nil || b == nil {
		return a == b
	}
	return string(*a) == string(*b)
}
