package install_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/systemd/install"
	"github.com/cleave-cri/cleave/systemd/install/transaction"
)

var errPods = errors.New("pod shop/web")

// splitNode is a node whose containerd reads its drop-in at a restart, and has pods.
type splitNode struct {
	*node
	// loaded says that containerd has the split snapshotter, serving that cleave runs.
	loaded, serving bool
	// pods use that snapshotter. They come as soon as they can if early is set, and at the last moment if late is.
	pods, early, late bool
	// viewed says that a snapshot is in use without a container.
	viewed bool
}

func newSplitNode(t *testing.T, redirect bool) *splitNode {
	n := &splitNode{node: newNode(t, shapes()["config file"].files)}
	n.redirect = redirect
	return n
}

func (n *splitNode) hasDropIn() bool {
	_, err := os.Stat(n.root + n.wish().ContainerdPath)
	return err == nil
}

func (n *splitNode) Perform(ctx context.Context, a transaction.Action) error {
	err := n.node.Perform(ctx, a)
	switch {
	case err != nil:
	case a.String() == "restart containerd.service":
		n.pods = n.pods || n.late && n.loaded || n.early && n.hasDropIn()
		n.loaded = n.hasDropIn()
	case a.Verb == install.VerbRelease && n.viewed:
		return errors.Join(install.ErrInUse, errPods)
	case a.Verb == install.VerbRelease:
		n.pods = n.pods && n.early
	case slices.Contains(a.Args, "cleave.service"):
		n.serving = a.Verb == install.VerbStart
	}
	return err
}

func (n *splitNode) guarded() install.Installer {
	in := n.installer()
	in.Performer, in.InUse = n, func(_ context.Context, sockets []string) error {
		if !slices.Contains(sockets, n.wish().Runtime) || !slices.Contains(sockets, strings.TrimPrefix(containerd, "unix://")) {
			n.t.Errorf("it asks only on %q", sockets)
		}
		return map[bool]error{true: errPods}[n.pods]
	}
	return in
}

// refused checks that the pods have their snapshotter, and the kubelet its runtime.
func (n *splitNode) refused(err error) {
	n.t.Helper()
	if needsCleave := n.redirect || n.wish().Kubelet.Endpoint == cleave; !errors.Is(err, errPods) || !n.loaded || !n.hasDropIn() || n.serving != needsCleave {
		n.t.Fatalf("it ended with %v, after %q", err, n.did)
	}
}

// TestRollbackWithPods fails each action of an install. With pods on the split snapshotter it stays unfinished, and both
// commands that the error names work. Without them all is undone.
func TestRollbackWithPods(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct{ redirect, early, late, resume bool }{
		"no pods":                {},
		"pods":                   {early: true},
		"late pods, resume":      {late: true, resume: true},
		"redirect, no pods":      {redirect: true},
		"redirect, pods, resume": {redirect: true, early: true, resume: true},
		"redirect, late pods":    {redirect: true, late: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for at := 1; ; at++ {
				n := newSplitNode(t, tc.redirect)
				n.failAt, n.early, n.late = at, tc.early, tc.late
				before, in := n.files(), n.guarded()
				failure := in.Run(t.Context(), n.plan())
				if failure == nil {
					return
				}
				if n.pods {
					n.refused(failure)
					if r, err := in.Installed(); r != nil || err != nil || !strings.Contains(failure.Error(), "--resume") {
						t.Fatalf("after %v the record is %+v, %v", failure, r, err)
					}
					if n.early, n.late = false, false; tc.resume {
						if found, err := in.Resume(t.Context()); !found || err != nil || !n.serving {
							t.Fatalf("resuming after a failure at %d: %t, %v", at, found, err)
						}
					}
					n.pods, n.viewed = false, true
					n.refused(in.Run(t.Context(), n.undo()))
					n.pods, n.viewed = true, false
					if err := in.Run(t.Context(), n.undo()); err != nil {
						t.Fatal(err)
					}
				}
				n.same(before, fmt.Sprint("after a failure at ", at))
			}
		})
	}
}

// TestKilledBeforeContainerdRestarts: the drop-in is gone, and containerd goes on starting pods on the split snapshotter.
func TestKilledBeforeContainerdRestarts(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct{ uninstall, pods, late bool }{
		"rollback": {}, "rollback, pods": {pods: true},
		"uninstall": {uninstall: true}, "uninstall, pods": {uninstall: true, pods: true}, "uninstall, late pods": {uninstall: true, late: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := newSplitNode(t, false)
			cut := &splitNode{node: &node{t: t, root: t.TempDir()}, loaded: true, pods: tc.pods, early: tc.pods, late: tc.late}
			n.onAction = func() {
				if n.serving && n.failAt == 0 && !tc.uninstall {
					n.failAt = len(n.did)
				}
				if n.loaded && !n.hasDropIn() {
					if err := os.CopyFS(cut.root, os.DirFS(n.root)); err != nil {
						t.Fatal(err)
					}
				}
			}
			if n.guarded().Run(t.Context(), n.plan()) == nil {
				if err := n.guarded().Run(t.Context(), n.undo()); err != nil {
					t.Fatal(err)
				}
			}
			cut.onAction = func() {
				if tc.pods && !cut.loaded {
					t.Error("containerd was restarted without the snapshotter")
				}
			}
			if _, err := cut.guarded().Resume(t.Context()); cut.pods {
				cut.refused(err)
			} else if cut.loaded || cut.guarded().Ready() != nil || slices.Contains(cut.did, install.VerbRelease) != tc.uninstall {
				t.Errorf("it ended with %v, after %q", err, cut.did)
			}
		})
	}
}
