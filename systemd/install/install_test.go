package install_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/released"
	"github.com/cleave-cri/cleave/systemd"
	"github.com/cleave-cri/cleave/systemd/install"
	"github.com/cleave-cri/cleave/systemd/install/endpoint"
	"github.com/cleave-cri/cleave/systemd/install/transaction"
)

func TestMain(m *testing.M) {
	cleanup.Main()
	// Each step is synced to disk; an in-memory filesystem makes that fast.
	const memory = "/dev/shm"
	if info, err := os.Stat(memory); err == nil && info.IsDir() && os.Getenv("TMPDIR") == "" {
		if err := os.Setenv("TMPDIR", memory); err != nil {
			panic(err)
		}
	}
	os.Exit(m.Run())
}

// TestInAndOut installs on each shape, checks the changes, and uninstalls again.
func TestInAndOut(t *testing.T) {
	t.Parallel()
	for name, s := range shapes() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := newNode(t, s.files)
			before := n.files()
			f, err := endpoint.Find(n.root)
			if err != nil || f.Shape != s.want || endpoint.Socket(f.Endpoint) != "/run/containerd/containerd.sock" {
				t.Fatalf("found %s with %s (%v), want %s", f.Shape, f.Endpoint, err, s.want)
			}
			p := n.plan()
			var shown strings.Builder
			if err := p.Write(&shown); err != nil {
				t.Fatal(err)
			}
			n.same(before, "after making and showing a plan")
			if !strings.Contains(shown.String(), "+++ b/") || !strings.Contains(shown.String(), "systemctl restart "+f.Service) {
				t.Errorf("the plan does not show what it does:\n%s", &shown)
			}
			var brief strings.Builder
			if err := p.WriteBrief(&brief); err != nil || strings.Contains(brief.String(), "+WatchdogSec") || !strings.Contains(shown.String(), "+WatchdogSec") {
				t.Errorf("only the whole plan should have the text of cleave's units (%v):\n%s", err, &brief)
			}
			for file := range s.changed {
				if !strings.Contains(brief.String(), "+++ b/"+file) {
					t.Errorf("the brief plan lacks the change of %s:\n%s", file, &brief)
				}
			}
			if err := n.installer().Run(t.Context(), p); err != nil {
				t.Fatal(err)
			}
			after := n.files()
			for file, text := range s.changed {
				if got := after[file]; !strings.HasSuffix(got, " "+text) {
					t.Errorf("%s is\n%q, want\n%q", file, got, text)
				}
				if was, ok := before[file]; ok && strings.Fields(was)[0] != strings.Fields(after[file])[0] {
					t.Errorf("%s has another mode now", file)
				}
			}
			for file := range before {
				if _, meant := s.changed[file]; !meant && before[file] != after[file] {
					t.Errorf("%s was changed", file)
				}
			}
			if !strings.HasSuffix(after["etc/cleave/config.yaml"], "mode: cri # which\n") {
				t.Errorf("the configuration is %q", after["etc/cleave/config.yaml"])
			}
			if again, err := endpoint.Find(n.root); err != nil || again.Endpoint != cleave {
				t.Errorf("afterwards the kubelet uses %q (%v)", again.Endpoint, err)
			}
			inOrder(t, n.did, "start cleave-snapshotter.service", "check snapshotter", "restart containerd.service", "check runtime /run/containerd/containerd.sock",
				"start cleave.service", "check cleave /run/cleave/cleave.sock", "restart "+f.Service, "check kubelet "+cleave+" "+f.Service)

			n.did = nil
			if err := n.installer().Run(t.Context(), p); !errors.Is(err, install.ErrInstalled) {
				t.Errorf("a second install ended with %v", err)
			}
			if _, err := n.installer().Undo([]string{"k8s.io: abc"}); err == nil || !strings.Contains(err.Error(), "k8s.io: abc") {
				t.Errorf("an uninstall with a container on the snapshotter ended with %v", err)
			}
			undo, err := n.installer().Undo(nil)
			if err != nil {
				t.Fatal(err)
			}
			shown.Reset()
			if err := undo.Write(&shown); err != nil {
				t.Fatal(err)
			}
			for _, want := range []string{
				". connect the kubelet to the runtime again\n", "wait until " + f.Service + " keeps running with " + f.Endpoint,
				". disable cleave.socket\n", ". delete /etc/cleave/config.yaml\n",
			} {
				if !strings.Contains(shown.String(), want) {
					t.Errorf("the uninstall does not say %q:\n%s", want, &shown)
				}
			}
			if err := n.installer().Run(t.Context(), undo); err != nil {
				t.Fatal(err)
			}
			n.same(before, "after the uninstall")
			inOrder(t, n.did, "restart "+f.Service, "check kubelet "+f.Endpoint+" "+f.Service, "stop cleave.socket cleave.service cleave-passthrough.service", "release-snapshots",
				"restart containerd.service", "stop cleave-snapshotter.socket cleave-snapshotter.service", "daemon-reload")
			if _, err := n.installer().Undo(nil); !errors.Is(err, install.ErrNotInstalled) {
				t.Errorf("a second uninstall ended with %v", err)
			}
		})
	}
}

// TestRedirect: containerd moves before cleave takes its place, and back after cleave has stopped;
// the kubelet's files stay as they are.
func TestRedirect(t *testing.T) {
	t.Parallel()
	n := newNode(t, shapes()["config file"].files)
	n.redirect = true
	kubelet := n.files()["etc/kubernetes/kubelet.yaml"]
	writeFile(t, filepath.Join(n.root, "etc/cleave/config.yaml"),
		"version: 1\nlisten:\n  # here\n  endpoint: \"unix:///run/cleave/cleave.sock\" # for now\nruntime:\n    namespace: k8s.io")
	before := n.files()
	if err := n.installer().Run(t.Context(), n.plan()); err != nil {
		t.Fatal(err)
	}
	after := n.files()
	if after["etc/kubernetes/kubelet.yaml"] != kubelet {
		t.Error("the kubelet's file was changed")
	}
	want := "version: 1\nlisten:\n  # here\n  endpoint: unix:///run/containerd/containerd.sock # for now\n" +
		"runtime:\n    endpoint: unix:///run/containerd/behind-cleave.sock\n    namespace: k8s.io\nmode: cri\n"
	if _, got, _ := strings.Cut(after["etc/cleave/config.yaml"], " "); got != want {
		t.Errorf("the configuration is\n%s\nwant\n%s", got, want)
	}
	for file, text := range map[string]string{
		"etc/systemd/system/cleave.socket.d/50-cleave-install.conf":  "ListenStream=/run/containerd/containerd.sock\nDirectoryMode=0711\n",
		"etc/systemd/system/cleave.service.d/50-cleave-install.conf": "ReadWritePaths=-/run/containerd\n",
		"etc/cleave/passthrough.env":                                 "--listen=/run/containerd/containerd.sock --runtime-endpoint=" + behind + "\n",
	} {
		if !strings.HasSuffix(after[file], text) {
			t.Errorf("%s is %q, want %q at its end", file, after[file], text)
		}
	}
	kubeletCheck := "check kubelet unix:///run/containerd/containerd.sock kubelet.service"
	inOrder(t, n.did, "start cleave-snapshotter.service", "restart containerd.service", "check runtime "+behind, "start cleave.socket", "start cleave.service",
		"check cleave /run/containerd/containerd.sock", kubeletCheck)
	if restarts := slices.DeleteFunc(slices.Clone(n.did), func(a string) bool { return a != "restart containerd.service" }); len(restarts) != 1 {
		t.Errorf("containerd was restarted %d times", len(restarts))
	}
	n.did = nil
	undo, err := n.installer().Undo(nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := n.installer().Run(t.Context(), undo); err != nil {
		t.Fatal(err)
	}
	n.same(before, "after the uninstall")
	inOrder(t, n.did, "stop cleave.socket cleave.service cleave-passthrough.service", "release-snapshots", "restart containerd.service", "check runtime /run/containerd/containerd.sock", kubeletCheck)

	w := n.wish()
	w.States = map[string]install.UnitState{systemd.Socket: {Active: true}}
	if _, err := install.Make(w); err == nil || !strings.Contains(err.Error(), "systemctl stop") {
		t.Errorf("with a cleave that runs: %v", err)
	}
}

// TestPlace: a runtime that can't move stays as it is, with its unit; cleave takes its place before
// the kubelet's service is restarted, and gives it back before cleave's files are removed.
func TestPlace(t *testing.T) {
	t.Parallel()
	const socket, behind = "/run/k3s/containerd/containerd.sock", "/run/k3s/containerd/behind-cleave.sock"
	n := newNode(t, map[string]string{"etc/systemd/system/k3s.service": "[Service]\nExecStart=/usr/local/bin/k3s server\n"})
	before := n.files()
	p, err := install.Make(install.Wish{
		Root: n.root, Mode: "cri", Endpoint: cleave, Runtime: socket, Executable: systemd.Executable,
		Setting:    systemd.Setting{Listen: "/run/cleave/cleave.sock", Place: socket, Behind: behind},
		ConfigPath: "/etc/cleave/config.yaml", Example: []byte("version: 1\nmode: crio\n"),
		Place: &install.Place{Socket: socket, Behind: behind, Kubelet: "k3s.service", NodeFS: "/var/lib/k0s/kubelet"},
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := n.installer().Run(t.Context(), p); err != nil {
		t.Fatal(err)
	}
	after := n.files()
	for file, text := range map[string]string{
		"etc/systemd/system/cleave.socket.d/50-cleave-install.conf":  "/usr/bin/cleave bypass --in-place-of=" + socket + " || ",
		"etc/systemd/system/cleave.service.d/50-cleave-install.conf": "Environment=CLEAVE_SERVE=--in-place-of=" + socket + "\n",
		"etc/cleave/passthrough.env":                                 "--listen=/run/cleave/cleave.sock --runtime-endpoint=" + socket + "\n",
		"etc/cleave/config.yaml":                                     "runtime:\n  endpoint: unix://" + behind + "\nlisten:\n  endpoint: " + cleave + "\nfilesystems:\n  nodefs: /var/lib/k0s/kubelet\n",
	} {
		if !strings.Contains(after[file], text) {
			t.Errorf("%s is %q, want %q in it", file, after[file], text)
		}
	}
	inOrder(t, n.did, "daemon-reload", "start cleave.socket", "start cleave.service", "check cleave /run/cleave/cleave.sock", "restart k3s.service",
		"check runtime "+socket, "check place "+socket+" /run/cleave/cleave.sock")
	n.did = nil
	if err := n.installer().Run(t.Context(), n.undo()); err != nil {
		t.Fatal(err)
	}
	n.same(before, "after the uninstall")
	inOrder(t, n.did, "stop cleave.socket cleave.service cleave-passthrough.service", "check runtime "+socket, "daemon-reload")
	if slices.Contains(n.did, "restart k3s.service") {
		t.Error("the uninstall restarts the kubelet, although that keeps its endpoint")
	}
}

// TestConfigurationsThatAreNotEdited: a file in which the setting can't be changed safely is left
// to the administrator.
func TestConfigurationsThatAreNotEdited(t *testing.T) {
	t.Parallel()
	for name, text := range map[string]string{
		"a table in one line":  "version: 1\nruntime: {endpoint: /run/containerd/containerd.sock}\n",
		"an empty table":       "version: 1\nruntime:\nlisten:\n  endpoint: /a\n",
		"an anchor":            "version: 1\nruntime:\n  endpoint: &a /run/containerd/containerd.sock\nlisten:\n  endpoint: *a\n",
		"a value of two lines": "version: 1\nruntime:\n  endpoint: >-\n    /run/containerd/containerd.sock\n",
		"all in one line":      "{version: 1}\n",
		"no table":             "- version\n",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := newNode(t, shapes()["config file"].files)
			n.redirect = true
			writeFile(t, filepath.Join(n.root, "etc/cleave/config.yaml"), text)
			if _, err := install.Make(n.wish()); err == nil || !strings.Contains(err.Error(), "/etc/cleave/config.yaml") {
				t.Errorf("got %v", err)
			}
		})
	}
}

// TestValuesSetByHand: where install can't edit a value it asks to have it set by hand, and then it goes on.
func TestValuesSetByHand(t *testing.T) {
	t.Parallel()
	const rest = "version: 1\nmode: cri\nlisten: {endpoint: 'unix:///run/containerd/containerd.sock'}\n"
	for name, text := range map[string]string{
		"a table in one line":  rest + "runtime: {endpoint: 'unix://" + behind + "'}\n",
		"a value of two lines": rest + "runtime:\n  endpoint: >-\n    unix://" + behind + "\n",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := newNode(t, shapes()["config file"].files)
			n.redirect = true
			writeFile(t, filepath.Join(n.root, "etc/cleave/config.yaml"), text)
			if err := n.installer().Run(t.Context(), n.plan()); err != nil {
				t.Fatal(err)
			}
			if _, got, _ := strings.Cut(n.files()["etc/cleave/config.yaml"], " "); got != text {
				t.Errorf("the configuration is\n%s\nwant it unchanged:\n%s", got, text)
			}
		})
	}
}

// TestSnapshotsAreRemovedBeforeContainerdMayMove: once the redirect's drop-in is removed, after a
// reboot containerd is not where cleave's configuration says.
func TestSnapshotsAreRemovedBeforeContainerdMayMove(t *testing.T) {
	t.Parallel()
	n := newNode(t, shapes()["config file"].files)
	n.redirect = true
	if err := n.installer().Run(t.Context(), n.plan()); err != nil {
		t.Fatal(err)
	}
	var order []string
	for _, s := range n.undo().Steps {
		if s.Edit != nil && s.Edit.Purpose == "redirect" {
			order = append(order, "redirect")
		}
		for _, a := range s.Do {
			if a.Verb == install.VerbRelease {
				order = append(order, "release")
			}
		}
	}
	if d := cmp.Diff([]string{"release", "redirect"}, order); d != "" {
		t.Errorf("(-want +got):\n%s", d)
	}
}

// TestChangedSinceTheInstall: in a file that was changed since, only the endpoint is restored, and
// an ambiguous file is refused.
func TestChangedSinceTheInstall(t *testing.T) {
	t.Parallel()
	n := newNode(t, shapes()["kubeadm instance configuration"].files)
	if err := n.installer().Run(t.Context(), n.plan()); err != nil {
		t.Fatal(err)
	}
	config := filepath.Join(n.root, "var/lib/kubelet/config.yaml")
	writeFile(t, config, "kind: KubeletConfiguration\ncontainerRuntimeEndpoint: unix:///run/cleave/cleave.sock\nmaxPods: 250\n")
	writeFile(t, filepath.Join(n.root, "etc/cleave/config.yaml"), "version: 1\nmode: observe\n")
	undo, err := n.installer().Undo(nil)
	if err != nil {
		t.Fatal(err)
	}
	if len(undo.Notes) != 1 || !strings.Contains(undo.Notes[0], "/etc/cleave/config.yaml") {
		t.Errorf("the notes are %q, want one about the configuration", undo.Notes)
	}
	if err := n.installer().Run(t.Context(), undo); err != nil {
		t.Fatal(err)
	}
	if got := n.files()["var/lib/kubelet/config.yaml"]; !strings.HasSuffix(got, "endpoint: unix:///run/containerd/containerd.sock\nmaxPods: 250\n") &&
		!strings.HasSuffix(got, "Endpoint: unix:///run/containerd/containerd.sock\nmaxPods: 250\n") {
		t.Errorf("the kubelet's file is %q", got)
	}

	n = newNode(t, shapes()["drop-in directory"].files)
	if err := n.installer().Run(t.Context(), n.plan()); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{"etc/kubernetes/kubelet.conf.d/99-cleave.conf", "etc/containerd/conf.d/99-cleave-snapshotter.toml"} {
		full := filepath.Join(n.root, path)
		text, err := os.ReadFile(full)
		if err != nil {
			t.Fatal(err)
		}
		writeFile(t, full, string(text)+"# mine\n")
		if _, err := n.installer().Undo(nil); err == nil || !strings.Contains(err.Error(), path) {
			t.Errorf("with %s changed: %v", path, err)
		}
		writeFile(t, full, string(text))
	}
}

// TestPackagedUnitsAreNotWritten: if a package installed the units, only this node's drop-ins are
// added.
func TestPackagedUnitsAreNotWritten(t *testing.T) {
	t.Parallel()
	n := newNode(t, shapes()["config file"].files)
	units, err := systemd.Units(systemd.Executable)
	if err != nil {
		t.Fatal(err)
	}
	for _, u := range units {
		writeFile(t, filepath.Join(n.root, systemd.VendorDir, u.Name), string(u.Content))
	}
	for _, s := range n.plan().Steps {
		if s.Edit != nil && filepath.Dir(s.Edit.Path) == systemd.AdminDir {
			t.Errorf("it would write %s", s.Edit.Path)
		}
	}
}

// TestCleaveThatRunsAlready uses the new configuration afterwards, and the old one again after an
// uninstall.
func TestCleaveThatRunsAlready(t *testing.T) {
	t.Parallel()
	n := newNode(t, map[string]string{"etc/cleave/config.yaml": "version: 1\nmode: cri\n"})
	p, err := install.Make(install.Wish{
		Root: n.root, Mode: "observe", Executable: systemd.Executable, Setting: systemd.Setting{Listen: "/run/cleave/cleave.sock"},
		Runtime: "/run/containerd/containerd.sock", ConfigPath: "/etc/cleave/config.yaml", ConfiguredMode: "cri",
		States: map[string]install.UnitState{systemd.Service: {Enabled: true, Active: true}, systemd.Socket: {Enabled: true, Active: true}},
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := n.installer().Run(t.Context(), p); err != nil {
		t.Fatal(err)
	}
	want := []string{"daemon-reload", "stop cleave.socket cleave.service", "start cleave.socket", "start cleave.service"}
	if d := cmp.Diff(append(slices.Clone(want), "check cleave /run/cleave/cleave.sock"), n.did); d != "" {
		t.Errorf("the install did (-want +got):\n%s", d)
	}
	n.did = nil
	undo, err := n.installer().Undo(nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := n.installer().Run(t.Context(), undo); err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff(want, n.did); d != "" {
		t.Errorf("the uninstall did (-want +got):\n%s", d)
	}
}

// TestReleased: releases' records of installs, complete or interrupted, can be read, and releases
// know every key that is written.
func TestReleased(t *testing.T) {
	t.Parallel()
	released.Stored(t, "installed.json", transaction.Record{})
	released.File(t, "installed.json", func(t *testing.T, path string) {
		r, err := install.Installer{Place: transaction.Place{Dir: filepath.Dir(path), Root: "/"}}.Installed()
		if err != nil || r == nil {
			t.Fatalf("%+v, %v", r, err)
		}
		released.Whole(t, path, r)
	})
	released.File(t, "journal.json", func(t *testing.T, path string) {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		notBegun := strings.Repeat(".", strings.Count(string(text), `"title":`))
		if err := os.WriteFile(filepath.Join(filepath.Dir(path), "progress"), []byte(notBegun), 0o600); err != nil {
			t.Fatal(err)
		}
		broken, err := transaction.Resume(transaction.Place{Dir: filepath.Dir(path), Root: "/"}, func(string) {})
		if err != nil || broken == nil {
			t.Fatalf("%+v, %v", broken, err)
		}
		released.Whole(t, path, broken.Record())
		if err := broken.Close(); err != nil {
			t.Error(err)
		}
	})
}
