package install

import (
	"cmp"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cleave-cri/cleave/systemd"
	"github.com/cleave-cri/cleave/systemd/install/endpoint"
	"github.com/cleave-cri/cleave/systemd/install/transaction"
)

// difference is what separates a node from the wanted state.
type difference struct {
	// installed says that the node has an install.
	installed bool
	// files has the edit of each file that differs.
	files map[group][]transaction.Edit
	// units are the states of cleave's units.
	units map[string]UnitState
	// enablesFirstBoot says that the unit of an offline install has to be enabled, and moves that containerd's files have to move.
	enablesFirstBoot, moves bool
	kubelet                 reconnection
}

// reconnection is a kubelet's change of its endpoint.
type reconnection struct {
	service, from, to string
	// fromCleave says that it uses a socket of cleave's before.
	fromCleave bool
}

// differences returns that of the node as it is, and that of the node as it would be without cleave.
func differences(w Wish, has history, files []file) (present, original difference) {
	present = difference{
		installed: has.installed, units: w.States,
		files:            editsOf(files, func(f file) *[]byte { return f.present }),
		enablesFirstBoot: w.Offline && !has.installed,
		moves:            w.Disks != nil && !has.moved(),
		kubelet:          reconnection{service: w.Kubelet.Service, from: w.Kubelet.Endpoint, to: w.Endpoint},
	}
	original = difference{
		units:            originalStates(w.States, has),
		files:            editsOf(files, func(f file) *[]byte { return f.original }),
		enablesFirstBoot: present.enablesFirstBoot || has.checkedAtFirstBoot(),
		moves:            w.Disks != nil,
		kubelet:          present.kubelet,
	}
	given := has.endpoint()
	switch {
	case given == "":
	case w.Mode == "observe":
		present.kubelet = reconnection{service: has.note[noteKubelet], from: given, to: has.note[noteEndpoint], fromCleave: true}
	case endpoint.Same(w.Kubelet.Endpoint, given):
		present.kubelet.fromCleave = true
		original.kubelet.from = cmp.Or(has.note[noteEndpoint], given)
	}
	return present, original
}

// editsOf returns the edits that give files their wanted content.
func editsOf(files []file, content func(file) *[]byte) map[group][]transaction.Edit {
	edits := map[group][]transaction.Edit{}
	for _, f := range files {
		if before := content(f); !equal(before, f.wanted) {
			edits[f.group] = append(edits[f.group], transaction.Edit{
				Path: f.path, Before: before, After: f.wanted, Mode: 0o644, Purpose: f.purpose, Old: f.oldEndpoint, New: f.newEndpoint,
			})
		}
	}
	return edits
}

// originalStates are the states of units without what the install has enabled and started.
func originalStates(states map[string]UnitState, has history) map[string]UnitState {
	original := map[string]UnitState{}
	for unit, state := range states {
		// A restart also has the action start, but no step that stops the unit for good.
		started := slices.ContainsFunc(has.steps, func(s transaction.Step) bool {
			return slices.ContainsFunc(s.Undo, func(a transaction.Action) bool { return a.Verb == VerbStop && slices.Contains(a.Args, unit) }) && len(s.Do) > 0
		})
		_, enabled := has.did(VerbEnable, unit)
		original[unit] = UnitState{Enabled: state.Enabled && !enabled, Active: state.Active && !started}
	}
	return original
}

// edit returns the edit for a purpose among those of a group; nil if there is none.
func (d difference) edit(g group, purpose string) *transaction.Edit {
	if at := slices.IndexFunc(d.files[g], func(e transaction.Edit) bool { return e.Purpose == purpose }); at >= 0 {
		return &d.files[g][at]
	}
	return nil
}

// changesSocket reports whether a file of cleave's socket unit differs.
func (d difference) changesSocket() bool {
	unit := filepath.Join(systemd.AdminDir, systemd.Socket)
	return slices.ContainsFunc(d.files[ofCleave], func(e transaction.Edit) bool { return strings.HasPrefix(e.Path, unit) })
}
