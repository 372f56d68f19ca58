package fleet

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/integration/toolchain/bin"
	"github.com/cleave-cri/cleave/lab/guest"
	"github.com/cleave-cri/cleave/lab/guestnode"
	"github.com/cleave-cri/cleave/lab/image"
)

// node is a guest that is laid out as kubeadm's packages do it.
type node struct {
	*cluster
	name, address string
	number        int
}

// newNode prepares the network for a node: an address, and a route to its pods.
func (c *cluster) newNode(t *testing.T, name string, number int) *node {
	t.Helper()
	n := &node{cluster: c, name: name, address: fmt.Sprintf("10.77.0.%d", 100+number), number: number}
	c.do(t, "sh", "-ec", fmt.Sprintf("ip tuntap add %[1]s mode tap; ip link set %[1]s master nodes up; ip route add 10.78.%d.0/24 via %s", name, number, n.address))
	return n
}

// image makes the node's root, without cleave and without a configuration of the kubelet. finish
// gets its folder at the end.
func (n *node) image(t *testing.T, finish func(root string)) guest.System {
	t.Helper()
	system, err := guest.Root(t.Context(), n.run, t.Output())
	check(t, err)
	peers, err := bin.Get(t.Context(), t.Output(), "containerd", "shim", "ctr", "crictl", "kubelet")
	check(t, err)
	pause, err := image.Pause(t.Context())
	check(t, err)
	busybox, err := image.Busybox(t.Context(), image.Config{})
	check(t, err)
	kubeconfig, err := os.ReadFile(n.kubeconfig)
	check(t, err)
	system, err = system.Edit(t.Context(), n.run, func(root string) error {
		n.do(t, "sh", "-ec", fmt.Sprintf(`cp -r --no-preserve=mode,ownership testdata/node/. %[1]s; cp ../../lab/guestnode/units/containerd.service %[1]s/usr/lib/systemd/system/
			cd %[1]s; cp %[2]s usr/local/bin/; mkdir -p opt/cni/bin opt/images etc/kubernetes
			cp /usr/lib/cni/bridge /usr/lib/cni/host-local /usr/lib/cni/loopback opt/cni/bin/
			sed -i 's/NUMBER/%[3]d/; s/ADDRESS/%[4]s/; s/NAME/%[5]s/' etc/cni/net.d/* opt/join/* usr/lib/systemd/system/network.service
			systemctl --quiet --root . enable network.service shell.socket kubelet.service; systemctl --quiet --root . add-wants multi-user.target containerd.service`,
			root, strings.Join(peers, " "), n.number, n.address, n.name))
		err := errors.Join(
			image.Save(filepath.Join(root, "opt/images/pause.tar"), guestnode.PauseImage, pause),
			image.Save(filepath.Join(root, "opt/images/busybox.tar"), guestnode.BusyboxImage, busybox),
			os.WriteFile(filepath.Join(root, "etc/kubernetes/kubelet.conf"), kubeconfig, 0o600))
		finish(root)
		// In place of a registry, and here, because a guest would take minutes.
		n.do(t, "sh", "-ec", fmt.Sprintf(`cd %s; state=$(mktemp -d -p /run); echo 'disabled_plugins = ["cri"]' >$state/config.toml
			usr/local/bin/containerd --config $state/config.toml --root $PWD/var/lib/containerd --state $state --address $state/socket 2>$state/log &
			trap "kill $!; wait" EXIT; until [ -S $state/socket ]; do sleep 0.1; done
			for f in opt/images/*.tar; do
				case $f in *_image.tar) name=--base-name=%s;; *) name=;; esac
				usr/local/bin/ctr --address $state/socket -n k8s.io images import $name $f; rm $f
			done`, root, repository))
		return err
	})
	check(t, err)
	return system
}

// boot boots a root, which runs until the end of the test.
func (n *node) boot(t *testing.T, system guest.System) {
	t.Helper()
	ctx, cut := context.WithCancel(context.WithoutCancel(t.Context()))
	ended := make(chan error, 1)
	go func() {
		_, err := guest.Run(ctx, n.run, guest.Options{
			System: system, Command: "trap '' TERM; exec sleep infinity", Reboots: true, Processors: 1, MemoryMiB: 2048, Limit: 90 * time.Minute,
			Tap: n.name, MAC: fmt.Sprintf("52:54:00:77:00:%02x", n.number),
		})
		ended <- err
	}()
	t.Cleanup(func() {
		if t.Failed() {
			out, err := n.trySh("journalctl --no-pager -n 120 -u 'cleave*'; journalctl --no-pager -n 25 -u kubelet | cut -c-400")
			t.Logf("the journal of %s (%v):\n%s", n.name, err, out)
		}
		cut()
		if err := <-ended; !errors.Is(err, context.Canceled) {
			t.Errorf("guest %s: %v", n.name, err)
		}
	})
}

// trySh runs a script on the node.
func (n *node) trySh(script string) (string, error) {
	conn, err := net.DialTimeout("tcp", n.address+":23", 5*time.Second) //nolint:noctx // also for a cleanup
	if err != nil {
		return "", err
	}
	defer conn.Close() //nolint:errcheck // everything was read
	if err := conn.SetDeadline(time.Now().Add(patience)); err != nil {
		return "", err
	}
	const passed = "\nPASSED\n"
	if _, err := fmt.Fprintf(conn, "(set -e; %s\n) </dev/null 2>&1; [ $? != 0 ] || printf '%s'; exit\n", script, passed); err != nil {
		return "", err
	}
	said, err := io.ReadAll(conn)
	out, ok := strings.CutSuffix(string(said), passed)
	if !ok {
		return out, errors.Join(fmt.Errorf("on %s: %s:\n%s", n.name, script, out), err)
	}
	return strings.TrimSpace(out), nil
}

func (n *node) sh(t *testing.T, script string) string {
	t.Helper()
	out, err := n.trySh(script)
	check(t, err)
	return out
}

// until waits until a script succeeds on the node.
func (n *node) until(t *testing.T, what, script string) {
	t.Helper()
	await(t, n.name+": "+what, func() error { _, err := n.trySh(script); return err })
}

// join writes the kubelet's files and restarts it, as `kubeadm join` does.
func (n *node) join(t *testing.T) {
	t.Helper()
	n.until(t, "it has booted", "systemctl is-active containerd")
	n.sh(t, "mkdir -p /var/lib/kubelet; cp /opt/join/* /var/lib/kubelet/; systemctl restart kubelet")
}

func (n *node) awaitReady(t *testing.T) {
	t.Helper()
	await(t, n.name+" is ready", func() error { return n.ready(t, n.name) })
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
