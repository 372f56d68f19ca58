package fleet

import (
	"slices"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/lab/kubeadm"
	"github.com/cleave-cri/cleave/lab/rootfs"
)

// resetAtBoot writes the kubelet's endpoint at each boot, as the scripts of some platforms do.
const resetAtBoot = `[Unit]
Before=kubelet.service
[Service]
Type=oneshot
ExecStart=/bin/sh -c 'echo KUBELET_EXTRA_ARGS=--container-runtime-endpoint=unix:///run/containerd/containerd.sock >/etc/default/kubelet'
[Install]
WantedBy=multi-user.target
`

// TestChurn has the chart on a cluster that changes, as Argo CD applies it: rendered, and without its leases. No step needs a person.
func TestChurn(t *testing.T) {
	r := startCluster(t, nil).release(t, "1.0.0")
	plane, spot, unfit := r.controlPlane(t), r.boot(t, kubeadm.NodeOptions{Name: "spot"}), r.boot(t, kubeadm.NodeOptions{Name: "unfit"})
	reset := r.boot(t, kubeadm.NodeOptions{Name: "reset"})
	check(t, reset.Put(rootfs.Files{"/etc/systemd/system/at-boot.service": {Content: resetAtBoot}}))
	reset.sh(t, "systemctl enable --now at-boot")
	r.add(t, plane, spot, unfit, reset)
	objects := strings.Split(r.helm(t, "template", "1.0.0", "affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms[0].matchExpressions[0].key=cleave,"+
		"affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms[0].matchExpressions[0].operator=Exists"), "\n---\n")
	manifest := strings.Join(slices.DeleteFunc(objects, func(o string) bool { return strings.Contains(o, "kind: Lease") }), "\n---\n")
	metrics := func(t *testing.T, n *node, want string) {
		t.Helper()
		address := r.kubectl(t, "get pods -n cleave -o jsonpath={.items[0].status.podIP} --field-selector spec.nodeName="+n.Name)
		if _, body := n.fetch(t, "http://"+address+":9753/metrics"); !strings.Contains(body, want) {
			t.Errorf("the metrics of %s lack %s:\n%.500s", n.Name, want, body)
		}
	}

	part(t, "a node is deleted while it installs", func(t *testing.T) {
		r.kubectl(t, "label node spot cleave=yes")
		r.apply(t, manifest)
		r.says(t, "spot has been changing", "rollout")
		check(t, spot.Close(t.Context()))
		r.kubectl(t, "delete node spot")
	})
	part(t, "an unfit node stops no other", func(t *testing.T) {
		unfit.sh(t, "mount --rbind /usr/bin /usr/bin; mount -o remount,bind,ro /usr/bin")
		r.kubectl(t, "label node unfit cleave=yes")
		contains(t, r.says(t, "unfit is unfit", "rollout"), "read-only", "is not stopped")
		r.kubectl(t, "label nodes --all --overwrite cleave=yes")
		r.rolledOut(t)
		for _, n := range []*node{plane, reset} {
			n.sh(t, kubeletUsesCleave)
		}
		r.unchanged(t, unfit)
		metrics(t, unfit, `cleave_rollout_state{state="unfit"} 1`)
		metrics(t, plane, "cleave_install_undone 0")
	})
	part(t, "nor does one that runs no program below /var/lib", func(t *testing.T) {
		unfit.sh(t, "umount -l /usr/bin; mount --bind /var/lib/cleave /var/lib/cleave; mount -o remount,bind,noexec /var/lib/cleave")
		r.kubectl(t, "delete pods -n cleave --field-selector spec.nodeName=unfit")
		contains(t, r.says(t, "noexec", "rollout"), "unfit is unfit", "is not stopped")
	})
	part(t, "a boot resets the endpoint", func(t *testing.T) {
		check(t, reset.Reboot(t.Context()))
		reset.until(t, "status says so", "cleave status | grep '^UNDONE the kubelet runs with'")
		reset.until(t, "it is mended", `crictl logs $(crictl ps --quiet --name rollout) | grep -A9 ^Undone | grep '^Done: cleave was mended'`)
		reset.sh(t, kubeletUsesCleave+"\n! cleave status | grep UNDONE")
		r.rolledOut(t)
	})
	part(t, "a bypass is reported, and stays", func(t *testing.T) {
		plane.sh(t, "cleave bypass")
		contains(t, r.says(t, "cleave bypass --off", "rollout"), "control-plane is undone")
		metrics(t, plane, `cleave_rollout_state{state="undone"} 1`)
		await(t, "its pod is not ready", func() error {
			_, err := r.tryKubectl(t, "wait -n cleave --for=condition=Ready=false pods --field-selector spec.nodeName=control-plane")
			return err
		})
		plane.sh(t, "systemctl is-active cleave-passthrough; cleave bypass --off")
		r.rolledOut(t)
	})
	part(t, "a stop lasts through a sync", func(t *testing.T) {
		r.kubectl(t, `patch lease -n cleave cleave-rollout-0 --type merge -p {"metadata":{"annotations":{"cleave-cri.github.io/failed":"tried"}},"spec":{"holderIdentity":"reset"}}`)
		r.apply(t, manifest)
		contains(t, r.do(t, r.plugin, "rollout"), "reset failed", "is stopped")
	})
}
