package fleet

import (
	"errors"
	"fmt"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cleave-cri/cleave/lab/image"
	"github.com/cleave-cri/cleave/lab/kubeadm"
	"github.com/cleave-cri/cleave/lab/rootfs"
)

// withoutProxy is a cluster with GKE's admission, a node with COS's mounts, and a usual one.
type withoutProxy struct {
	charted
	cos, usual *node
}

// leavesDisks keeps the kubelet from racing cleave, which can't make it wait. integration/cluster measures that race.
// cleave evicts at its own line then, as long as the kubelet has any threshold for a disk.
const leavesDisks = "evictionHard: {nodefs.inodesFree: 5%}\nimageGCHighThresholdPercent: 100\nimageMinimumGCAge: 1s"

// watchDaemons is a script that writes a line five times a second with the daemons that listen: pod, host, both or none.
const watchDaemons = `while sleep .2; do
	awk '$4 == "00010000" && $8 ~ /cleave.control.sock$/ { printf "%s", ($8 ~ /^.proc/ ? "pod" : "host") } END { print "" }' /proc/net/unix
done >/run/daemons`

// TestPod follows the chart with proxy=false from its install to the proxy and back, and to its uninstall. All that changes
// the nodes is done with helm, kubectl and the plugin.
func TestPod(t *testing.T) {
	c := startClusterWith(t, kubeadm.Options{Admission: gkeAdmission, Kubelet: leavesDisks})
	r := withoutProxy{c.release(t, "1.0.0"), c.bootCOS(t), c.controlPlane(t)}
	program := filepath.Join(r.run.Dir(), "1.0.0", "linux_"+runtime.GOARCH, "cleave")
	files := rootfs.Files{"/opt/cleave": {From: program}, "/opt/watch": {Content: watchDaemons}}
	check(t, errors.Join(r.cos.Put(files), r.usual.Put(files)))
	r.add(t, r.usual, r.cos)
	r.apply(t, "---\n{apiVersion: v1, kind: Pod, metadata: {name: bystander}, spec: "+sleeperOn("cos")+"}")
	r.kubectl(t, "wait --for=condition=Ready --timeout=3m pod/bystander")
	t.Run("the installer sees what a reboot takes", func(t *testing.T) { testLostFolders(t, r.cos, r.usual) })
	r.usual.sh(t, "systemd-run --quiet sh /opt/watch")
	before := r.stateOfCOS(t)
	unchanged := func(t *testing.T, except ...string) {
		t.Helper()
		now := slices.DeleteFunc(r.stateOfCOS(t), func(line string) bool { return slices.Contains(except, line) })
		if diff := cmp.Diff(before, now); diff != "" {
			t.Errorf("the node (-before +now):\n%s", diff)
		}
	}

	part(t, "it installs where critical pods need a quota", func(t *testing.T) {
		const run = "run trial -n cleave --dry-run=server --image=" + kubeadm.Busybox
		_, err := r.tryKubectl(t, run+` --overrides={"spec":{"priorityClassName":"system-node-critical"}}`)
		contains(t, fmt.Sprint(err), "insufficient quota")
		r.helm(t, "install", "1.0.0", "proxy=false,config.images.keep={images.test/kept:1}")
		r.kubectl(t, run)
		r.leaveImage(t, "pruned")
		r.leaveImage(t, "kept")
		r.rolledOut(t)
	})
	t.Run("it answers", r.testAnswers)
	t.Run("doctor on the node is silent", func(t *testing.T) {
		for line := range strings.Lines(r.usual.sh(t, "/opt/cleave doctor")) {
			ofThresholds := strings.Contains(line, "no eviction threshold for nodefs.available") // these nodes lack it on purpose
			if strings.HasPrefix(line, "warn ") && !ofThresholds {
				t.Errorf("doctor warns on a healthy node: %s", line)
			}
		}
	})
	t.Run("prune", func(t *testing.T) {
		r.says(t, "images.test/pruned", "prune", "cos")
		if plan := r.cos.sh(t, "/opt/cleave prune --verbose"); !strings.Contains(plan, "images.test/pruned") || strings.Contains(plan, "images.test/kept") {
			t.Errorf("on the node, prune does not go by the chart's images.keep:\n%s", plan)
		}
		// Without the chart's pod in sight it uses the node's shell, and must not delete.
		_, err := r.try(t, r.plugin, "prune", "cos", "--yes", "--cleave-namespace", "default", "--program", program)
		contains(t, fmt.Sprint(err), "which says what to keep, was not found")
		contains(t, r.do(t, r.plugin, "prune", "cos", "--yes"), "Deleted", "1 unused image")
		r.cos.sh(t, "! crictl images | grep pruned")
		inPod := "exec -n cleave " + strings.TrimSpace(r.kubectl(t, "get pods -n cleave -l app.kubernetes.io/name=cleave --field-selector spec.nodeName=cos -o name")) + " -c cleave -- /cleave "
		contains(t, r.kubectl(t, inPod+"on-node images"), "images.test/kept")
		contains(t, r.kubectl(t, inPod+"on-node du /opt"), "/opt/cleave")
		r.kubectl(t, inPod+"on-node orphans")
		contains(t, r.kubectl(t, inPod+"timeline"), "by `cleave prune`")
	})
	t.Run("it has changed nothing", func(t *testing.T) { unchanged(t) })
	part(t, "to the proxy, for which COS is unfit", func(t *testing.T) {
		r.helm(t, "upgrade --reuse-values", "1.0.0", "proxy=true,reclaim=true,evict=true")
		r.leaveImage(t, "reclaimed")
		r.rolledOut(t)
		contains(t, r.says(t, "cos is unfit", "rollout"), "proxy=false")
		r.usual.sh(t, kubeletUsesCleave)
	})
	var mayDeleteImages <-chan time.Time
	part(t, "back to the pod, under the leases", func(t *testing.T) {
		const patch = `patch lease -n cleave cleave-rollout-0 --type=merge -p {"spec":{"holderIdentity":%s,"acquireTime":%q}}`
		now := time.Now().UTC().Format(metav1.RFC3339Micro)
		r.kubectl(t, fmt.Sprintf(patch, `"cos"`, now))
		r.helm(t, "upgrade --reuse-values", "1.0.0", "proxy=false")
		r.scrapes(t, r.cos, `state="done"`, "cleave_filesystem_")
		mayDeleteImages = time.After(2 * time.Minute)
		r.scrapes(t, r.usual, `state="queued"`, "cleave_filesystem_")
		r.usual.sh(t, kubeletUsesCleave)
		r.kubectl(t, fmt.Sprintf(patch, "null", now))
		r.rolledOut(t)
	})
	t.Run("one cleave at a time", func(t *testing.T) {
		r.unchanged(t, r.usual)
		contains(t, r.do(t, r.plugin, r.usual.Name), "without the proxy")
		if got := r.usual.sh(t, "grep . /run/daemons | uniq | xargs"); got != "pod host pod" {
			t.Errorf("the node had these daemons in turn: %s", got)
		}
	})
	t.Run("a pause on the node reaches the pod", func(t *testing.T) {
		contains(t, r.cos.sh(t, "/opt/cleave"), "cleave runs only in the chart's pod")
		for _, command := range []string{"pause", "resume"} {
			said := r.cos.sh(t, "/opt/cleave "+command)
			if warns := strings.Contains(said, "kept in the chart's pod"); warns != (command == "pause") {
				t.Errorf("%s says:\n%s", command, said)
			}
			status := r.do(t, r.plugin, "cos")
			if isPaused := strings.Contains(status, "nothing: paused"); isPaused != (command == "pause") {
				t.Errorf("after %s the pod says:\n%s", command, status)
			}
		}
	})
	<-mayDeleteImages
	t.Run("reclaim and eviction", r.testEviction)
	t.Run("helm uninstall leaves nothing", func(t *testing.T) {
		r.do(t, "helm", "uninstall", "cleave", "-n", "cleave")
		r.cos.until(t, "the pod and its volumes are gone", "! pgrep -x cleave && ! ls -d /var/lib/kubelet/pods/*/volumes/*/records")
		// The hostPaths of the proxy's pod, and its note that the node is unfit.
		unchanged(t, "/run/cleave-view", "/var/lib/cleave", "/var/lib/cleave/rollout", "/var/lib/cleave/rollout/attempt.json")
		contains(t, r.kubectl(t, "get -A -l app.kubernetes.io/name=cleave daemonsets,configmaps,leases,quota,roles,clusterroles,priorityclasses,serviceaccounts"), "No resources found")
	})
}

// stateOfCOS is what the pod must not change: processes, the bystander, the Node object and files.
func (r withoutProxy) stateOfCOS(t *testing.T) []string {
	t.Helper()
	return append(r.cos.cosFiles(t),
		r.cos.sh(t, "systemctl show -P MainPID kubelet containerd"),
		r.kubectl(t, "get pod bystander -o jsonpath={.status.phase},{.status.containerStatuses[0].containerID}"),
		r.kubectl(t, "get node cos -o jsonpath={.spec}{.metadata.annotations}{.metadata.labels}{.status.conditions[*].reason}"))
}

// leaveImage leaves an unused image on the node, from a pod that has come and gone.
func (r withoutProxy) leaveImage(t *testing.T, name string) {
	t.Helper()
	ref := "images.test/" + name + ":1"
	built, err := image.Payload(name, []image.Layer{{Name: name, Bytes: 20 << 20}})
	check(t, err)
	_, err = r.Registry.Push(t.Context(), ref, built)
	check(t, err)
	r.kubectl(t, "run "+name+` --restart=Never --overrides={"spec":{"nodeName":"cos"}} --image=`+ref)
	r.kubectl(t, "wait --for=jsonpath={.status.phase}=Failed --timeout=3m pod/"+name) // it has no program
	r.kubectl(t, "delete pod "+name)
}

// inPod runs a command of cleave in the chart's pod.
func (r withoutProxy) inPod(t *testing.T, command string) string {
	t.Helper()
	return r.kubectl(t, "exec -n cleave "+r.pod(t, r.cos).Name+" -- /cleave "+command)
}

func (r withoutProxy) testAnswers(t *testing.T) {
	r.kubectl(t, "exec bystander -- fallocate -l 300M /large-file")
	defer r.kubectl(t, "exec bystander -- rm /large-file")
	status := r.says(t, "default/bystander", "cos")
	t.Log(status)
	contains(t, status, "without the proxy")
	r.says(t, "large-file", "du", "bystander")
	contains(t, r.do(t, r.plugin), "cos", r.usual.Name, "/dev/")
	r.scrapes(t, r.cos, `state="done"`, "cleave_filesystem_", `pod="bystander"`)
	_, page := r.cos.fetch(t, r.view(t, r.cos))
	contains(t, page, "default/bystander")
	await(t, "the history has the growth", func() error {
		out := r.inPod(t, "status --since 1h")
		_, grew, _ := strings.Cut(out, "GREW")
		if !strings.Contains(grew, "bystander") {
			return errors.New(out)
		}
		return nil
	})
	// The gateway shares the node's processes, and as root it could signal them.
	r.cos.sh(t, "pgrep -f '^/cleave gateway'; ! pgrep -u root -f '^/cleave gateway'")
	if status, body := r.cos.fetch(t, "http://"+r.cos.Address+":9753/metrics"); status != 0 {
		t.Errorf("the node's own address has the metrics: %.300s", body)
	}
}

// filler takes all but 4 % of the disk, and goes on with 8 MiB a second.
const filler = `---
apiVersion: apps/v1
kind: Deployment
metadata: {name: filler}
spec:
  selector: {matchLabels: {app: filler}}
  template:
    metadata: {labels: {app: filler}}
    spec:
      nodeSelector: {kubernetes.io/hostname: cos}
      terminationGracePeriodSeconds: 1
      containers:
        - name: app
          image: ` + kubeadm.Busybox + `
          command:
            - sh
            - -c
            - |
              fallocate -l $(df -m / | awk 'END { print int($4 - $2 * 0.04) }')M /most
              sleep 12
              for i in $(seq 9999); do fallocate -l 2M /$i; sleep 0.25; done
`

func (r withoutProxy) testEviction(t *testing.T) {
	r.cos.sh(t, "crictl images | grep reclaimed")
	r.apply(t, filler)
	defer r.kubectl(t, "delete deployment filler")
	if short := r.says(t, "default/filler", "cos"); strings.Contains(short, "evicts nothing") {
		t.Fatal(short)
	}
	event := func(reason, text string, limit time.Duration) (messages string) {
		awaitWithin(t, limit, "an event "+reason, func() error {
			if messages = r.kubectl(t, "get events -o jsonpath={.items[*].message} --field-selector reason="+reason); messages == "" || !strings.Contains(messages, text) {
				return fmt.Errorf("there are %q, and cleave says:\n%s", messages, r.do(t, r.plugin, "cos", "--all"))
			}
			return nil
		})
		return messages
	}
	contains(t, event("Evicted", "", patience), "Evicted by cleave")
	timeline := r.inPod(t, "timeline")
	t.Log(timeline)
	contains(t, timeline, "reclaimed", "default/filler")
	r.cos.sh(t, "! crictl images | grep reclaimed")
	if !t.Failed() {
		// A second eviction brings the kubelet's DiskPressure, and a pod can be refused only after that has ended.
		const transitionPeriod = 5 * time.Minute
		t.Log(event("Failed", "this pod cannot start here before", transitionPeriod+patience))
		// The replacement is refused while the evicted pod still has its grace period.
		r.cos.until(t, "the evicted pod has ended", "! pgrep -f 'fallocat[e]'")
		r.refusedFillersNeverRan(t)
		t.Log(r.do(t, r.plugin, "cos"))
	}
}

func (r withoutProxy) refusedFillersNeverRan(t *testing.T) {
	t.Helper()
	podsWithEvent := func(reason string) []string {
		return strings.Fields(r.kubectl(t, "get events -o jsonpath={.items[*].involvedObject.name} --field-selector reason="+reason))
	}
	started := podsWithEvent("Started")
	for _, name := range podsWithEvent("Failed") {
		if strings.HasPrefix(name, "filler-") && slices.Contains(started, name) {
			t.Errorf("%s was refused, and has started", name)
		}
	}
}
