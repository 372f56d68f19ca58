package install_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/systemd/install"
	"github.com/cleave-cri/cleave/systemd/install/endpoint"
)

// TestOverwrittenFiles: a node that rewrites the kubelet's files, at a boot for example, has
// silently undone the install. The same command restores it, and an uninstall then leaves the files
// that the node had written.
func TestOverwrittenFiles(t *testing.T) {
	t.Parallel()
	cases := shapes()
	for name, s := range shapes() {
		const instance = "var/lib/kubelet/instance-config.yaml"
		if _, ok := s.changed[instance]; ok {
			delete(s.changed, instance)
			cases[name+", which is not overwritten"] = s
		}
	}
	for name, s := range cases {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := newNode(t, s.files)
			before := n.files()
			if err := n.installer().Run(t.Context(), n.plan()); err != nil {
				t.Fatal(err)
			}
			installed := n.files()
			for file := range s.changed {
				path := filepath.Join(n.root, file)
				if text, was := s.files[file]; !was {
					if err := os.Remove(path); err != nil {
						t.Fatal(err)
					}
				} else if err := os.WriteFile(path, []byte(text), 0o640); err != nil {
					t.Fatal(err)
				}
			}
			mend := func() install.Plan {
				t.Helper()
				r, err := n.installer().Installed()
				if err != nil || r == nil {
					t.Fatal(r, err)
				}
				w := n.wish()
				undone, err := n.installer().Undone(*r, endpoint.Same(w.Kubelet.Endpoint, cleave))
				if err != nil || undone != install.KubeletWentBack {
					t.Fatalf("%d, %v", undone, err)
				}
				p, err := n.installer().Mend(*r, w, undone)
				if err != nil {
					t.Fatal(err)
				}
				return p
			}
			// Whatever fails, the rest of the install stays, and a new attempt is possible.
			writtenOver := n.files()
			for at := 1; ; at++ {
				n.did, n.failAt = nil, at
				err := n.installer().Run(t.Context(), mend())
				if err == nil {
					if at < 3 {
						t.Errorf("only %d failures could be made", at-1)
					}
					break
				}
				n.same(writtenOver, fmt.Sprintf("after a failure at %d", at))
			}
			n.failAt = 0
			n.same(installed, "when it is mended")
			if strings.Contains(strings.Join(n.did, "\n"), "containerd.service") {
				t.Errorf("containerd was restarted: %q", n.did)
			}
			r, err := n.installer().Installed()
			if err != nil {
				t.Fatal(err)
			}
			if undone, err := n.installer().Undone(*r, true); err != nil || undone != install.Whole {
				t.Errorf("afterwards: %d, %v", undone, err)
			}
			if err := n.installer().Run(t.Context(), n.undo()); err != nil {
				t.Fatal(err)
			}
			n.same(before, "after the uninstall")
		})
	}
}

// TestNothingLeft: if /etc is recreated at each boot only the record stays, and the install is done
// completely again.
func TestNothingLeft(t *testing.T) {
	t.Parallel()
	s := shapes()["config file"]
	n := newNode(t, s.files)
	before := n.files()
	if err := n.installer().Run(t.Context(), n.plan()); err != nil {
		t.Fatal(err)
	}
	installed := n.files()
	if err := os.RemoveAll(filepath.Join(n.root, "etc")); err != nil { //nolint:forbidigo // a test's own
		t.Fatal(err)
	}
	fresh := newNodeAt(t, n.root, s.files)
	r, err := fresh.installer().Installed()
	if err != nil {
		t.Fatal(err)
	}
	undone, err := fresh.installer().Undone(*r, false)
	if err != nil || undone != install.NothingLeft {
		t.Fatalf("%d, %v", undone, err)
	}
	p, err := fresh.installer().Mend(*r, fresh.wish(), undone)
	if err != nil {
		t.Fatal(err)
	}
	if err := fresh.installer().Run(t.Context(), p); err != nil {
		t.Fatal(err)
	}
	fresh.same(installed, "when it is installed again")
	if err := fresh.installer().Run(t.Context(), fresh.undo()); err != nil {
		t.Fatal(err)
	}
	fresh.same(before, "after the uninstall")
}
