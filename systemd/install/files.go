package install

import (
	"bytes"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cleave-cri/cleave/systemd"
	"github.com/cleave-cri/cleave/systemd/install/transaction"
)

// A group is the files that take effect together.
type group int

const (
	ofFirstBoot group = iota
	// ofCleave are cleave's units and its configuration.
	ofCleave
	// ofDisks are the drop-ins that mount the disks.
	ofDisks
	ofContainerd
	ofKubelet
)

// file is one file of the node. Each content is nil if there is no such file.
type file struct {
	path, purpose string
	group         group
	// original is what an uninstall leaves.
	original, present, wanted *[]byte
	// oldEndpoint and newEndpoint are set for a file of the kubelet.
	oldEndpoint, newEndpoint string
}

func newFile(path string, content []byte, purpose string, g group) file {
	f := file{path: path, purpose: purpose, group: g}
	if content != nil {
		f.wanted = &content
	}
	return f
}

// unitFile is a unit or a drop-in. One without content is not wanted.
func unitFile(f systemd.File, g group) file {
	purpose := purposeUnit
	if ofOptions(f.Name) {
		purpose = purposeConfig // so that [Installer.UndoProxy] of an older release removes it
	}
	return newFile(filepath.Join(systemd.AdminDir, f.Name), f.Content, purpose, g)
}

func unitFiles(list []systemd.File, g group) (out []file) {
	for _, f := range list {
		out = append(out, unitFile(f, g))
	}
	return out
}

// wantedFiles returns each file that the wanted state or the record names, with its three contents. The notes name those that
// stay although they differ.
func wantedFiles(w Wish, has history) (files []file, notes []string, _ error) {
	for _, source := range []func(Wish, history) ([]file, error){firstBootFiles, cleaveFiles, disksFiles, containerdFiles, kubeletFiles} {
		more, err := source(w, has)
		if err != nil {
			return nil, nil, err
		}
		files = append(files, more...)
	}
	wanted := len(files)
	paths, edits := has.edits()
	for _, path := range paths {
		if !slices.ContainsFunc(files, func(f file) bool { return f.path == path }) {
			files = append(files, recordedFile(edits[path]))
		}
	}
	if err := readPresent(w.Root, files); err != nil {
		return nil, nil, err
	}
	for at := range files {
		f := &files[at]
		if note := f.applyHistory(edits[f.path], w, at < wanted); note != "" {
			notes = append(notes, note)
		}
	}
	return files, notes, nil
}

// readPresent reads files, as those of a node without cleave.
func readPresent(root string, files []file) error {
	for at, f := range files {
		present, err := readFile(root, f.path)
		if err != nil {
			return err
		}
		files[at].present, files[at].original = present, present
	}
	return nil
}

// recordedFile is a file that only the record names.
func recordedFile(edits []transaction.Edit) file {
	last := edits[len(edits)-1]
	f := file{path: last.Path, purpose: last.Purpose, group: ofCleave, oldEndpoint: edits[0].Old, newEndpoint: last.New}
	switch name := filepath.Base(f.path); {
	case f.purpose == purposeKubelet:
		f.group = ofKubelet
	case name == systemd.FirstBoot, name == systemd.JoinDropIn:
		f.group = ofFirstBoot
	}
	return f
}

// applyHistory sets the original content of a file that an install has edited. isWanted says that the wanted state names the
// file; otherwise it goes back to that content. A file that cleave has written whole stays if someone has changed it since, and
// the note says so.
func (f *file) applyHistory(edits []transaction.Edit, w Wish, isWanted bool) (note string) {
	if len(edits) == 0 {
		return ""
	}
	first, last := edits[0], edits[len(edits)-1]
	asRecorded := func() { f.original, f.present, f.wanted = first.Before, last.After, last.After }
	if f.group == ofFirstBoot && !w.Offline { // the first boot has deleted some of them
		asRecorded()
		return ""
	}
	shared := f.group == ofKubelet || f.path == w.ConfigPath
	edited := f.present != nil && !equal(f.present, last.After) && !equal(f.present, first.Before)
	if edited && !shared {
		if !equal(f.present, f.wanted) {
			note = f.path + " was edited since the install and stays unchanged; to get cleave's, delete it and run the install again"
		}
		asRecorded()
		return note
	}
	if fitsAsEdited := edited && f.path == w.ConfigPath && equal(f.present, f.wanted); fitsAsEdited { // the edit may be taken back
		asRecorded()
		return ""
	}
	for _, e := range slices.Backward(edits) {
		restored, _, err := restore(e, f.original)
		if err != nil { // the uninstall will say what to do
			asRecorded()
			return ""
		}
		f.original = restored
	}
	if !equal(f.original, f.present) {
		f.oldEndpoint = first.Old
	}
	switch {
	case isWanted:
	case f.group == ofKubelet && w.setsEndpoint():
		f.wanted = f.present
	default:
		f.wanted = f.original
	}
	return ""
}

// setsEndpoint reports whether the kubelet is to get cleave's socket as its endpoint.
func (w Wish) setsEndpoint() bool { return w.Mode != "observe" && w.Redirect == nil && w.Place == nil }

// firstBootFiles are those of the check after an offline install.
func firstBootFiles(w Wish, has history) ([]file, error) {
	if !w.Offline || has.installed && !has.checkedAtFirstBoot() {
		return nil, nil
	}
	unit, err := systemd.Unit(systemd.FirstBoot, w.Executable)
	if err != nil {
		return nil, err
	}
	if w.ContainerdDropIn != nil {
		unit.Content = bytes.Replace(unit.Content, []byte("Wants="), []byte("Wants="+systemd.SnapshotterService+" "), 1)
	}
	files := []file{unitFile(unit, ofFirstBoot)}
	if w.KubeletConfig == "" {
		return files, nil
	}
	dropIns, err := systemd.UntilJoined(w.Kubelet.Service, w.KubeletConfig)
	return append(files, unitFiles(dropIns, ofFirstBoot)...), err
}

// cleaveFiles are the units that no package has, their drop-ins, and the configuration.
func cleaveFiles(w Wish, has history) ([]file, error) {
	units, err := ownUnits(w, has)
	if err != nil {
		return nil, err
	}
	dropIns, err := systemd.DropIns(w.Setting)
	if err != nil {
		return nil, err
	}
	if w.Disks != nil {
		dropIns = slices.DeleteFunc(dropIns, func(f systemd.File) bool { return f.Name == systemd.RootsDropIn })
	}
	if w.divertsKubelet() {
		more, err := systemd.DivertUnits(w.Executable, w.Runtime)
		if err != nil {
			return nil, err
		}
		dropIns = append(dropIns, more...)
	}
	files := unitFiles(append(units, dropIns...), ofCleave)
	flags, err := systemd.PassthroughFlags(w.Setting.Listen, w.Runtime)
	if err != nil {
		return nil, err
	}
	if flags != nil {
		files = append(files, newFile(systemd.PassthroughFile, flags, purposeConfig, ofCleave))
	}
	config, err := configFile(w, !has.moved())
	return append(files, config), err
}

// divertsKubelet reports whether the kubelet has to use the runtime's own socket while calls pass through. One that takes the
// runtime for CRI-O evicts nothing without cleave's answers. Beside a split snapshotter without a move it would evict the wrong
// pods instead, because containerd names the disk of the images there.
func (w Wish) divertsKubelet() bool {
	unmovedSplit := w.ContainerdDropIn != nil && w.Disks == nil
	return w.Mode == "crio" && w.Kubelet.Service == systemd.Kubelet && !unmovedSplit
}

// ownUnits are those that the node does not have from a package.
func ownUnits(w Wish, has history) (own []systemd.File, _ error) {
	units, err := systemd.Units(w.Executable)
	if err != nil {
		return nil, err
	}
	_, recorded := has.edits()
	for _, u := range units {
		path := filepath.Join(systemd.AdminDir, u.Name)
		packaged, errPackaged := readFile(w.Root, filepath.Join(systemd.VendorDir, u.Name))
		override, errOverride := readFile(w.Root, path)
		if err := errors.Join(errPackaged, errOverride); err != nil {
			return nil, err
		}
		packageHasIt := equal(packaged, &u.Content) && override == nil
		// After the install a package's unit may be of another release than this program, and an override is the operator's.
		leftToPackage := has.installed && packaged != nil && recorded[path] == nil
		if !packageHasIt && !leftToPackage {
			own = append(own, u)
		}
	}
	return own, nil
}

// configFile sets the mode in cleave's configuration, the two endpoints if cleave takes containerd's place, and with moves what
// a move needs. It changes nothing else.
func configFile(w Wish, moves bool) (file, error) {
	present, err := readFile(w.Root, w.ConfigPath)
	if err != nil {
		return file{}, err
	}
	text := w.Example
	if present != nil {
		text = *present
	}
	var values []setting
	if moves || present == nil {
		values = w.Disks.settings()
	}
	if present == nil || w.ConfiguredMode != w.Mode {
		values = append(values, setting{key: "mode", value: w.Mode})
	}
	if r := w.Redirect; r != nil {
		values = append(values, setting{"runtime", "endpoint", "unix://" + r.To}, setting{"listen", "endpoint", "unix://" + r.From})
	}
	if l := w.Place; l != nil {
		values = append(values, setting{"runtime", "endpoint", "unix://" + l.Behind}, setting{"listen", "endpoint", "unix://" + w.Setting.Listen})
		if l.NodeFS != "" {
			values = append(values, setting{"filesystems", "nodefs", l.NodeFS})
		}
	}
	for _, v := range values {
		if text, err = v.put(text); err != nil {
			return file{}, fmt.Errorf("%s: %w", w.ConfigPath, err)
		}
	}
	return file{path: w.ConfigPath, purpose: purposeConfig, group: ofCleave, wanted: &text}, nil
}

// disksFiles are the drop-ins of a node whose containerd has files on other disks.
func disksFiles(w Wish, _ history) ([]file, error) {
	if w.Disks == nil {
		return nil, nil
	}
	units := systemd.DiskUsers{Containerd: w.ContainerdUnit, Snapshotter: w.Disks.Images != ""}
	if w.Mode != "observe" {
		units.Kubelet = w.Disks.Kubelet
	}
	dropIns, err := systemd.DisksDropIns(units, w.Executable, w.Disks.StateDir)
	return unitFiles(dropIns, ofDisks), err
}

// containerdFiles has the split snapshotter's drop-in last, so that it is undone first: its snapshots are removed through
// containerd while that is still on the socket in cleave's configuration, even after a power cut.
func containerdFiles(w Wish, _ history) (files []file, _ error) {
	if r := w.Redirect; r != nil {
		files = append(files, newFile(r.Path, r.DropIn, purposeRedirect, ofContainerd))
	}
	if w.ContainerdDropIn != nil {
		files = append(files, newFile(w.ContainerdPath, w.ContainerdDropIn, purposeContainerd, ofContainerd))
	}
	return files, nil
}

// kubeletFiles are those that have to change for the kubelet to get cleave's socket.
func kubeletFiles(w Wish, has history) (files []file, _ error) {
	if !w.setsEndpoint() {
		return nil, nil
	}
	if own, err := ownKubeletFile(w, has); own != nil || err != nil {
		return own, err
	}
	changes, err := w.Kubelet.Set(w.Endpoint)
	if err != nil {
		return nil, err
	}
	for _, c := range changes {
		present, err := readFile(w.Root, c.Path)
		if err != nil {
			return nil, err
		}
		if (present == nil) != (c.Before == nil) || present != nil && string(*present) != *c.Before {
			return nil, fmt.Errorf("%s: %w: run the command again", c.Path, transaction.ErrChanged)
		}
		f := newFile(c.Path, []byte(c.After), purposeKubelet, ofKubelet)
		f.oldEndpoint, f.newEndpoint = c.Old, c.New
		files = append(files, f)
	}
	return files, nil
}

// ownKubeletFile is the drop-in by which an install has given the kubelet its present endpoint, with the wanted one; nil if
// there is none.
func ownKubeletFile(w Wish, has history) ([]file, error) {
	for _, s := range has.steps {
		if !is(purposeKubelet)(s) || s.Edit.Before != nil || s.Edit.New != w.Kubelet.Endpoint {
			continue
		}
		present, err := readFile(w.Root, s.Edit.Path)
		if err != nil {
			return nil, err
		}
		if equal(present, s.Edit.After) {
			f := newFile(s.Edit.Path, []byte(strings.Replace(string(*present), s.Edit.New, w.Endpoint, 1)), purposeKubelet, ofKubelet)
			f.newEndpoint = w.Endpoint
			return []file{f}, nil
		}
	}
	return nil, nil
}
