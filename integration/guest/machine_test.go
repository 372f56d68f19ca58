package guest

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/integration/cluster"
	"github.com/cleave-cri/cleave/integration/toolchain/bin"
	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/lab/guest"
	"github.com/cleave-cri/cleave/lab/guestnode"
	"github.com/cleave-cri/cleave/lab/kubeadm"
	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/nspawn"
	"github.com/cleave-cri/cleave/lab/rootfs"
)

// packagesEnv is a folder with packages: 1.deb of the last release, 2.deb and 3.deb of this
// checkout.
const packagesEnv = "CLEAVE_GUEST_PACKAGES"

// TestNode runs the test of the same name of package inside: the systemd driver, containerd and
// cleave as units, split over two disks, and restarts of each.
func TestNode(t *testing.T) {
	l := machines(t)
	runCourse(t, l.boot(t, guestnode.Options{}), "TestNode", "")
}

// TestSystemd runs the test of cleave's units and package: install and uninstall, a broken
// configuration, a cleave that hangs, one that can't be started or has no memory, an upgrade under
// load.
func TestSystemd(t *testing.T) {
	l := machines(t)
	runCourse(t, l.boot(t, guestnode.Options{Files: packages(t, "1.deb", "2.deb")}), "TestSystemd", "")
}

// TestInstall runs the test of `cleave install` on a node without cleave: a running kubelet gets
// cleave's socket, containerd the split snapshotter, and all of it is undone, including the
// snapshotter's roots. Installations by releases are undone as well.
func TestInstall(t *testing.T) {
	l := machines(t)
	o := plainNode(t, map[string]guest.File{})
	o.Command = guestnode.StartKubelet
	for _, commit := range bin.Releases() {
		program, err := bin.Release(t.Context(), t.Output(), commit)
		if errors.Is(err, bin.ErrNoHistory) {
			t.Logf("nothing is shown of what release %s installed: %v", commit, err)
			continue
		}
		check(t, err)
		o.Files[guestnode.ReleasesDir+"/"+commit] = guest.File{Path: program, Mode: 0o755}
	}
	runCourse(t, l.boot(t, o), "TestInstall", "CLEAVE_INSIDE_PLAIN=1")
}

// TestRollback runs the test of installs that fail or are interrupted after containerd has got the split snapshotter.
func TestRollback(t *testing.T) {
	l := machines(t)
	o := plainNode(t, map[string]guest.File{})
	o.Command = guestnode.StartKubelet
	runCourse(t, l.boot(t, o), "TestRollback", "CLEAVE_INSIDE_PLAIN=1")
}

// TestReboot installs, reboots, installs again, upgrades and uninstalls, on a node that kubeadm made,
// and on nodes that are laid out as by k3s and EKS.
func TestReboot(t *testing.T) {
	t.Parallel()
	for _, layout := range []string{"k3s", "kubeadm", "EKS"} {
		t.Run(layout, func(t *testing.T) {
			l := machines(t)
			var m *nspawn.Machine
			if files := packages(t, "2.deb", "3.deb"); layout == "kubeadm" {
				m = l.join(t, files)
			} else {
				m = l.boot(t, plainNode(t, files))
			}
			runCourse(t, m, "TestInstallBeforeReboot", "CLEAVE_INSIDE_LAYOUT="+layout)
			check(t, m.Reboot(t.Context()))
			runCourse(t, m, "TestAfterReboot", "CLEAVE_INSIDE_LAYOUT="+layout)
		})
	}
}

// TestChild runs the test of a node whose containerd is another program's child, laid out like k3s:
// cleave takes its place, keeps it over restarts and kills, and gives it back.
func TestChild(t *testing.T) {
	l := machines(t)
	runCourse(t, l.boot(t, plainNode(t, nil)), "TestChild", "CLEAVE_INSIDE_CHILD=1")
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func packages(t *testing.T, names ...string) map[string]guest.File {
	t.Helper()
	dir := os.Getenv(packagesEnv)
	if dir == "" {
		t.Fatalf("it has no packages: run `make test-systemd-vm`, which makes them and sets %s", packagesEnv)
	}
	files := map[string]guest.File{}
	for _, name := range names {
		files[guestnode.PackagesDir+"/"+name] = guest.File{Path: filepath.Join(dir, name)}
	}
	return files
}

// plainNode has containerd, a standalone kubelet that is not started yet, and these files.
func plainNode(t *testing.T, files map[string]guest.File) guestnode.Options {
	t.Helper()
	kubelet, err := bin.Get(t.Context(), t.Output(), "kubelet")
	check(t, err)
	o := guestnode.Options{Plain: true, Files: files}
	check(t, guestnode.AddKubelet(&o, kubelet[0]))
	return o
}

// machineLab is a run and the root that its machines boot.
type machineLab struct {
	run    *cleanup.Run
	system nspawn.System
}

// machines makes the test a parallel one and starts its run, or skips.
func machines(t *testing.T) machineLab {
	t.Helper()
	if os.Getenv(guestEnv) != "1" {
		t.Skipf("boots a machine: run `make test-systemd-vm`, which sets %s=1", guestEnv)
	}
	t.Parallel()
	need.Loop(t)
	need.Tools(t, "systemd-nspawn", "mmdebstrap", "mkfs.xfs")
	run := need.Lab(t)
	system, err := nspawn.Root(t.Context(), run, t.Output())
	check(t, err)
	return machineLab{run, system}
}

// boot boots a node that lives until the end of the test.
func (l machineLab) boot(t *testing.T, o guestnode.Options) *nspawn.Machine {
	t.Helper()
	equip(t, &o)
	m, err := guestnode.Boot(t.Context(), l.run, l.system, o)
	check(t, err)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), 5*time.Minute)
		defer cancel()
		check(t, m.Close(ctx))
	})
	return m
}

// join makes a cluster with kubeadm, and returns a worker that has these files, and what the tests
// of package inside use of a plain node: its images, its folder of static pods, and a kubelet that
// needs no credentials.
func (l machineLab) join(t *testing.T, files map[string]guest.File) *nspawn.Machine {
	t.Helper()
	const open = "authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}\nauthorization: {mode: AlwaysAllow}\n"
	programs, err := cluster.Programs(t.Context(), t.Output(), "1.34")
	check(t, err)
	c, err := kubeadm.Init(t.Context(), l.run, kubeadm.Options{Programs: programs, Progress: t.Output(), Kubelet: open + guestnode.NoByteThreshold})
	check(t, err)
	t.Cleanup(func() { check(t, c.Registry.Close()) })
	node, err := c.Boot(t.Context(), kubeadm.NodeOptions{Name: "worker", RootBytes: 4 << 30})
	check(t, err)
	put := rootfs.Files{"/usr/local/bin/inside.test": {From: inside.Path(t)}}
	for name, f := range files {
		put[name] = rootfs.File{From: f.Path}
	}
	check(t, node.Put(put))
	images, err := guestnode.Images(t.Context())
	check(t, err)
	// The tests compare /etc/kubernetes with what it was, while their pods come and go.
	script := "mv /etc/kubernetes/manifests " + guestnode.ManifestsDir + "; ln -s " + guestnode.ManifestsDir + " /etc/kubernetes/manifests"
	for name, image := range images {
		_, err := c.Registry.Push(t.Context(), name, image)
		check(t, err)
		script += "; crictl pull " + name
	}
	_, err = node.Shell(t.Context(), script)
	check(t, err)
	check(t, node.Join(t.Context()))
	return node.Machine
}

// runCourse runs one of the tests of package inside on a machine, with more variables.
func runCourse(t *testing.T, m *nspawn.Machine, test, variables string) {
	t.Helper()
	said, err := guestnode.Run(t.Context(), m, "set -a; "+variables+runInside(test))
	if err != nil {
		journal, journalErr := m.Journal(t.Context())
		t.Fatalf("%v\nthe end of the node's journal (%v):\n%s", err, journalErr, journal[max(0, len(journal)-30_000):])
	}
	t.Logf("the node said:\n%s", said)
	passedInside(t, test, said)
}
