package cluster_test

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cleave-cri/cleave/integration/chartpod"
	"github.com/cleave-cri/cleave/integration/cluster"
	"github.com/cleave-cri/cleave/integration/largetree"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/kubeadm"
	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/nspawn"
)

const largeFilesEnv = "CLEAVE_CLUSTER_FILES"

// TestLargeNode has cleave count a claim's millions of files in each of its forms, on a node whose pods have some 500 MiB of
// memory to spare. No pod may be evicted until du counts them in a pod. The claim's disk is short, so cleave goes as fast as it can.
func TestLargeNode(t *testing.T) {
	if os.Getenv(largeFilesEnv) == "" {
		t.Skip("boots a cluster: make test-cluster-large runs it")
	}
	need.Loop(t)
	need.Tools(t, "systemd-nspawn", "mmdebstrap", "ip")
	const claim = "/pvc-11111111-2222-3333-4444-555555555555_large_files"
	ctx, files := t.Context(), number(t, largeFilesEnv)
	cleave, err := cluster.Cleave(ctx, t.TempDir())
	must(t, err)
	b := &testbed{marks: t.TempDir(), lab: need.Lab(t)}
	d, err := disk.Make(ctx, b.lab.Dir(), disk.Spec{Name: "claims", SizeBytes: 64 << 30, MkfsArgs: []string{"-O", "^has_journal"}, Options: []string{"noinit_itable", "noatime"}})
	must(t, err)
	must(t, largetree.Make(ctx, b.lab, d.Path()+claim, files, 20))
	fill(t, filepath.Join(d.Path(), claim, "ballast"))
	b.boot(t, "1.34", kubeadm.Options{Binds: []nspawn.Bind{{Host: cleave, Machine: "/usr/local/bin/cleave"}, {Host: d.Path(), Machine: "/claims", Writable: true}}})
	node, err := b.Join(ctx, kubeadm.NodeOptions{Name: "large", RootBytes: 4 << 30})
	must(t, err)
	must(t, (&stage{testbed: b, cleave: cleave}).pushCleave(ctx))
	n := largeNode{pluginNode{diskNode{b, node, t, cleave}, buildPlugin(t, cleave)}, d}
	n.leaveMemory(2048)
	must(t, create(ctx, b.Client.CoreV1().Namespaces(), &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: n.Name}}))
	inClaim := withVolume("data", corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/claims" + claim}})
	n.run("cache", "1450Mi", "fallocate -l 1400M /heap/a", withVolume("heap", inMemory()))
	n.run("files", "64Mi", "while sleep 2; do head -c 8192 /dev/zero >>/data/journal; done", inClaim)
	n.run("web", "16Mi", "fallocate -l 20M /scratch/assets", withEmptyDir(""))
	n.says("cat /var/lib/kubelet/pods/*/volumes/*/heap/a | wc -c", "^1468006400")

	counted := fmt.Sprintf(`"inodes": %d\d{5},`, (files+files/20)/100_000)
	// Like a login, and unlike the test's shell, a unit is in the node's own cgroups.
	n.unharmedBy("the command on the node", func() { n.answers("systemd-run --quiet --wait --pipe cleave -o json", counted) })
	for range 2 { // what a pod has cached is charged to all pods when it ends
		n.unharmedBy("the short-lived pod", func() { n.asks("large -o json", counted) })
	}
	n.unharmedBy("the chart", func() {
		chart, err := chartpod.Render(ctx, "cleave", "{proxy: false, nodeSelector: {kubernetes.io/hostname: large}}")
		must(t, err)
		must(t, os.WriteFile(b.ControlPlane.Path("/etc/kubernetes/chart.yaml"), chart, 0o600))
		admin := diskNode{b: b, Node: b.ControlPlane, t: t}
		const kubectl = "kubectl --kubeconfig " + kubeadm.AdminConfig
		admin.sh(kubectl + " create namespace cleave; " + kubectl + " apply -f /etc/kubernetes/chart.yaml")
		n.awaitCounted(admin, kubectl+" exec -n cleave daemonset/cleave -c cleave -- /cleave", files)
		admin.sh(kubectl + " delete -n cleave daemonset/cleave --cascade=foreground")
	})
	n.unharmedBy("the service", func() {
		must(t, n.InstallCleave(ctx, cleave, "version: 1\n"))
		n.awaitCounted(n.diskNode, "cleave", files)
		most, err := n.Shell(ctx, "cat /sys/fs/cgroup/memory/system.slice/cleave.service/memory.max_usage_in_bytes || cat /sys/fs/cgroup/system.slice/cleave.service/memory.peak")
		bytes, errNumber := strconv.Atoi(strings.TrimSpace(most))
		if t.Logf("the service was charged at most %d MiB", bytes>>20); err != nil || errNumber != nil || bytes > 192<<20 {
			t.Errorf("want at most 192 MiB: %v, %v", err, errNumber)
		}
	})

	n.run("du", "", "du -s /data", inClaim)
	n.await("du has got a pod evicted", func() error {
		if len(n.evicted()) == 0 {
			return fmt.Errorf("the pods have %d MiB available", n.availableMiB())
		}
		return nil
	})
}

// fill makes a file that leaves its disk a twentieth.
func fill(t *testing.T, name string) {
	var s syscall.Statfs_t
	f, err := os.Create(name)
	must(t, err)
	must(t, syscall.Statfs(name, &s))
	must(t, syscall.Fallocate(int(f.Fd()), 0, 0, int64(s.Bavail-s.Blocks/20)*s.Bsize))
	must(t, f.Close())
}

type largeNode struct {
	pluginNode
	claims *disk.Disk
}

func (n largeNode) run(name, memory, script string, change func(*corev1.PodSpec)) {
	spec := corev1.PodSpec{NodeName: n.Name, HostNetwork: true, RestartPolicy: corev1.RestartPolicyNever, Containers: []corev1.Container{scripted("main", script, "")}}
	if change(&spec); memory != "" {
		spec.Containers[0].Resources.Limits = corev1.ResourceList{corev1.ResourceMemory: resource.MustParse(memory)}
	}
	n.await("pod "+name+" is created", func() error { // its namespace may have no service account yet
		return create(n.t.Context(), n.b.Client.CoreV1().Pods(n.Name), &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: spec})
	})
	n.awaitPod(name, "has started", func(p pod) bool { return p.runs() || p.ended() })
}

// awaitCounted waits until a daemon's status has all files.
func (n largeNode) awaitCounted(on diskNode, cleave string, files int) {
	type holder struct {
		Name   string
		Inodes int
	}
	for began := time.Now(); time.Since(began) < 10*time.Minute; <-time.After(5 * time.Second) {
		var s struct{ Holders []holder }
		out, _ := on.Shell(n.t.Context(), cleave+" status -o json 2>/dev/null") //nolint:errcheck // it may be starting
		if json.Unmarshal([]byte(out), &s) == nil && slices.ContainsFunc(s.Holders, func(h holder) bool { return h.Name == "files" && h.Inodes > files }) {
			return
		}
	}
	n.t.Fatalf("%s has not counted the files", cleave)
}

// availableMiB is the kubelet's figure for the pods' cgroup, by which it evicts.
func (n largeNode) availableMiB() int {
	var s struct {
		Node struct {
			SystemContainers []struct {
				Name   string
				Memory struct{ AvailableBytes int }
			}
		}
	}
	body, err := n.b.Client.CoreV1().RESTClient().Get().AbsPath("/api/v1/nodes", n.Name, "proxy/stats/summary").Param("only_cpu_and_memory", "true").DoRaw(n.t.Context())
	if err == nil && json.Unmarshal(body, &s) == nil {
		for _, c := range s.Node.SystemContainers {
			if c.Name == "pods" {
				return c.Memory.AvailableBytes >> 20
			}
		}
	}
	return -1
}

func (n largeNode) evicted() []pod {
	return slices.DeleteFunc(n.b.history.podsIn(n.Name), func(p pod) bool { return !p.ended() })
}

// unharmedBy does something that has to read the files from their disk, and waits for the kubelet's next pass.
func (n largeNode) unharmedBy(form string, look func()) {
	before, errBefore := largetree.Reads(n.claims.Device())
	had, began := n.availableMiB(), time.Now()
	look()
	took := time.Since(began)
	<-time.After(12 * time.Second)
	after, err := largetree.Reads(n.claims.Device())
	must(n.t, errBefore)
	must(n.t, err)
	n.t.Logf("%s: %d reads in %s; the pods had %d MiB available before, and %d after", form, after-before, took.Round(time.Second), had, n.availableMiB())
	if gone := n.evicted(); len(gone) > 0 {
		n.t.Fatalf("%s has got %s evicted: %s", form, gone[0].Name, gone[0].Status.Message)
	}
	if after-before < int64(number(n.t, largeFilesEnv)/40) {
		n.t.Errorf("%s has found most files cached", form)
	}
}
