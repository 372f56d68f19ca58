package install_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/systemd/install"
	"github.com/cleave-cri/cleave/systemd/install/transaction"
)

// movePlan is an install that moves containerd's files, with the split snapshotter or without.
func (n *node) movePlan(split bool) install.Plan {
	n.t.Helper()
	w := n.wish()
	w.Disks = &install.Disks{Layout: "L", Copy: "copy", Use: "use", StateDir: "/var/lib/cleave", Kubelet: w.Kubelet.Service}
	if split {
		w.Disks.Images, w.Disks.Containers = "/mnt/i", "/mnt/c"
	} else {
		w.Setting.Roots, w.Setting.SnapshotterSockets, w.ContainerdDropIn = nil, nil, nil
	}
	p, err := install.Make(w)
	if err != nil {
		n.t.Fatal(err)
	}
	return p
}

// didInOrder reports whether these actions were among those performed, in this order.
func (n *node) didInOrder(actions ...string) bool {
	rest := n.did
	for _, action := range actions {
		at := slices.Index(rest, action)
		if at < 0 {
			return false
		}
		rest = rest[at+1:]
	}
	return true
}

func TestMoveDeletesOldCopiesLast(t *testing.T) {
	t.Parallel()
	for _, split := range []bool{false, true} {
		t.Run(fmt.Sprint("split ", split), func(t *testing.T) {
			t.Parallel()
			const restart = "restart containerd.service"
			files := shapes()["config file"].files
			n := newNode(t, files)
			before := n.files()
			if err := n.installer().Run(t.Context(), n.movePlan(split)); err != nil {
				t.Fatal(err)
			}
			actions := len(n.did)
			if !n.didInOrder("disks copy L", "disks use L", restart, "restart kubelet.service") || n.did[actions-1] != "disks free L" {
				t.Fatalf("the install did:\n%s", strings.Join(n.did, "\n"))
			}

			// Whatever fails before that, nothing is deleted, and a containerd that may have moved is moved back.
			for at := 1; at < actions; at++ {
				n := newNode(t, files)
				n.failAt = at
				if err := n.installer().Run(t.Context(), n.movePlan(split)); err == nil {
					t.Fatalf("the failure of action %d is not reported", at)
				}
				if n.didInOrder("disks free L") || n.didInOrder("disks use L") && !n.didInOrder("disks use L", "disks back L", restart) {
					t.Errorf("after the failure of action %d it did:\n%s", at, strings.Join(n.did, "\n"))
				}
				n.same(before, fmt.Sprint("after the failure of action ", at))
			}
		})
	}
}

func TestUndoStoppedAsksNothingBeforeContainerdStarts(t *testing.T) {
	t.Parallel()
	for _, split := range []bool{false, true} {
		t.Run(fmt.Sprint("split ", split), func(t *testing.T) {
			t.Parallel()
			n := newNode(t, shapes()["config file"].files)
			before := n.files()
			if err := n.installer().Run(t.Context(), n.movePlan(split)); err != nil {
				t.Fatal(err)
			}
			n.did = nil
			p, err := n.installer().UndoStopped("containerd.service", transaction.Step{Do: []transaction.Action{{Verb: install.VerbDisks, Args: []string{"abandon", "L"}}}})
			if err == nil {
				err = n.installer().Run(t.Context(), p)
			}
			if err != nil {
				t.Fatal(err)
			}
			first := slices.IndexFunc(n.did, func(a string) bool {
				return strings.HasPrefix(a, install.VerbRestart) || strings.HasPrefix(a, install.VerbCheck) || a == install.VerbRelease
			})
			if !n.didInOrder("disks abandon L", "restart containerd.service", "restart kubelet.service") || n.did[first] != "restart containerd.service" {
				t.Errorf("the uninstall did:\n%s", strings.Join(n.did, "\n"))
			}
			n.same(before, "after the uninstall")
		})
	}
}
