// Package integration tests cleave as it is used: the real program between real clients and a real
// containerd with runc, on filesystems of its own. It needs root; its peers are pinned in
// integration/toolchain.
package integration

import (
	"context"
	"os"
	"runtime"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/integration/program"
	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/node"
)

// The main goroutine stays on the process's first thread. containerd's mount package changes the
// working folder of the thread that it mounts on and then discards the thread, which Go can't do
// with the first one: it would keep a test's filesystem busy forever.
func init() { runtime.LockOSThread() }

func TestMain(m *testing.M) {
	cleanup.Main()
	os.Exit(program.Run(m, cleave, faultyCleave, staticCleave))
}

// The builds of the program under test.
var (
	cleave       = program.Cleave(program.Race)
	faultyCleave = program.Cleave(program.Race, "faultpoints")
	staticCleave = program.Cleave(false)
)

// patience limits how long a test waits: far longer than it should take on a busy machine, far
// shorter than the test run's own limit.
const patience = 4 * time.Minute

func bounded(t testing.TB) context.Context { return testnode.Context(t, patience) }

// startNode makes a node with cleave in front and removes it at the end.
func startNode(t testing.TB, o node.Options) *testnode.Node {
	t.Helper()
	need.Root(t)
	if o.Cleave == "" {
		o.Cleave = cleave.Path(t)
	}
	return testnode.Start(t, o)
}

// stopAtEnd ends a cleave at the end of the test.
func stopAtEnd(t testing.TB, c *node.Cleave) {
	t.Helper()
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		defer cancel()
		if err := c.Stop(ctx); err != nil {
			t.Error(err)
		}
		testnode.NoRace(t, c.LogFile())
	})
}

// twoDisks are small filesystems for images and for containers.
func twoDisks(fs disk.FS) []disk.Spec {
	const size = 400 << 20
	return []disk.Spec{{Name: "images", SizeBytes: size, FS: fs}, {Name: "containers", SizeBytes: size, FS: fs}}
}

// startAlone starts a cleave in front of a runtime socket that is not a node's, and ends it with
// the test.
func startAlone(t testing.TB, run *cleanup.Run, runtimeSocket string) *node.Cleave {
	t.Helper()
	c := alone(t, run, runtimeSocket)
	if err := c.Start(bounded(t)); err != nil {
		t.Fatal(err)
	}
	stopAtEnd(t, c)
	return c
}

// alone prepares a cleave in front of a runtime socket that is not a node's.
func alone(t testing.TB, run *cleanup.Run, runtimeSocket string) *node.Cleave {
	t.Helper()
	n := &node.Node{Run: run}
	c, err := n.Alone(cleave.Path(t), config.Endpoint(runtimeSocket))
	if err != nil {
		t.Fatal(err)
	}
	return c
}
