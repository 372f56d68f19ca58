package install_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/systemd"
	"github.com/cleave-cri/cleave/systemd/install"
	"github.com/cleave-cri/cleave/systemd/install/transaction"
)

// TestUpdate: options that change after the install reach the units with a restart of cleave alone.
// A failure changes nothing, and an uninstall restores every file.
func TestUpdate(t *testing.T) {
	t.Parallel()
	none, leftovers := systemd.Setting{}, systemd.Setting{KubeletDir: "/var/lib/kubelet"}
	others := systemd.Setting{HostFolders: []string{"/var/crash"}, MemoryLimitBytes: 1 << 30}
	for name, settings := range map[string][]systemd.Setting{
		"added":          {none, leftovers},
		"changed":        {leftovers, others},
		"removed":        {leftovers, none},
		"back and forth": {none, others, leftovers, none, leftovers, others},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := newNode(t, shapes()["config file"].files)
			before, w := n.files(), n.wish()
			w.Setting.KubeletDir = settings[0].KubeletDir
			p, err := install.Make(w)
			if err == nil {
				err = n.installer().Run(t.Context(), p)
			}
			if err != nil {
				t.Fatal(err)
			}
			for i, s := range settings[1:] {
				if p := n.update(settings[i]); !p.Empty() {
					t.Errorf("without a change: %+v", p.Steps)
				}
				was := n.files()
				for n.failAt = 1; n.failAt <= 2; n.failAt++ {
					n.did = nil
					if n.installer().Run(t.Context(), n.update(s)) == nil {
						t.Fatal("it did not fail")
					}
					n.same(was, fmt.Sprint("after a failure at ", n.failAt))
				}
				n.did, n.failAt = nil, 0
				if err := n.installer().Run(t.Context(), n.update(s)); err != nil || !slices.Equal(n.did, []string{"daemon-reload", "try-restart cleave.service"}) {
					t.Fatalf("did %q: %v", n.did, err)
				}
				text := n.files()["etc/systemd/system/cleave.service.d/"+systemd.OptionsDropIn]
				if strings.Contains(text, "/var/lib/kubelet") != (s.KubeletDir != "") || strings.Contains(text, "CAP_LEASE") != (s.HostFolders != nil) {
					t.Errorf("for %+v the service has\n%s", s, text)
				}
			}
			for _, s := range n.record().Steps {
				if s.Edit != nil && s.Edit.Before != nil && before[s.Edit.Path[1:]] == "" {
					t.Errorf("the uninstall of an older release would restore %s, which the node did not have", s.Edit.Path)
				}
			}
			if err := n.installer().Run(t.Context(), n.undo()); err != nil {
				t.Fatal(err)
			}
			n.same(before, "after the uninstall")
		})
	}
}

func (n *node) record() transaction.Record {
	n.t.Helper()
	r, err := n.installer().Installed()
	if err != nil || r == nil {
		n.t.Fatal(r, err)
	}
	return *r
}

func (n *node) update(s systemd.Setting) install.Plan {
	n.t.Helper()
	p, err := n.installer().Update(n.record(), s, false)
	if err != nil {
		n.t.Fatal(err)
	}
	return p
}
