package fleet

import (
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/lab/kubeadm"
)

// TestOffline installs into the root of a node that has not joined a cluster, and boots that.
func TestOffline(t *testing.T) {
	c := startCluster(t, nil)
	cleave := build(t, filepath.Join(c.run.Dir(), "cleave"), "offline", runtime.GOARCH)
	boot := func(t *testing.T, name, spoil string) *node {
		return c.boot(t, kubeadm.NodeOptions{Name: name, Prepare: func(root string) error {
			// As in a node's image. A running machine has the host's programs in these places.
			c.do(t, "install", "-D", c.programs.Containerd, root+"/usr/local/bin/containerd")
			c.do(t, "install", "-D", c.programs.Kubelet, root+"/usr/bin/kubelet")
			c.do(t, "systemctl", "--root", root, "enable", "containerd", "kubelet")
			list := "find " + root + "/etc " + root + "/usr/local " + root + "/var/lib | sort"
			before := c.do(t, "sh", "-c", list)
			contains(t, c.do(t, cleave, "install", "--offline", "--root", root), "Nothing was changed")
			if c.do(t, "sh", "-c", list) != before {
				t.Error("files were written without --yes")
			}
			out := c.do(t, cleave, "install", "--offline", "--root", root, "--yes")
			if _, steps, _ := strings.Cut(out, "Running these steps:"); strings.Contains(out, "systemctl start") || strings.Contains(steps, "check that") {
				t.Errorf("it names steps that it does not run:\n%s", out)
			}
			c.do(t, "sh", "-ec", "cd "+root+"; "+spoil)
			return nil
		}})
	}

	t.Run("the first boot keeps it", func(t *testing.T) {
		n := boot(t, "whole", "true")
		n.until(t, "it waits for the node to join", "journalctl -u cleave-first-boot | grep 'waiting for kubelet.service'")
		n.join(t)
		n.until(t, "the check has passed", "journalctl -u cleave-first-boot | grep 'The node works with cleave'; ! systemctl is-enabled cleave-first-boot")
		n.sh(t, kubeletUsesCleave)
		if starts := n.sh(t, "journalctl -u containerd | grep -c 'Started containerd'"); starts != "1" {
			t.Errorf("containerd was started %s times", starts)
		}
		setsOptionsLater(t, n)
		t.Log(n.sh(t, "journalctl -o cat -u cleave-first-boot; cleave uninstall --yes | tail -n 1"))
		if left := n.sh(t, "find /etc -name '*cleave*'"); left != "" {
			t.Errorf("left after the uninstall:\n%s", left)
		}
	})

	t.Run("the first boot takes it back", func(t *testing.T) {
		// A drop-in keeps cleave from starting, as a policy of the node might.
		n := boot(t, "spoilt", `mkdir -p usr/lib/systemd/system/cleave.service.d; printf '[Service]\nExecStartPre=/bin/false\n' >usr/lib/systemd/system/cleave.service.d/policy.conf`)
		n.until(t, "it was uninstalled", "journalctl -u cleave-first-boot | grep 'cleave was uninstalled'")
		t.Log(n.sh(t, "journalctl -o cat -u cleave-first-boot"))
		n.join(t)
		if left := n.sh(t, "find /etc -name '*cleave*'; systemctl list-units --no-legend --state=active 'cleave*'"); left != "" {
			t.Errorf("left:\n%s", left)
		}
	})
}

// setsOptionsLater: another install lets the running cleave write to the folders of new options, and only
// while they are set. The kubelet keeps running.
func setsOptionsLater(t *testing.T, n *node) {
	t.Helper()
	n.sh(t, `pid() { systemctl show --value -p MainPID $1; }
		writable() { for d in /var/lib/kubelet /var/tmp/cores; do if touch /proc/$(pid cleave)/root$d/probe; then rm $d/probe; echo $d; fi; done | wc -l; }
		kubelet=$(pid kubelet); mkdir -p /var/tmp/cores; cp /etc/cleave/config.yaml /run/before.yaml
		test $(writable) = 0
		printf 'version: 1\nreclaim: {enabled: true, leftovers: true, hostFiles: [{pattern: /var/tmp/cores/core.*, minAge: 1h}]}\n' >/etc/cleave/config.yaml
		cleave install --yes
		test $(writable) = 2
		cp /run/before.yaml /etc/cleave/config.yaml
		cleave install --yes
		test $(writable) = 0 -a $(pid kubelet) = $kubelet`)
}
