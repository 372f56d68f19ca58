package fleet

import (
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/kubeadm"
	"github.com/cleave-cri/cleave/lab/rootfs"
)

// discardLayers has containerd keep no compressed layers, as on EKS and GKE.
func discardLayers(root string) error {
	return rootfs.Files{"/etc/containerd/conf.d/10-discard.toml": {Content: `version = 3
plugins.'io.containerd.cri.v1.images' = {discard_unpacked_layers = true, use_local_image_pull = true}
`}}.Write(root)
}

// TestInterrupted disturbs a node with two disks and pods, and still needs no person.
func TestInterrupted(t *testing.T) {
	r := startCluster(t, nil).release(t, "1.0.0")
	n := r.boot(t, kubeadm.NodeOptions{Name: "worker", Disks: map[string]disk.Spec{"/mnt/a": {SizeBytes: 2 << 30}}, Prepare: discardLayers})
	r.add(t, n)
	r.kubectl(t, "label node worker cleave=yes")
	r.apply(t, strings.ReplaceAll(workloads, "SPEC", sleeperOn("worker")))
	set := func(t *testing.T, values string) {
		t.Helper()
		r.helm(t, "upgrade --install", "1.0.0", "nodeSelector.cleave=yes,mode=crio,roots.images=/mnt/a,"+values)
	}

	part(t, "a reboot early in the install", func(t *testing.T) {
		const slow = "/run/systemd/system/cleave-snapshotter.socket.d"
		n.sh(t, "mkdir -p "+slow+"; printf '[Socket]\\nExecStartPre=/bin/sleep 60\\n' >"+slow+"/slow.conf")
		set(t, "rollout.attempt=early")
		n.until(t, "the snapshotter is enabled", "systemctl is-enabled cleave-snapshotter.service")
		check(t, n.Reboot(t.Context()))
		r.says(t, "went back and runs without cleave", "rollout")
		r.unchanged(t, n)
		n.sh(t, `test "$(ls -A /mnt/a)" = lost+found`)
		r.do(t, r.plugin, "rollout", "--resume")
	})
	part(t, "a reboot late in the install", func(t *testing.T) {
		set(t, "")
		n.until(t, "the kubelet is being connected", "systemctl is-active cleave; grep crio.sock /var/lib/kubelet/config.yaml")
		n.sh(t, "ctr -n k8s.io images rm $(ctr -n k8s.io images ls --quiet | grep "+repository+"); test -e /var/lib/cleave/install/journal.json")
		check(t, n.Reboot(t.Context()))
		n.until(t, "it is resumed without the chart's pod", "test ! -e /var/lib/cleave/install/journal.json\n"+kubeletUsesCleave)
		n.sh(t, "ctr -n k8s.io images import --base-name="+repository+" /image.tar")
		n.until(t, "the install is complete", "test -d /var/lib/cleave/rollout/current")
		r.rolledOut(t)
		r.startsPod(t, n, splitContainers)
	})
	part(t, "containerd loses the snapshotter", func(t *testing.T) {
		n.sh(t, "cp /etc/containerd/config.toml /run; sed -i /^imports/d /etc/containerd/config.toml; systemctl restart containerd")
		contains(t, r.says(t, "imports = [", "rollout"), "worker is undone", "does not use the split snapshotter")
		r.kubectl(t, "delete pod bare") // which leaves its containers
		n.sh(t, "cp /run/config.toml /etc/containerd; systemctl restart containerd")
		r.rolledOut(t)
	})
	part(t, "an uninstall by hand", func(t *testing.T) {
		r.apply(t, "{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: all}, spec: {minAvailable: 100%, selector: {matchLabels: {app: web}}}}")
		r.kubectl(t, "wait --for=jsonpath={.status.currentHealthy}=1 --timeout=2m poddisruptionbudget/all")
		contains(t, n.sh(t, "if cleave uninstall --yes --restart-pods 2>&1; then false; fi\n"+kubeletUsesCleave), "default/web-", "disruption budget refuses")
		contains(t, n.sh(t, "cleave uninstall --restart-pods --ignore-budgets"), "these pods are restarted")
		r.kubectl(t, "delete poddisruptionbudget all")
		contains(t, n.sh(t, "cleave uninstall --yes --restart-pods"), "these pods are restarted", "default/agent-")
		n.until(t, "the chart has installed it again", kubeletUsesCleave)
		r.kubectl(t, "delete pods -l app=web") // so that one uses the split snapshotter again
		r.kubectl(t, "wait --for=condition=Ready --timeout=2m pods -l app=web")
	})
	part(t, "a change is withdrawn while it waits for a budget", func(t *testing.T) {
		r.kubectl(t, "scale deployment web --replicas=2")
		r.kubectl(t, "rollout status deployment web --timeout=2m")
		r.apply(t, budget)
		r.kubectl(t, "wait --for=jsonpath={.status.disruptionsAllowed}=1 --timeout=2m poddisruptionbudget/web")
		set(t, "roots.images=/mnt/a/other,rollout.replacePods=true")
		n.until(t, "one pod is evicted", "journalctl -u cleave-rollout | grep 'evicted pod'")
		set(t, "")
		n.until(t, "the change has ended", "journalctl -u cleave-rollout | grep 'values have changed'")
		r.kubectl(t, "delete poddisruptionbudget web")
		r.rolledOut(t)
		r.kubectl(t, "rollout status deployment web --timeout=2m")
		n.sh(t, `test ! -e /mnt/a/other -a "$(journalctl -u cleave-rollout | grep -c 'evicted pod')" = 1`)
	})
	part(t, "the uninstall is killed while the kubelet is stopped, and has no socket", func(t *testing.T) {
		set(t, "mode=cri,redirect=true,rollout.replacePods=true")
		n.until(t, "containerd has moved", "test -S /run/containerd/behind-cleave.sock")
		r.rolledOut(t)
		set(t, "mode=cri,uninstall=true,rollout.replacePods=true")
		n.sh(t, `until systemctl is-active --quiet cleave-rollout && [ "$(systemctl is-active kubelet)" = inactive ]; do sleep 0.1; done
			kill -9 $(systemctl show --value -p MainPID cleave-rollout)`)
		n.until(t, "cleave is gone", "test ! -e /usr/bin/cleave")
		r.rolledOut(t)
		r.startsPod(t, n, "/var/lib/containerd")
		r.unchanged(t, n)
		n.sh(t, `test "$(ls -A /mnt/a)" = lost+found`)
	})
}
