package install_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/systemd/install"
)

// TestRollbackWithPods fails each action of an install. Once containerd has the split snapshotter, pods keep it
// there until an uninstall; before that, or without pods, all is undone.
func TestRollbackWithPods(t *testing.T) {
	t.Parallel()
	errPods := errors.New("pod shop/web")
	for name, tc := range map[string]struct {
		redirect bool
		users    error
	}{"pods": {false, errPods}, "no pods": {false, nil}, "redirect, pods": {true, errPods}, "redirect, no pods": {true, nil}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for at := 1; ; at++ {
				n := newNode(t, shapes()["config file"].files)
				n.redirect, n.failAt = tc.redirect, at
				before, in, runtime := n.files(), n.installer(), n.wish().Runtime
				in.InUse = func(_ context.Context, socket string) error {
					if socket != runtime {
						t.Errorf("it asks on %s, and containerd is on %s", socket, runtime)
					}
					return tc.users
				}
				failure := in.Run(t.Context(), n.plan())
				if failure == nil {
					return
				}
				if tc.users != nil && slices.Contains(n.did[:at], "restart containerd.service") {
					undone := strings.Join(n.did[at:], ", ")
					if !errors.Is(failure, errPods) || strings.Contains(undone, "containerd.service") || strings.Contains(undone, "snapshot") || tc.redirect && undone != "" {
						t.Errorf("after a failure at %d it did %q: %v", at, undone, failure)
					}
					if r, err := in.Installed(); err != nil || r == nil || install.OnlySnapshotter(*r) == tc.redirect || n.wish().Kubelet.Endpoint == cleave {
						t.Fatalf("after a failure at %d the record is %+v, %v", at, r, err)
					}
					if err := in.Run(t.Context(), n.undo()); err != nil {
						t.Fatal(err)
					}
				}
				n.same(before, fmt.Sprint("after a failure at ", at))
			}
		})
	}
}
