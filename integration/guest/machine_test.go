package guest

import (
	"context"
	"errors"
	"os"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/integration/toolchain/bin"
	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/lab/guest"
	"github.com/cleave-cri/cleave/lab/guestnode"
	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/nspawn"
)

// TestNode runs the test of the same name of package inside: the systemd driver, containerd and
// cleave as units, split over two disks, and restarts of each.
func TestNode(t *testing.T) {
	l := machines(t)
	runCourse(t, l.boot(t, guestnode.Options{}), "TestNode", "")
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
