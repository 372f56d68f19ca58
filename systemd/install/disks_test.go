package install_test

import (
	"errors"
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

// givingUp is a node with a move, and an uninstall whose repair takes effect with the action "disks abandon".
func givingUp(t *testing.T, undo ...transaction.Action) (_ *node, _ install.Installer, _ install.Plan, uninstalled func()) {
	t.Helper()
	n := newNode(t, shapes()["config file"].files)
	before := n.files()
	if err := n.installer().Run(t.Context(), n.movePlan(true)); err != nil {
		t.Fatal(err)
	}
	n.did = nil
	in := n.installer()
	in.Repaired = func() bool { return slices.Contains(n.did, "disks abandon") }
	disks := func(what string) transaction.Action {
		return transaction.Action{Verb: install.VerbDisks, Args: []string{what}}
	}
	p, err := in.UndoStopped("containerd.service", transaction.Step{Do: []transaction.Action{disks("copy"), disks("abandon")}, Undo: undo})
	if err != nil {
		t.Fatal(err)
	}
	p.Steps = append(p.Steps, transaction.Step{Do: []transaction.Action{disks("tidy")}})
	return n, in, p, func() { n.same(before, "after the uninstall") }
}

func TestGivingUpADiskOnlyGoesForward(t *testing.T) {
	t.Parallel()
	for at := 2; ; at++ {
		n, in, p, uninstalled := givingUp(t)
		n.failAt = at
		err := in.Run(t.Context(), p)
		if len(n.did) < at {
			return
		}
		if !errors.Is(err, errInjected) || !strings.Contains(err.Error(), "run `cleave uninstall --yes`") || strings.Contains(err.Error(), "restored") {
			t.Fatalf("the failure of action %d is reported as: %v", at, err)
		}
		if _, err := in.Revert(t.Context()); !errors.Is(err, transaction.ErrNoWayBack) || len(n.did) != at {
			t.Fatalf("after the failure of action %d a revert says %v, and it did %q", at, err, n.did[at:])
		}
		if err := in.Ready(); !errors.Is(err, transaction.ErrUnfinished) || strings.Contains(err.Error(), "--revert") {
			t.Fatalf("after the failure of action %d other commands say: %v", at, err)
		}
		rest, found := in.Rest()
		if !found {
			t.Fatalf("after the failure of action %d no steps remain", at)
		}
		if err := in.Run(t.Context(), rest); err != nil || n.did[len(n.did)-1] != "disks tidy" || in.Ready() != nil {
			t.Fatalf("after the failure of action %d the rest did %q: %v", at, n.did[at:], err)
		}
		uninstalled()
	}
}

func TestUndoStoppedRollsBackWhileNothingIsLost(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		failAt int
		undo   []transaction.Action
	}{
		"before the repair takes effect": {failAt: 1},
		"a repair that can be undone":    {failAt: 4, undo: []transaction.Action{{Verb: install.VerbDisks, Args: []string{install.DisksUse}}}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n, in, p, _ := givingUp(t, tc.undo...)
			installed := n.files()
			n.failAt = tc.failAt
			if _, rolledBack := errors.AsType[*transaction.Failure](in.Run(t.Context(), p)); !rolledBack || in.Ready() != nil {
				t.Errorf("it was not rolled back: %v", in.Ready())
			}
			n.same(installed, "after the failure")
		})
	}
}
