package fleet

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/lab/kubeadm"
)

// virtualNodes have the labels and taints of Fargate's and of a virtual-kubelet's. No kubelet answers for them.
const virtualNodes = `---
{apiVersion: v1, kind: Node, metadata: {name: fargate, labels: {kubernetes.io/os: linux, eks.amazonaws.com/compute-type: fargate}},
  spec: {taints: [{key: eks.amazonaws.com/compute-type, value: fargate, effect: NoSchedule}]}}
---
{apiVersion: v1, kind: Node, metadata: {name: virtual, labels: {kubernetes.io/os: linux, type: virtual-kubelet}},
  spec: {taints: [{key: virtual-kubelet.io/provider, effect: NoSchedule}]}}
`

// steps is a shell function: `steps N PERCENT` takes that share of the room above the kubelet's highest threshold, a file every two seconds.
const steps = `steps() {
	kib=$(df -k /data | awk -v n=$1 -v share=$2 'END { print int(($(NF - 2) - $(NF - 4) * 0.15) * share / 100 / n) }')
	for i in $(seq $1); do sleep 2 & fallocate -l ${kib}K /data/$i; wait; done
}; `

// scratchPod runs a script on a node, with an emptyDir at /data.
func scratchPod(name, node, script string) string {
	return fmt.Sprintf("---\n{apiVersion: v1, kind: Pod, metadata: {name: %s}, spec: {nodeName: %s, terminationGracePeriodSeconds: 1, volumes: [{name: data, emptyDir: {}}], "+
		"containers: [{name: app, image: %q, command: [sh, -ec, %q], volumeMounts: [{name: data, mountPath: /data}]}]}}\n",
		name, node, kubeadm.Busybox, strings.ReplaceAll(script, "$(", "$$(")+"; exec sleep 99999")
}

// watching is a cluster with the chart as the fleet guide installs it. The control plane runs CI jobs, packed has as many
// pods as it may, and a pod fills the disk of filled.
type watching struct {
	charted
	prometheus
	packed, filled *node
}

// TestWatching: the chart costs no pod, and its alerts come in time. The incidents run side by side.
func TestWatching(t *testing.T) {
	c := startCluster(t, nil)
	ci := c.controlPlane(t)
	w := watching{charted: c.release(t, "1.0.0"), packed: c.boot(t, kubeadm.NodeOptions{Name: "packed"}), filled: c.boot(t, kubeadm.NodeOptions{Name: "filled"})}
	w.packed.sh(t, "echo KUBELET_EXTRA_ARGS=--max-pods=2 >/etc/default/kubelet")
	w.add(t, ci, w.packed, w.filled)
	t.Log("Kubernetes", c.Version)
	w.apply(t, virtualNodes+scratchPod("batch", "packed", "true")+scratchPod("web", "packed", "true"))
	for _, n := range []*node{w.packed, w.filled} { // the lab has no routes to other nodes' pods
		ci.sh(t, fmt.Sprintf("ip route add 10.244.%s.0/24 via %s", n.Address[strings.LastIndexByte(n.Address, '.')+1:], n.Address))
	}
	w.prometheus = startPrometheus(t, ci, 30*time.Second, time.Minute) // the chart's default, and Prometheus's
	w.kubectl(t, "wait --for=condition=Ready --timeout=3m pods --all")
	w.kubectl(t, "exec batch -- touch /data/result")

	w.helm(t, "install", "1.0.0", "proxy=false,config.log.format=console") // any configuration makes the hook run
	w.scrapes(t, w.filled, "cleave_filesystem_")
	w.apply(t, scratchPod("upload", "filled", steps+"steps 180 100; fallocate -l 30M /data/more")+
		scratchPod("jobs", ci.Name, steps+"while true; do steps 25 45; sleep 10; rm /data/*; done"))
	watcher := w.pod(t, w.filled).UID

	part(t, "no pod is displaced", w.testNoRoom)
	t.Run("a bad value fails helm", w.testBadValues)
	part(t, "all nodes are scraped", func(t *testing.T) { w.finds(t, 90*time.Second, `count(cleave_build_info) == 3`) })
	w.packed.sh(t, "kill -STOP "+strings.TrimPrefix(w.packed.costOf(t, "serve-pod").process, "/proc/"))

	t.Run("a fill of six minutes", w.testFill)
	if p := w.pod(t, w.filled); p.UID != watcher || p.Status.Reason != "" {
		t.Errorf("cleave's pod has not outlasted the eviction: %+v", p.Status)
	}
	t.Run("a cleave that hangs", func(t *testing.T) {
		w.finds(t, 3*time.Minute, `ALERTS{alertname="CleaveDown",alertstate="firing"}`, `ALERTS{alertname="CleaveDown",instance="packed"}`)
	})
	t.Run("CI jobs raise nothing", func(t *testing.T) {
		w.finds(t, 0, `min(min_over_time(cleave_filesystem_short_in_seconds{instance="control-plane"}[1h])) < 120`,
			`absent_over_time(ALERTS{alertstate="firing",instance="control-plane"}[1h])`)
	})
	t.Run("no container has run out of memory", func(t *testing.T) {
		t.Logf("the pod's working set is %.0f MiB, the gateway's heap %d KiB", w.workingSetMiB(t, w.filled), w.filled.costOf(t, "gateway").anonymousKiB)
		if restarts := w.kubectl(t, "get pods -n cleave -l app.kubernetes.io/name=cleave -o jsonpath={..restartCount}"); restarts != "0 0 0 0 0 0" {
			t.Errorf("the containers have restarted %s times", restarts)
		}
	})
	t.Run("a cleave that crashes", func(t *testing.T) {
		w.helm(t, "upgrade --reuse-values", "1.0.0", "checkConfig=false,config.reclaim.leftovers=true")
		await(t, "it has crashed", func() error {
			if s := w.pod(t, ci).Status.ContainerStatuses; len(s) == 0 || s[0].RestartCount == 0 {
				return fmt.Errorf("its containers are %+v", s)
			}
			return nil
		})
		w.scrapes(t, ci, `state="queued"`, "cleave_daemon_expected 1") // for which integration/alerts expects CleaveDown
	})
}

func (w watching) testNoRoom(t *testing.T) {
	await(t, "the scheduler finds no room", func() error {
		if status := w.kubectl(t, "get pods -n cleave -o jsonpath={.items[*].status.conditions[*].message}"); !strings.Contains(status, "Too many pods") {
			return fmt.Errorf("the pods have the conditions %q", status)
		}
		return nil
	})
	if wanted := w.kubectl(t, "get daemonset -n cleave cleave -o jsonpath={.status.desiredNumberScheduled}"); wanted != "3" {
		t.Errorf("the DaemonSet wants %s pods, and there are three real nodes", wanted)
	}
	w.kubectl(t, "exec batch -- ls /data/result")
	if left := w.kubectl(t, "get pods batch web -o jsonpath={..phase}{..deletionTimestamp}"); left != "Running Running" {
		t.Errorf("the workloads are %s", left)
	}
	contains(t, w.kubectl(t, "get events -A --field-selector reason=Preempted"), "No resources found")
	w.kubectl(t, "delete pod web")
	w.rolledOut(t)
}

func (w watching) testBadValues(t *testing.T) {
	const pods = "get pods -n cleave -l app.kubernetes.io/name=cleave -o jsonpath={..metadata.uid}{..deletionTimestamp}"
	before := w.kubectl(t, pods)
	for set, says := range map[string]string{"config.reclaim.enabld=true": "enabld", "config.reclaim.leftovers=true": "also set reclaim.enabled", "priorityClassName=hihg": "no PriorityClass hihg"} {
		out, err := w.tryHelm(t, "upgrade --reuse-values --rollback-on-failure", "1.0.0", set)
		if t.Log(out); err == nil {
			t.Errorf("helm has accepted %s", set)
		}
		contains(t, out, says)
	}
	if now := w.kubectl(t, pods); now != before {
		t.Errorf("the pods were %s, and are %s", before, now)
	}
	if classes := w.kubectl(t, "get priorityclasses -l app.kubernetes.io/name=cleave -o jsonpath={..metadata.name}"); classes != "cleave-cleave" {
		t.Errorf("the chart has left the classes %s", classes)
	}
}

func (w watching) testFill(t *testing.T) {
	const warning = `ALERTS{alertname="CleaveFilesystemFillsSoon",alertstate="firing",instance="filled"}`
	w.kubectl(t, "wait --for=jsonpath={.status.reason}=Evicted --timeout=8m pod/upload")
	var at [2]time.Time
	for i, args := range []string{"get pod upload -o jsonpath={.status.startTime}", "get events --field-selector reason=Evicted -o jsonpath={.items[0].firstTimestamp}"} {
		var err error
		at[i], err = time.Parse(time.RFC3339, w.kubectl(t, args))
		check(t, err)
	}
	ahead := fmt.Sprintf("%d - min_over_time(timestamp(%s)[1h:1s])", at[1].Unix(), warning)
	_, answer := w.query(t, ahead)
	t.Logf("evicted after %s; seconds from the warning to that: %s", at[1].Sub(at[0]), answer)
	w.finds(t, 0, ahead+" >= 60", warning)
	w.finds(t, 2*time.Minute, `ALERTS{alertname="CleaveKubeletEvicts",alertstate="firing"}`, `ALERTS{alertname="CleaveKubeletEvicts",instance="filled"}`)
}
