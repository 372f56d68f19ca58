package fleet

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/lab/kubeadm"
)

// node is a machine with the packages of containerd and Kubernetes.
type node struct {
	*kubeadm.Node

	cluster *cluster
}

// boot boots a node that has not joined yet, and runs until the end of the test. prepare, unless
// nil, gets the folder of its root before that.
func (c *cluster) boot(t *testing.T, name string, prepare func(root string) error) *node {
	t.Helper()
	booted, err := c.Boot(t.Context(), kubeadm.NodeOptions{Name: name, RootBytes: 4 << 30, Prepare: prepare})
	check(t, err)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), 5*time.Minute)
		defer cancel()
		if t.Failed() {
			out, err := booted.Shell(ctx, "journalctl --no-pager -n 120 -u 'cleave*'; journalctl --no-pager -n 25 -u kubelet | cut -c-400")
			t.Logf("the journal of %s (%v):\n%s", name, err, out)
		}
		check(t, booted.Close(ctx))
	})
	return &node{booted, c}
}

// trySh runs a script on the node.
func (n *node) trySh(t *testing.T, script string) (string, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	out, err := n.Run(ctx, "sh", "-ec", "exec 2>&1; "+script)
	return strings.TrimSpace(out), err
}

func (n *node) sh(t *testing.T, script string) string {
	t.Helper()
	out, err := n.trySh(t, script)
	check(t, err)
	return out
}

// until waits until a script succeeds on the node.
func (n *node) until(t *testing.T, what, script string) {
	t.Helper()
	await(t, n.Name+": "+what, func() error { _, err := n.trySh(t, script); return err })
}

// join runs `kubeadm join`, and returns when the node is ready.
func (n *node) join(t *testing.T) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	check(t, n.Join(ctx))
}

func (n *node) awaitReady(t *testing.T) {
	t.Helper()
	await(t, n.Name+" is ready", func() error { return n.cluster.ready(t, n.Name) })
}

// files lists all that an install may change, with mode, owner and checksum.
func (n *node) files(t *testing.T) []string {
	t.Helper()
	const places = "find /etc /usr/lib/systemd/system /usr/bin/cl* /var/lib/kubelet/*.yaml /var/lib/kubelet/*.env "
	return strings.Split(n.sh(t, places+`-printf '%p %M %u %l\n' | sort; `+places+"-type f -exec md5sum {} + | sort"), "\n")
}

// kubeletUsesCleave is a script that succeeds if a kubelet is connected to cleave's socket.
const kubeletUsesCleave = `systemctl is-active cleave
ss -xpH | awk '$5 ~ /cleave.sock$/ { peer[$8] = 1 } /"kubelet"/ { own[$6] = 1 } END { for (s in own) if (s in peer) exit 0; exit 1 }'`
