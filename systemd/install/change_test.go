package install_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/systemd"
	"github.com/cleave-cri/cleave/systemd/install"
	"github.com/cleave-cri/cleave/systemd/install/endpoint"
	"github.com/cleave-cri/cleave/systemd/install/transaction"
)

const (
	crio       = "unix:///var/run/crio/crio.sock"
	configFile = "etc/cleave/config.yaml"
)

// form is what a user may ask of an install.
type form struct {
	mode string
	// disks is none, split (only the snapshotter), both or apart.
	disks string
	// redirect and leftovers are the flag and the option. release stands for the text of containerd's drop-in.
	redirect, leftovers bool
	release             int
}

func randomForm(r *rand.Rand) form {
	f := form{
		mode: []string{"cri", "crio", "observe"}[r.IntN(3)], disks: []string{"none", "split", "both", "apart"}[r.IntN(4)],
		leftovers: r.IntN(2) == 0, release: r.IntN(2),
	}
	f.redirect = f.mode != "crio" && r.IntN(5) == 0
	return f
}

// liveNode also has the states of its units, and knows what its services have read.
type liveNode struct {
	*node
	units map[string]install.UnitState
	// kubeletHas is the endpoint of the running kubelet, and moved says that containerd's files are on other disks.
	kubeletHas string
	moved      bool
}

func newLiveNode(t *testing.T, s shape) *liveNode {
	n := &liveNode{node: newNode(t, s.files), units: map[string]install.UnitState{}}
	writeFile(t, filepath.Join(n.root, configFile), "version: 1\nmode: cri\n")
	n.kubeletHas = n.kubelet().Endpoint
	return n
}

func (n *liveNode) kubelet() endpoint.Finding {
	f, err := endpoint.Find(n.root)
	if err != nil {
		n.t.Fatal(err)
	}
	return f
}

func (n *liveNode) Perform(ctx context.Context, a transaction.Action) error {
	if err := n.node.Perform(ctx, a); err != nil {
		return err
	}
	for _, unit := range a.Args {
		state := n.units[unit]
		switch a.Verb {
		case install.VerbEnable, install.VerbDisable:
			state.Enabled = a.Verb == install.VerbEnable
		case install.VerbStart, install.VerbStop:
			state.Active = a.Verb == install.VerbStart
		}
		n.units[unit] = state
	}
	maps.DeleteFunc(n.units, func(_ string, s install.UnitState) bool { return s == install.UnitState{} })
	switch {
	case a.Verb == install.VerbRestart && a.Args[0] == n.kubelet().Service:
		n.kubeletHas = n.kubelet().Endpoint
	case a.Verb == install.VerbDisks && (a.Args[0] == install.DisksUse || a.Args[0] == install.DisksBack):
		n.moved = a.Args[0] == install.DisksUse
	case a.Verb == install.VerbCheck && a.Args[0] == install.CheckKubelet && endpoint.Socket(a.Args[1]) != endpoint.Socket(n.kubeletHas):
		return fmt.Errorf("the kubelet has %s instead of %s", n.kubeletHas, a.Args[1])
	}
	return nil
}

func (n *liveNode) live() install.Installer {
	in := n.installer()
	in.Performer = n
	return in
}

func (n *liveNode) wanted(f form) install.Wish {
	n.redirect = f.redirect
	w := n.wish()
	w.Mode, w.States = f.mode, maps.Clone(n.units)
	w.ContainerdDropIn = fmt.Appendf(nil, "version = 3 # %d\n", f.release)
	if f.leftovers {
		w.Setting.KubeletDir = "/var/lib/kubelet"
	}
	if f.disks == "none" || f.disks == "both" {
		w.Setting.Roots, w.Setting.SnapshotterSockets, w.ContainerdDropIn = nil, nil, nil
	}
	if f.disks == "both" || f.disks == "apart" {
		w.Disks = &install.Disks{Layout: f.disks, Copy: "copy", Use: "use", StateDir: "/var/lib/cleave", Kubelet: w.Kubelet.Service}
	}
	if f.disks == "apart" {
		w.Disks.Images, w.Disks.Containers = "/mnt/i", "/mnt/c"
	}
	switch f.mode {
	case "crio":
		w.Endpoint, w.Setting.Listen, w.Setting.HostMounts = crio, "/run/crio/crio.sock", true
	case "observe":
		w.Kubelet = endpoint.Finding{}
	}
	return w
}

// reach brings the node to a form, by way of an uninstall if the plan asks for one. With failAt that action of the change fails.
func (n *liveNode) reach(f form, failAt int) (reached bool) {
	p, err := n.live().Change(n.wanted(f))
	if errors.Is(err, install.ErrInstalled) {
		n.uninstall()
		p, err = n.live().Change(n.wanted(f))
	}
	if err != nil {
		n.t.Fatalf("plan %+v: %v", f, err)
	}
	if p.Empty() {
		return true
	}
	files, units, kubelet, moved := n.files(), maps.Clone(n.units), n.kubeletHas, n.moved
	n.did, n.failAt = nil, failAt
	err = n.live().Run(n.t.Context(), p)
	if n.failAt = 0; err == nil {
		return true
	}
	if failure, _ := errors.AsType[*transaction.Failure](err); !errors.Is(err, errInjected) || len(failure.Left) > 0 {
		n.t.Fatalf("to %+v: %v, after %q", f, err, n.did)
	}
	if diff := cmp.Diff(regular(files), regular(n.files())); diff != "" || files[configFile] != n.files()[configFile] {
		n.t.Fatalf("the rollback from %+v has changed files (-before +after):\n%s", f, diff)
	}
	if !maps.Equal(units, n.units) || endpoint.Socket(kubelet) != endpoint.Socket(n.kubeletHas) || moved != n.moved {
		n.t.Fatalf("the rollback from %+v has left the units %v, the endpoint %s and moved %t, after %q", f, n.units, n.kubeletHas, n.moved, n.did)
	}
	return false
}

func (n *liveNode) uninstall() {
	p, err := n.live().Undo(nil)
	if err == nil {
		err = n.live().Run(n.t.Context(), p)
	}
	if err != nil && !errors.Is(err, install.ErrNotInstalled) {
		n.t.Fatalf("uninstall: %v, after %q", err, n.did)
	}
}

// disturb does what other programs do to a node: it restores some of the kubelet's files, or deletes one of cleave's.
func (n *liveNode) disturb(r *rand.Rand, s shape) {
	if r.IntN(2) == 0 {
		own, _ := filepath.Glob(filepath.Join(n.root, systemd.AdminDir, "*.d/5?-cleave*")) //nolint:errcheck // the pattern is valid
		if len(own) > 0 {
			must(n.t, os.Remove(own[r.IntN(len(own))]))
		}
		return
	}
	for _, name := range slices.Sorted(maps.Keys(s.changed)) {
		text, was := s.files[name]
		switch {
		case strings.Contains(name, "instance") && r.IntN(2) == 0:
		case was:
			writeFile(n.t, filepath.Join(n.root, name), text)
		default:
			_ = os.Remove(filepath.Join(n.root, name)) //nolint:errcheck // the install may not have written it
		}
	}
	n.kubeletHas = n.kubelet().Endpoint
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// regular leaves out directories, which stay while they have other files, and the configuration, which keeps old settings.
func regular(files map[string]string) map[string]string {
	files = maps.Clone(files)
	maps.DeleteFunc(files, func(name, text string) bool { return strings.HasPrefix(text, "d") || name == configFile })
	return files
}

// TestAnyStateReachesAnyOther walks through random forms, with failures and with other programs' changes in between.
func TestAnyStateReachesAnyOther(t *testing.T) {
	t.Parallel()
	all := shapes()
	names := slices.Sorted(maps.Keys(all))
	for seed := range uint64(140) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			t.Parallel()
			r, s := rand.New(rand.NewPCG(seed, 0)), all[names[int(seed)%len(names)]]
			n := newLiveNode(t, s)
			before := n.files()
			for range 8 {
				if r.IntN(3) == 0 {
					n.disturb(r, s)
				}
				f := randomForm(r)
				if !n.reach(f, r.IntN(2)*r.IntN(12)) {
					continue
				}
				n.has(f, s)
			}
			n.uninstall()
			n.same(before, "after the uninstall")
			if len(n.units) > 0 || n.moved || endpoint.Socket(n.kubeletHas) != endpoint.Socket(containerd) {
				t.Errorf("the uninstall has left the units %v, the endpoint %s and moved %t", n.units, n.kubeletHas, n.moved)
			}
		})
	}
}

// has checks that the node is like one that has got the form at once, and that another plan is empty.
func (n *liveNode) has(f form, s shape) {
	fresh := newLiveNode(n.t, s)
	fresh.reach(f, 0)
	if got, want := regular(n.files()), regular(fresh.files()); !maps.Equal(got, want) {
		n.t.Fatalf("the files for %+v differ from those of a first install (-want +got):\n%s", f, cmp.Diff(want, got))
	}
	if !maps.Equal(n.units, fresh.units) || n.moved != fresh.moved || endpoint.Socket(n.kubeletHas) != endpoint.Socket(fresh.kubeletHas) {
		n.t.Fatalf("for %+v it has the units %v, the endpoint %s and moved %t, after %q", f, n.units, n.kubeletHas, n.moved, n.did)
	}
	if !strings.Contains(n.files()[configFile], "mode: "+f.mode+"\n") {
		n.t.Fatalf("for %+v the configuration is %q", f, n.files()[configFile])
	}
	if p, err := n.live().Change(n.wanted(f)); err != nil || !p.Empty() {
		n.t.Fatalf("the second plan for %+v has %d steps: %v", f, len(p.Steps), err)
	}
}

// TestAChangeRestartsOnlyWhatHasTo lists the restarts of some changes, and those that need an uninstall.
func TestAChangeRestartsOnlyWhatHasTo(t *testing.T) {
	t.Parallel()
	const refused = "refused"
	for name, tc := range map[string]struct {
		from, to form
		want     string
	}{
		"an option":                 {form{mode: "cri", disks: "apart"}, form{mode: "cri", disks: "apart", leftovers: true}, "cleave"},
		"the mode beside the split": {form{mode: "cri", disks: "split"}, form{mode: "crio", disks: "split"}, "cleave kubelet"},
		"a move to one disk":        {form{mode: "cri", disks: "none"}, form{mode: "cri", disks: "both"}, "containerd kubelet"},
		"a move of a split in crio": {form{mode: "crio", disks: "split"}, form{mode: "crio", disks: "apart"}, "containerd cleave"},
		"a new drop-in in crio":     {form{mode: "crio", disks: "apart"}, form{mode: "crio", disks: "apart", release: 1}, "containerd"},
		"a new drop-in in cri":      {form{mode: "cri", disks: "apart"}, form{mode: "cri", disks: "apart", release: 1}, "containerd kubelet"},
		"without the split":         {form{mode: "cri", disks: "split"}, form{mode: "cri", disks: "none"}, refused},
		"without the move":          {form{mode: "cri", disks: "both"}, form{mode: "cri", disks: "none"}, refused},
		"other disks":               {form{mode: "cri", disks: "both"}, form{mode: "cri", disks: "apart"}, refused},
		"another socket":            {form{mode: "cri", disks: "none"}, form{mode: "cri", disks: "none", redirect: true}, refused},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := newLiveNode(t, shapes()["config file"])
			n.reach(tc.from, 0)
			p, err := n.live().Change(n.wanted(tc.to))
			var got []string
			if errors.Is(err, install.ErrInstalled) {
				got = []string{refused}
			}
			for _, s := range p.Steps {
				for _, a := range s.Do {
					if strings.HasSuffix(a.Verb, "restart") || a.Verb == install.VerbStop {
						got = append(got, strings.TrimSuffix(a.Args[len(a.Args)-1], ".service"))
					}
				}
			}
			if strings.Join(got, " ") != tc.want {
				t.Errorf("it restarts %q, want %q (%v)", got, tc.want, err)
			}
		})
	}
}

// TestAnEditedFileStays: the same file, deleted, is written again.
func TestAnEditedFileStays(t *testing.T) {
	t.Parallel()
	n, f := newLiveNode(t, shapes()["config file"]), form{mode: "cri", disks: "none"}
	n.reach(f, 0)
	installed, unit := n.files(), filepath.Join(n.root, systemd.AdminDir, systemd.Service)
	writeFile(t, unit, "# mine\n")
	p, err := n.live().Change(n.wanted(f))
	if err != nil || !p.Empty() || len(p.Notes) != 1 || !strings.Contains(p.Notes[0], systemd.Service+" was edited") {
		t.Fatalf("the plan has %d steps and the notes %q: %v", len(p.Steps), p.Notes, err)
	}
	must(t, os.Remove(unit))
	n.reach(f, 0)
	n.same(installed, "after the second install")
}
