package fleet

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	stats "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/kubeadm"
)

// workloads are on the node worker: a Deployment whose budget allows no eviction, a DaemonSet, and a pod without a controller.
const workloads = `
{apiVersion: apps/v1, kind: Deployment, metadata: {name: web}, spec: {selector: {matchLabels: {app: web}}, template: {metadata: {labels: {app: web}}, spec: SPEC}}}
---
{apiVersion: apps/v1, kind: DaemonSet, metadata: {name: agent}, spec: {selector: {matchLabels: {app: agent}}, template: {metadata: {labels: {app: agent}}, spec: SPEC}}}
---
{apiVersion: v1, kind: Pod, metadata: {name: bare}, spec: SPEC}
`

const budget = `{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: web}, spec: {minAvailable: 1, selector: {matchLabels: {app: web}}}}`

// splitContainers is where a split node has its writable layers by default.
const splitContainers = "/var/lib/cleave-containers"

func sleeperOn(node string) string {
	return fmt.Sprintf(`{nodeSelector: {kubernetes.io/hostname: %s}, terminationGracePeriodSeconds: 1, containers: [{name: app, image: %q, command: [sleep, "99999"]}]}`, node, kubeadm.Busybox)
}

// TestSplit takes a control plane and a worker to two disks and back, with helm and kubectl alone.
func TestSplit(t *testing.T) {
	disks := map[string]disk.Spec{"/mnt/a": {SizeBytes: 2 << 30}, "/mnt/b": {SizeBytes: 3 << 30, FS: disk.XFS}}
	r := startCluster(t, disks).release(t, "1.0.0")
	worker := r.boot(t, kubeadm.NodeOptions{Name: "worker", Disks: disks})
	nodes := []*node{r.controlPlane(t), worker}
	r.add(t, nodes...)
	r.apply(t, strings.ReplaceAll(workloads, "SPEC", sleeperOn("worker")))
	set := func(t *testing.T, values string) {
		t.Helper()
		r.helm(t, "upgrade --install", "1.0.0", "rollout.leases=2,"+values)
	}
	// works checks each node. A new pod's writable layer is below layers; images is the size of a separate disk for images.
	works := func(t *testing.T, layers string, imageGiB uint64) {
		t.Helper()
		r.rolledOut(t)
		for _, n := range nodes {
			t.Logf("%s:\n%s", n.Name, n.sh(t, kubeletUsesCleave+"\ncleave doctor >/tmp/doctor || { cat /tmp/doctor; false; }; grep -A1 ^warn /tmp/doctor || true"))
			r.startsPod(t, n, layers)
			if imageGiB > 0 {
				r.seesTwoDisks(t, n, imageGiB)
			}
		}
		r.kubectl(t, "wait --for=condition=Ready --timeout=3m pods --all")
		if said := r.kubectl(t, "get nodes"); strings.Contains(said, "SchedulingDisabled") {
			t.Errorf("a node is left cordoned:\n%s", said)
		}
	}
	const sandboxes = "crictl pods --state ready --namespace '^(default|kube-system)$' --quiet | sort"

	part(t, "defaults", func(t *testing.T) {
		set(t, "mode=cri")
		works(t, "/var/lib/containerd", 0)
	})
	part(t, "disks that do not fit change nothing", func(t *testing.T) {
		set(t, "mode=crio,roots.containers=/mnt/a")
		contains(t, r.says(t, "worker is blocked", "rollout"), "mode crio can't work here", "is not stopped")
		set(t, "roots.images=/mnt/none")
		r.says(t, "would be on the same filesystem", "rollout")
		set(t, "roots.images=/mnt/a,roots.containers=/etc")
		r.says(t, "the root /etc is not empty", "rollout")
		worker.sh(t, kubeletUsesCleave+"\ntest ! -e /mnt/none")
	})
	part(t, "two disks in mode crio", func(t *testing.T) {
		before := worker.sh(t, sandboxes)
		set(t, "mode=crio,roots.images=/mnt/a")
		works(t, splitContainers, 2)
		contains(t, r.kubectl(t, "get events -n cleave --field-selector reason=Done"), "older than the change", "default/bare", "kube-system/etcd-control-plane")
		if now := worker.sh(t, sandboxes); now != before {
			t.Errorf("pods were replaced without the value:\n%s\nand now\n%s", before, now)
		}
	})
	part(t, "reboot", func(t *testing.T) {
		for _, n := range nodes {
			check(t, n.Reboot(t.Context()))
		}
		for _, n := range nodes {
			n.until(t, "the chart's pod is ready again", `crictl logs $(crictl ps --quiet --name rollout) | grep ^Done`)
		}
		works(t, splitContainers, 2)
	})
	part(t, "other roots", func(t *testing.T) {
		r.apply(t, budget)
		before := worker.sh(t, sandboxes)
		set(t, "mode=crio,roots.images=/mnt/b/cleave/images")
		contains(t, r.says(t, "worker is blocked", "rollout"), "default/agent-", "default/bare", "default/web-", "rollout.replacePods")
		nodes[0].until(t, "it has changed with its static pods", `test -e /mnt/b/cleave/images -a ! -e /var/lib/cleave/rollout/next`)
		r.says(t, "is not stopped", "rollout")
		set(t, "mode=crio,roots.images=/mnt/b/cleave/images,rollout.replacePods=true")
		r.says(t, "its disruption budget refuses", "rollout")
		if now := worker.sh(t, sandboxes); now != before {
			t.Errorf("pods were replaced against the value or the budget:\n%s\nand now\n%s", before, now)
		}
		r.kubectl(t, "delete poddisruptionbudget web")
		works(t, splitContainers, 3)
		worker.sh(t, `test "$(ls -A /mnt/a)" = lost+found`)
	})
	part(t, "mode cri replaces no pod", func(t *testing.T) {
		before := nodes[0].sh(t, sandboxes) + worker.sh(t, sandboxes)
		set(t, "mode=cri,roots.images=/mnt/b/cleave/images")
		works(t, splitContainers, 0)
		if now := nodes[0].sh(t, sandboxes) + worker.sh(t, sandboxes); now != before {
			t.Errorf("the pods were\n%s\nand are\n%s", before, now)
		}
		said, _ := nodes[0].trySh(t, "cleave uninstall --yes") //nolint:errcheck // it refuses
		contains(t, said, "static pod kube-system/etcd-control-plane", "--restart-pods")
	})
	part(t, "off", func(t *testing.T) {
		r.kubectl(t, "delete deployment/web daemonset/agent --cascade=foreground")
		r.apply(t, `{apiVersion: v1, kind: Pod, metadata: {name: done}, spec: {nodeName: worker, restartPolicy: Never, containers: [{name: app, image: "`+kubeadm.Busybox+`", command: ["true"]}]}}`)
		r.kubectl(t, "delete pod bare")
		r.kubectl(t, "wait --for=jsonpath={.status.phase}=Succeeded --timeout=2m pod/done")
		set(t, "uninstall=true")
		r.rolledOut(t)
		contains(t, r.kubectl(t, "get pod done"), "Completed")
		for _, n := range nodes {
			r.startsPod(t, n, "/var/lib/containerd")
			r.unchanged(t, n)
			n.sh(t, `test "$(find /mnt/a /mnt/b -mindepth 1)" = /mnt/a/lost+found -a ! -e `+splitContainers)
		}
	})
}

// startsPod starts a pod on a node, and checks that it writes below a folder.
func (r charted) startsPod(t *testing.T, n *node, layers string) {
	t.Helper()
	await(t, "the API server answers", func() error { _, err := r.tryKubectl(t, "get serviceaccount default"); return err })
	r.apply(t, "{apiVersion: v1, kind: Pod, metadata: {name: probe}, spec: "+sleeperOn(n.Name)+"}")
	r.kubectl(t, "wait --for=condition=Ready --timeout=3m pod/probe")
	r.kubectl(t, "exec probe -- touch /written-by-probe")
	n.sh(t, "find "+layers+" -name written-by-probe | grep .")
	r.kubectl(t, "delete pod probe")
}

// seesTwoDisks checks that a kubelet's summary has images on a disk of about so many GiB, and containers on its own.
func (r charted) seesTwoDisks(t *testing.T, n *node, imageGiB uint64) {
	t.Helper()
	var s stats.Summary
	check(t, json.Unmarshal([]byte(r.kubectl(t, "get --raw /api/v1/nodes/"+n.Name+"/proxy/stats/summary")), &s))
	if d := s.Node.Runtime; d.ContainerFs == nil || *d.ContainerFs.CapacityBytes != *s.Node.Fs.CapacityBytes || *d.ImageFs.CapacityBytes>>30 != imageGiB-1 {
		t.Errorf("the summary of %s has the images on %+v, the containers on %+v", n.Name, d.ImageFs, d.ContainerFs)
	}
}
