package fleet

import (
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/kubeadm"
)

// TestInterrupted disturbs a node with two disks and pods, and still needs no person.
func TestInterrupted(t *testing.T) {
	r := startCluster(t, nil).release(t, "1.0.0")
	n := r.boot(t, kubeadm.NodeOptions{Name: "worker", Disks: map[string]disk.Spec{"/mnt/a": {SizeBytes: 2 << 30}}})
	r.add(t, n)
	r.kubectl(t, "label node worker cleave=yes")
	r.apply(t, strings.ReplaceAll(workloads, "SPEC", sleeperOn("worker")))
	set := func(t *testing.T, values string) {
		t.Helper()
		r.helm(t, "upgrade --install", "1.0.0", "nodeSelector.cleave=yes,mode=crio,roots.images=/mnt/a,"+values)
	}

	part(t, "a reboot during the install", func(t *testing.T) {
		set(t, "")
		n.until(t, "containerd has the snapshotter", "systemctl is-active cleave; test -e /var/lib/cleave/install/journal.json")
		check(t, n.Reboot(t.Context()))
		n.until(t, "the install is complete", "test -d /var/lib/cleave/rollout/current")
		r.rolledOut(t)
		r.startsPod(t, n, "/var/lib/cleave-containers")
	})
	part(t, "containerd loses the snapshotter", func(t *testing.T) {
		n.sh(t, "cp /etc/containerd/config.toml /run; sed -i /^imports/d /etc/containerd/config.toml; systemctl restart containerd")
		contains(t, r.says(t, "imports = [", "rollout"), "worker is undone", "does not use the split snapshotter")
		r.kubectl(t, "delete pod bare") // which leaves its containers
		n.sh(t, "cp /run/config.toml /etc/containerd; systemctl restart containerd")
		r.rolledOut(t)
	})
	part(t, "an uninstall by hand", func(t *testing.T) {
		contains(t, n.sh(t, "cleave uninstall --yes --restart-pods"), "these pods are restarted", "default/agent-")
		n.until(t, "the chart has installed it again", kubeletUsesCleave)
		r.kubectl(t, "delete pods -l app=web") // so that one uses the split snapshotter again
		r.kubectl(t, "wait --for=condition=Ready --timeout=2m pods -l app=web")
	})
	part(t, "the uninstall is killed while the kubelet is stopped", func(t *testing.T) {
		set(t, "uninstall=true,rollout.replacePods=true")
		n.sh(t, `until systemctl is-active --quiet cleave-rollout && [ "$(systemctl is-active kubelet)" = inactive ]; do sleep 0.1; done
			kill -9 $(systemctl show --value -p MainPID cleave-rollout)`)
		n.until(t, "cleave is gone", "test ! -e /usr/bin/cleave")
		r.rolledOut(t)
		r.startsPod(t, n, "/var/lib/containerd")
		r.unchanged(t, n)
		n.sh(t, `test "$(ls -A /mnt/a)" = lost+found`)
	})
}
