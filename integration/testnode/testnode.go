// Package testnode starts nodes for integration tests, on the containerd that integration/toolchain
// pins, and takes them down with the test. It has what all such tests do with a node: run a command,
// pull an image, start a pod, fill a disk, wait. Errors end the test.
package testnode

import (
	"cmp"
	"context"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/integration/toolchain/distro"
	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/lab/pod"
	"github.com/cleave-cri/cleave/lab/wait"
)

// patience limits the start of a node and its end: far longer than they should take on a busy
// machine.
const patience = 5 * time.Minute

// Node is a lab node with a CRI client.
type Node struct {
	*node.Node
	// Client is connected to containerd. A test whose calls should pass through cleave replaces it.
	Client *pod.Client
}

// Start makes a node in a lab run of its own. The test is skipped if the machine can't have one.
// When the test has failed, the logs of the node are printed.
func Start(t testing.TB, o node.Options) *Node {
	t.Helper()
	need.Root(t)
	need.Tools(t, "runc")
	if len(o.Disks) > 0 {
		need.Loop(t)
	}
	run := need.Lab(t)
	ctx := Context(t, patience)
	peers, err := Peers(ctx)
	Must(t, err)
	o.Containerd, o.Shim = cmp.Or(o.Containerd, peers[0]), peers[1]
	n, err := node.Start(ctx, run, forOlder(o))
	Must(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			if n.Cleave != nil {
				t.Logf("cleave's log:\n%s", n.Cleave.LogTail(40))
			}
			if n.Split != nil {
				t.Logf("the snapshotter's log:\n%s", n.Split.LogTail(60))
			}
			t.Logf("containerd's log:\n%s", n.Runtime.LogTail(40))
		}
		ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), wait.Limit(patience))
		defer cancel()
		if err := n.Close(ctx); err != nil {
			t.Errorf("take the node down: %v", err)
		}
		if n.Cleave != nil {
			NoRace(t, n.Cleave.LogFile())
		}
		if n.Split != nil {
			NoRace(t, n.Split.LogFile())
		}
	})
	return &Node{Node: n, Client: Dial(t, n.Runtime.Endpoint())}
}

// CNIPlugins returns the folder with the machine's CNI plugins, or skips the test.
func CNIPlugins(t testing.TB) string {
	t.Helper()
	dir, err := distro.CNIPlugins()
	if err != nil {
		need.Skip(t, "%v", err)
	}
	return dir
}
