package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cleave-cri/cleave/integration/cluster"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/kubeadm"
	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/rootfs"
	"github.com/cleave-cri/cleave/lab/wait"
)

const (
	secondDisk = "/mnt/second"
	// splitConfig is the chart's example with two disks, without quota.
	splitConfig = cluster.Config + "snapshotter:\n  imageRoot: /var/lib/cleave-images\n  containerRoot: " + secondDisk + "/layers\n"
)

// TestDisks fills disks that the kubelet does not know, each case on a node of its own. cleave runs in its
// unit, which hides some of the host from it.
func TestDisks(t *testing.T) {
	if os.Getenv(runsEnv) == "" {
		t.Skip("boots a cluster: make test-cluster-disks runs it")
	}
	need.Loop(t)
	need.Tools(t, "systemd-nspawn", "mmdebstrap", "ip")
	cleave, err := cluster.Cleave(t.Context(), t.TempDir())
	must(t, err)
	b := newTestbed(t, "1.34", cleave, 1)
	type diskCase struct {
		name string
		run  func(diskNode)
	}
	sideBySide([]diskCase{
		{"layers-apart", func(n diskNode) { n.split(); n.fillLayers() }},
		{"just-split", func(n diskNode) {
			for i := range 3 { // on the old disk, each with more than the writer will have
				n.pod(fmt.Sprint("old-", i), "fallocate -l 600M /old; "+idle)
			}
			n.split()
			n.fillLayers()
		}},
		{"host", diskNode.fillFromHost},
		{"kubelet-evicts", func(n diskNode) { n.leaveToKubelet(); n.exceedLimit() }},
	}, func(_ int, c diskCase) {
		t.Run(c.name, func(t *testing.T) {
			node, err := b.Join(t.Context(), kubeadm.NodeOptions{Name: c.name, RootBytes: 4 << 30, Disks: map[string]disk.Spec{secondDisk: {SizeBytes: 512 << 20}}})
			must(t, err)
			n := diskNode{b, node, t, cleave}
			must(t, create(t.Context(), b.Client.CoreV1().Namespaces(), &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: c.name}}))
			n.await("there is a service account", func() error {
				_, err := b.Client.CoreV1().ServiceAccounts(c.name).Get(t.Context(), "default", metav1.GetOptions{})
				return err
			})
			c.run(n)
		})
	})
}

// diskNode is a node with a namespace of the same name.
type diskNode struct {
	b *testbed
	*kubeadm.Node
	t      *testing.T
	cleave string
}

func (n diskNode) await(what string, done func() error) {
	n.t.Helper()
	ctx, cancel := context.WithTimeout(n.t.Context(), patience)
	defer cancel()
	must(n.t, wait.Until(ctx, what, done))
}

func (n diskNode) sh(script string) {
	n.t.Helper()
	_, err := n.Shell(n.t.Context(), script)
	must(n.t, err)
}

// says waits until the output of a script matches a pattern.
func (n diskNode) says(script, pattern string) {
	n.t.Helper()
	var out string
	n.await(script+" prints "+pattern, func() error {
		if out, _ = n.Shell(n.t.Context(), script); !regexp.MustCompile(pattern).MatchString(out) { //nolint:errcheck // doctor fails
			<-time.After(time.Second) // each try starts a program
			return errors.New(out)
		}
		return nil
	})
	n.t.Logf("%s: %s", script, regexp.MustCompile(pattern).FindString(out))
}

// pod starts a pod with volumes, each at a folder of its name, and waits until it runs.
func (n diskNode) pod(name, script string, volumes ...corev1.Volume) {
	n.t.Helper()
	c := corev1.Container{Name: "main", Image: kubeadm.Busybox, Command: []string{"sh", "-c", script}}
	for _, v := range volumes {
		c.VolumeMounts = append(c.VolumeMounts, corev1.VolumeMount{Name: v.Name, MountPath: "/" + v.Name})
	}
	must(n.t, create(n.t.Context(), n.b.Client.CoreV1().Pods(n.Name), &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.PodSpec{
		NodeName: n.Name, HostNetwork: true, AutomountServiceAccountToken: new(false), Containers: []corev1.Container{c}, Volumes: volumes,
	}}))
	n.awaitPod(name, "runs", pod.runs)
}

func (n diskNode) awaitPod(name, what string, is func(pod) bool) {
	n.t.Helper()
	n.await(name+" "+what, func() error {
		if !slices.ContainsFunc(n.b.history.podsIn(n.Name), func(p pod) bool { return p.Name == name && is(p) }) {
			return errors.New("not so")
		}
		return nil
	})
}

func (n diskNode) split() {
	n.t.Helper()
	n.sh("mkdir -p /var/lib/cleave-images " + secondDisk + "/layers")
	must(n.t, n.Put(rootfs.Files{"/usr/local/bin/cleave": {From: n.cleave}, "/etc/cleave/config.yaml": {Content: splitConfig}}))
	n.sh("cleave snapshotter init")
	must(n.t, n.InstallCleave(n.t.Context(), n.cleave, splitConfig, "--snapshotter", "split"))
}

// fillLayers has a pod fill the disk of writable layers. cleave says so while it is paused, and then evicts
// that pod alone, after which pods start again.
func (n diskNode) fillLayers() {
	n.t.Helper()
	n.pod("neighbour", "fallocate -l 20M /cache; "+idle)
	<-time.After(warmUp)
	n.sh("cleave pause")
	n.pod("writer", "mkdir -p "+writerFolder+"; for i in $(seq 60); do fallocate -l 10M "+writerFolder+"/$i; sleep 0.2; done; "+idle)
	// What an eviction has freed is the pod's last figure, which follows a fast writer by seconds.
	n.says("cleave status --all", `(?s)^SHORT  \S+ \(writable layers\): [^\n]*does not watch this disk[^\n]*\nWHO    `+n.Name+`/writer +4\d\d\.\dMi .*Layout: separate`)
	n.says("cleave doctor", `fail +disks +\S+ \(writable layers\)`)
	n.sh("cleave resume")
	n.awaitPod("writer", "is evicted", pod.ended)
	n.says("cleave status", `^No disk is short`)
	n.says("cleave doctor", `disks .*the kubelet does not watch \S+ \(writable layers\)`)
	n.pod("next", "fallocate -l 100M /cache && "+idle)
	n.says("cleave explain "+n.Name+"/writer", `writer had [^\n]* in its writable layer; largest: `+writerFolder)
	n.says("cleave timeline", `writer ended [^\n]*; 4\d\d\.\dMi freed`)
	for _, p := range n.b.history.podsIn(n.Name) {
		if p.Name != "writer" && (!p.runs() || p.Status.ContainerStatuses[0].RestartCount > 0) {
			n.t.Errorf("%s is %s", p.Name, p.state())
		}
	}
}

// fillFromHost has two services and the pod of a claim fill the node's disk, beside a log shipper.
func (n diskNode) fillFromHost() {
	n.t.Helper()
	ctx := n.t.Context()
	must(n.t, n.InstallCleave(ctx, n.cleave, "version: 1\nfilesystems: {minAvailablePercent: 50}\n"))
	size := corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("10Mi")}
	modes, folder := []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}, &corev1.HostPathVolumeSource{Path: secondDisk + "/volume", Type: new(corev1.HostPathDirectoryOrCreate)}
	must(n.t, create(ctx, n.b.Client.CoreV1().PersistentVolumes(), &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "static"}, Spec: corev1.PersistentVolumeSpec{
		Capacity: size, AccessModes: modes, PersistentVolumeSource: corev1.PersistentVolumeSource{HostPath: folder},
	}}))
	must(n.t, create(ctx, n.b.Client.CoreV1().PersistentVolumeClaims(n.Name), &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: "data"}, Spec: corev1.PersistentVolumeClaimSpec{
		AccessModes: modes, VolumeName: "static", Resources: corev1.VolumeResourceRequirements{Requests: size},
	}}))
	n.pod("db", "fallocate -l 300M /data/table; "+idle, corev1.Volume{Name: "data", VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}})
	n.pod("shipper", "while :; do date >/logs/position; sleep 1; done", corev1.Volume{Name: "logs", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/var/log"}}})
	n.says("cleave status", `WHO    host/db +300.0Mi in claim host/data`)
	for unit, file := range map[string]string{"flood": "/var/log/flood.log", "dumper": "/var/tmp/dump"} {
		n.sh("systemd-run --unit " + unit + " sh -c 'for i in `seq 30`; do dd if=/dev/zero bs=1M count=3 status=none >>" + file + "; sleep 0.3; done'")
	}
	n.says("cleave status --output yaml", `(?s)name: dumper\.service.*path: /var/tmp/dump`)
	n.says("cleave status --since 1h", `flood\.service +\+90\.0Mi`)
	if out, err := n.Run(ctx, "cleave", "status", "--since", "1h"); err != nil || regexp.MustCompile(`shipper +\+?[\d.]+Mi`).MatchString(out) {
		n.t.Errorf("%v: the shipper is named:\n%s", err, out)
	}
}

// leaveToKubelet has the kubelet evict a pod, which then exits with 0, and asks afterwards.
func (n diskNode) leaveToKubelet() {
	n.t.Helper()
	must(n.t, n.InstallCleave(n.t.Context(), n.cleave, "version: 1\n"))
	left, err := stepsLeft(n.Node)
	must(n.t, err)
	n.sh(fmt.Sprint("fallocate --length ", (left-stepsToThreshold)*stepBytes, " /var/ballast"))
	n.pod("worker", fmt.Sprintf("trap 'exit 0' TERM; mkdir -p /src/reports; for i in $(seq 24); do fallocate -l %d /src/reports/$i; sleep 1; done; sleep 9999 & wait", stepBytes))
	n.awaitPod("worker", "is evicted", pod.ended)
	n.says("cleave status", `(?s)^No disk is short.*the kubelet evicted`)
	must(n.t, n.b.Client.CoreV1().Pods(n.Name).Delete(n.t.Context(), "worker", metav1.DeleteOptions{}))
	const had = `[^\n]* in its writable layer; largest: /src/reports`
	n.says("cleave explain "+n.Name+"/worker", `worker had `+had)
	n.says("cleave status --since 1h", `GONE   \S+ the kubelet evicted `+n.Name+`/worker: `+had)
	n.says("cleave timeline --html /tmp/page.html; cat /tmp/page.html", `It had `+had)
}

// exceedLimit has the kubelet evict a pod for the limit of its emptyDir while no disk is short.
func (n diskNode) exceedLimit() {
	n.t.Helper()
	n.sh("rm /var/ballast; systemctl restart kubelet") // which ends DiskPressure at once
	n.await("DiskPressure has ended", func() error {
		node, err := n.b.Client.CoreV1().Nodes().Get(n.t.Context(), n.Name, metav1.GetOptions{})
		if err == nil && slices.ContainsFunc(node.Spec.Taints, func(t corev1.Taint) bool { return t.Key == corev1.TaintNodeDiskPressure }) {
			err = errors.New("the node is tainted")
		}
		return err
	})
	n.sh("systemctl restart cleave")
	scratch := corev1.Volume{Name: "scratch", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{SizeLimit: new(resource.MustParse("20Mi"))}}}
	n.pod("greedy", "mkdir /scratch/cache; for i in 1 2 3; do fallocate -l 10M /scratch/cache/$i; done; "+idle, scratch)
	n.awaitPod("greedy", "is evicted", pod.ended)
	n.says("cleave status", `the kubelet evicted `+n.Name+`/greedy \(over its limit\)`)
	must(n.t, n.b.Client.CoreV1().Pods(n.Name).Delete(n.t.Context(), "greedy", metav1.DeleteOptions{}))
	n.says("cleave explain "+n.Name+"/greedy", `greedy had [^\n]*30\.\dMi in volume scratch; largest: /cache`)
}
