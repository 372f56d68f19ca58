package install_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/systemd"
	"github.com/cleave-cri/cleave/systemd/install"
)

// TestAnotherModeBesideTheSnapshotter: neither half of the change touches containerd or the snapshotter, a failure at any
// step changes nothing, and an uninstall afterwards restores every file.
func TestAnotherModeBesideTheSnapshotter(t *testing.T) {
	t.Parallel()
	for name, s := range shapes() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := newNode(t, s.files)
			writeFile(t, n.root+"/etc/cleave/config.yaml", "version: 1\n")
			before := n.files()
			run := func(plan func() (install.Plan, error)) {
				t.Helper()
				was := n.files()
				for at := 1; ; at++ {
					n.did, n.failAt = nil, at
					p, err := plan()
					if err != nil {
						t.Fatal(err)
					}
					if n.installer().Run(t.Context(), p) == nil {
						break
					}
					n.same(was, fmt.Sprint("after a failure at ", at))
				}
				n.failAt = 0
			}
			run(func() (install.Plan, error) { return n.plan(), nil })
			for _, mode := range []string{"crio", "observe", "cri"} {
				run(n.installer().UndoProxy)
				did := strings.Join(n.did, ", ")
				r, err := n.installer().Installed()
				if err != nil || r == nil || !install.OnlySnapshotter(*r) {
					t.Fatalf("the record is %+v, %v", r, err)
				}
				w, up := n.wish(), install.UnitState{Enabled: true, Active: true}
				w.Mode, w.Setting.HostMounts, w.States = mode, mode == "crio", map[string]install.UnitState{systemd.SnapshotterService: up, systemd.SnapshotterSocket: up}
				run(func() (install.Plan, error) { return n.installer().Complete(*r, w) })
				if did += strings.Join(n.did, ", "); strings.Contains(did, "containerd.service") || strings.Contains(did, "snapshot") || !strings.Contains(did, "start cleave.service") {
					t.Errorf("to mode %s: %s", mode, did)
				}
			}
			run(func() (install.Plan, error) { return n.undo(), nil })
			n.same(before, "after the uninstall")
		})
	}
}

// TestRedo: an install whose rollback has failed halfway, as at a shutdown, can still be completed and then uninstalled.
func TestRedo(t *testing.T) {
	t.Parallel()
	for name, s := range shapes() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			whole, n := newNode(t, s.files), newNode(t, s.files)
			before := n.files()
			if err := whole.installer().Run(t.Context(), whole.plan()); err != nil {
				t.Fatal(err)
			}
			n.onAction = func() { n.failAt = max(len(whole.did), len(n.did)) } // the last action, and all after it
			if n.installer().Run(t.Context(), n.plan()) == nil || !n.installer().Installing() {
				t.Fatal("it was not interrupted")
			}
			n.onAction, n.failAt = nil, 0
			if found, err := n.installer().Redo(t.Context()); !found || err != nil {
				t.Fatal(found, err)
			}
			n.same(whole.files(), "after the redo")
			if err := n.installer().Run(t.Context(), n.undo()); err != nil {
				t.Fatal(err)
			}
			n.same(before, "after the uninstall")
		})
	}
}
