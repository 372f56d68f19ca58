package fleet

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/kubeadm"
)

// TestDisks moves a control plane and two workers to a second disk and back, with helm and kubectl alone. A third worker lacks
// that disk, and is moved to another one by hand.
func TestDisks(t *testing.T) {
	disks := map[string]disk.Spec{"/mnt/a": {SizeBytes: 2 << 30}}
	r := startCluster(t, disks).release(t, "1.0.0", "1.0.1")
	worker := r.boot(t, kubeadm.NodeOptions{Name: "worker", Disks: disks})
	nodes := []*node{r.controlPlane(t), worker, r.boot(t, kubeadm.NodeOptions{Name: "second", Disks: disks})}
	lacking := r.boot(t, kubeadm.NodeOptions{Name: "lacking", Disks: map[string]disk.Spec{"/mnt/b": {SizeBytes: 2 << 30}}})
	r.add(t, append(nodes, lacking)...)
	r.apply(t, strings.ReplaceAll(workloads, "SPEC", sleeperOn("worker")))
	for _, name := range []string{"second", "lacking"} {
		r.apply(t, fmt.Sprintf("{apiVersion: v1, kind: Pod, metadata: {name: %s}, spec: %s}", name, sleeperOn(name)))
	}
	await(t, "the pods run", func() error { _, err := r.tryKubectl(t, "wait --for=condition=Ready pods --all"); return err })

	// running are the containers of all pods but the chart's own and the probe.
	running := func(t *testing.T) (ids string) {
		t.Helper()
		for _, n := range append(nodes, lacking) {
			ids += n.Name + ":\n" + n.sh(t, "crictl ps --quiet --name '^(app|etcd|kube-.*)$' | sort") + "\n"
		}
		return ids
	}
	before := running(t)
	const moved = "findmnt /var/lib/containerd/io.containerd.content.v1.content"
	// change sets values, and waits until each of some nodes has them.
	changes := 0
	change := func(t *testing.T, version, values string, on ...*node) {
		t.Helper()
		changes++
		r.helm(t, "upgrade --install", version, fmt.Sprintf("rollout.leases=2,rollout.attempt=%d,%s", changes, values))
		for _, n := range on {
			n.until(t, "it has the values", fmt.Sprintf(`cd /var/lib/cleave/rollout; grep '"attempt":"%d"' current/wish.json; grep '"state":"done"' attempt.json`, changes))
		}
	}
	works := func(t *testing.T, mode string, on ...*node) {
		t.Helper()
		for _, n := range on {
			n.sh(t, kubeletUsesCleave+"\n"+moved+"; grep -x 'mode: "+mode+"' /etc/cleave/config.yaml; cleave doctor >/tmp/doctor || { cat /tmp/doctor; false; }; ! grep 'two disks' /tmp/doctor")
			r.startsPod(t, n, splitContainers)
			if mode == "crio" {
				r.seesTwoDisks(t, n, 2)
				n.sh(t, "cleave status --all | grep 'corrects evictions'")
			}
		}
		if now := running(t); now != before {
			t.Errorf("the containers were\n%s\nand are\n%s", before, now)
		}
	}
	const images = "disks.images=/mnt/a"

	part(t, "the move", func(t *testing.T) {
		change(t, "1.0.0", "mode=crio,"+images, nodes...)
		contains(t, r.says(t, "lacking is blocked", "rollout"), "/mnt/a", "mount the other disk", "is not stopped")
		r.unchanged(t, lacking)
		works(t, "crio", nodes...)
	})
	part(t, "another image and configuration", func(t *testing.T) {
		change(t, "1.0.1", "mode=crio,config.memory.limit=200Mi,"+images, nodes...)
		worker.sh(t, "cleave version | grep 1.0.1")
		works(t, "crio", nodes...)
	})
	part(t, "another mode", func(t *testing.T) {
		change(t, "1.0.1", "mode=cri,"+images, nodes...)
		works(t, "cri", nodes...)
	})
	part(t, "the way back", func(t *testing.T) {
		change(t, "1.0.1", "mode=cri,rollout.replacePods=true", append(nodes, lacking)...)
		for _, n := range nodes {
			r.startsPod(t, n, "/var/lib/containerd")
			n.sh(t, `test -z "$(findmnt -rno TARGET | grep ^/var/lib/containerd)" -a "$(ls /mnt/a)" = lost+found`)
		}
	})
	part(t, "a move by hand stays", func(t *testing.T) {
		r.kubectl(t, "wait --for=condition=Ready --timeout=3m pods --all")
		before = running(t)
		lacking.sh(t, "cleave install --images /mnt/b --yes")
		change(t, "1.0.1", "mode=crio,config.filesystems.minAvailablePercent=11", append(nodes, lacking)...)
		change(t, "1.0.0", "mode=crio,config.memory.limit=100Mi", append(nodes, lacking)...)
		works(t, "crio", lacking)
		change(t, "1.0.0", "redirect=true,rollout.replacePods=true", nodes...)
		contains(t, r.says(t, "lacking is blocked", "rollout"), "would take back the move")
		lacking.sh(t, moved)
	})
	part(t, "off", func(t *testing.T) {
		change(t, "1.0.0", "uninstall=true,rollout.replacePods=true")
		for _, n := range append(nodes, lacking) {
			n.until(t, "cleave is gone", "test ! -e /usr/bin/cleave")
		}
		r.rolledOut(t)
		for _, n := range append(nodes, lacking) {
			r.unchanged(t, n)
		}
	})
}
