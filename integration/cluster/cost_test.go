package cluster_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/cleave-cri/cleave/integration/cluster"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/image"
	"github.com/cleave-cri/cleave/lab/kubeadm"
	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/rootfs"
	"github.com/cleave-cri/cleave/lab/wait"
)

const (
	// costEnv switches the benchmark on; its value is how long one of costWindows takes.
	costEnv     = "CLEAVE_BENCH_NODE"
	costWindows = 3
	// settle is the pause before a measurement: what follows a start is no cost of idling.
	settle = 65 * time.Second

	fewPods, manyPods = 30, 250
	layerFiles        = 2000
	ciImages          = 300
)

// A costNode is a node whose programs are measured. Without a mode it has no cleave; with the mode least it has the least
// program in cleave's place, under cleave's name.
type costNode struct {
	name, mode string
	reclaim    bool
	*kubeadm.Node
}

// TestBenchNode measures the kubelet, containerd and cleave on nodes that run side by side with the same pods. One has no
// cleave; the others have it with the split snapshotter, installed as the manual says.
func TestBenchNode(t *testing.T) {
	if os.Getenv(costEnv) == "" {
		t.Skip("boots a cluster: make bench-node runs it")
	}
	window, err := time.ParseDuration(os.Getenv(costEnv))
	must(t, err)
	direct, reclaim := &costNode{name: "direct"}, &costNode{name: "reclaim", mode: "cri", reclaim: true}
	nodes := []*costNode{direct, reclaim, {name: "least", mode: "least"}, {name: "cri", mode: "cri"}, {name: "crio", mode: "crio"}}
	c := newCostCluster(t, nodes)
	c.startPods(t, nodes, fewPods)

	t.Run("empty", func(t *testing.T) {
		reportCosts(t, "empty", nodes, window)
		reportWakeUps(t, nodes[1:], window/2)
	})
	t.Run("files", func(t *testing.T) {
		onEach(t, nodes, func(n *costNode) error {
			_, err := n.Shell(t.Context(), fmt.Sprintf(`for c in $(crictl ps --quiet); do
				crictl exec $c sh -c 'mkdir /f; for i in $(seq %d); do : >/f/$i; done'; done`, layerFiles))
			return err
		})
		reportCosts(t, "files", nodes, window)
	})
	for _, n := range nodes[2:] { // two cores keep up with no more
		must(t, n.Close(t.Context()))
	}
	nodes = nodes[:2]
	t.Run("ci", func(t *testing.T) {
		c.pullImages(t, nodes)
		ctx, stop := context.WithCancel(t.Context())
		var churn errgroup.Group
		for _, n := range nodes {
			churn.Go(func() error { return c.churn(ctx, n) })
		}
		reportCosts(t, "ci", nodes, window)
		stop()
		must(t, churn.Wait()) // which voids the figures
	})
	t.Run("many", func(t *testing.T) {
		c.startPods(t, nodes[1:], manyPods)
		reportCosts(t, "many", nodes[1:], window)
	})
	t.Run("away", func(t *testing.T) {
		_, err := c.ControlPlane.Shell(t.Context(), "systemctl stop kubelet; crictl stop $(crictl ps --quiet --name kube-apiserver)")
		must(t, err)
		<-time.After(time.Minute)
		before := direct.refusedConnections(t)
		<-time.After(time.Minute)
		report("away.kubelet.tries_per_minute", direct.refusedConnections(t)-before, "requests")
	})
}

type costCluster struct{ *kubeadm.Cluster }

func onEach(t *testing.T, nodes []*costNode, do func(*costNode) error) {
	t.Helper()
	var all errgroup.Group
	for _, n := range nodes {
		all.Go(func() error { return do(n) })
	}
	must(t, all.Wait())
}

func newCostCluster(t *testing.T, nodes []*costNode) costCluster {
	t.Helper()
	need.Loop(t)
	need.Tools(t, "systemd-nspawn", "mmdebstrap", "ip")
	cleave, err := cluster.Cleave(t.Context(), t.TempDir())
	must(t, err)
	programs, err := cluster.Programs(t.Context(), t.Output(), "1.34")
	must(t, err)
	var c costCluster
	c.Cluster, err = kubeadm.Init(t.Context(), need.Lab(t), kubeadm.Options{Programs: programs, Kubelet: "maxPods: 400\n", Progress: t.Output()})
	must(t, err)
	t.Cleanup(func() { must(t, c.Registry.Close()) })
	onEach(t, nodes, func(n *costNode) (err error) {
		n.Node, err = c.Join(t.Context(), kubeadm.NodeOptions{
			Name: n.name, RootBytes: 100 << 30, Disks: map[string]disk.Spec{secondDisk: {SizeBytes: 100 << 30}}, Prepare: defaultStatsPeriod,
		})
		if err != nil || n.mode == "" {
			return err
		}
		if n.mode == "least" {
			return n.installLeast(t.Context(), t.TempDir())
		}
		config := fmt.Sprintf("version: 1\nmode: %s\nreclaim: {enabled: %t, evict: %[2]t}\nsnapshotter: {imageRoot: %s/images, containerRoot: /var/lib/layers}\n", n.mode, n.reclaim, secondDisk)
		if err := n.Put(rootfs.Files{"/usr/local/bin/cleave": {From: cleave}, "/etc/cleave/config.yaml": {Content: config}}); err != nil {
			return err
		}
		if _, err := n.Shell(t.Context(), "mkdir "+secondDisk+"/images /var/lib/layers; cleave snapshotter init"); err != nil {
			return err
		}
		return n.InstallCleave(t.Context(), cleave, config, "--snapshotter=split", "--mode="+n.mode)
	})
	return c
}

// installLeast builds `bench least` in dir, and has containerd and the kubelet use it.
func (n *costNode) installLeast(ctx context.Context, dir string) error {
	program := filepath.Join(dir, "bench")
	if out, err := exec.CommandContext(ctx, "go", "build", "-o", program, "../bench").CombinedOutput(); err != nil {
		return fmt.Errorf("build the least program: %w\n%s", err, out)
	}
	err := n.Put(rootfs.Files{
		"/usr/local/bin/cleave": {From: program},
		"/etc/default/kubelet":  {Content: "KUBELET_EXTRA_ARGS=--container-runtime-endpoint=unix:///var/lib/least/cri.sock\n"},
		"/etc/containerd/conf.d/least.toml": {Content: `version = 3
proxy_plugins.least = {type = "snapshot", address = "/var/lib/least/snapshots.sock", exports = {root = "/var/lib/least"}}
plugins.'io.containerd.cri.v1.images' = {snapshotter = "least", use_local_image_pull = true}
`},
	})
	if err == nil {
		_, err = n.Shell(ctx, `systemctl stop kubelet; systemd-run cleave least /run/containerd/containerd.sock /var/lib/least
			until [ -e /var/lib/least/cri.sock ]; do sleep 0.1; done; systemctl restart containerd; systemctl start kubelet`)
	}
	return err
}

// defaultStatsPeriod has containerd collect its statistics as often as on real nodes.
func defaultStatsPeriod(root string) error {
	file := filepath.Join(root, "etc/containerd/config.toml")
	text, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	return os.WriteFile(file, regexp.MustCompile(`stats_collect_period.*`).ReplaceAll(text, nil), 0o600) //nolint:gosec // the test's own folder
}

func (c costCluster) createPod(ctx context.Context, n *costNode, name string, command ...string) error {
	return create(ctx, c.Client.CoreV1().Pods("default"), &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: n.name + "-" + name}, Spec: corev1.PodSpec{
		NodeName: n.name, HostNetwork: true, AutomountServiceAccountToken: new(false), RestartPolicy: corev1.RestartPolicyNever,
		Containers: []corev1.Container{{Name: "main", Image: kubeadm.Busybox, Command: command}},
	}})
}

func (c costCluster) podsIn(ctx context.Context, n *costNode, phase corev1.PodPhase) ([]corev1.Pod, error) {
	list, err := c.Client.CoreV1().Pods("default").List(ctx, metav1.ListOptions{ResourceVersion: "0", FieldSelector: "spec.nodeName=" + n.name + ",status.phase=" + string(phase)})
	if err != nil {
		return nil, err
	}
	return list.Items, nil
}

// startPods adds idle pods until each node has so many.
func (c costCluster) startPods(t *testing.T, nodes []*costNode, count int) {
	t.Helper()
	const atOnce = 10
	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Minute)
	defer cancel()
	onEach(t, nodes, func(n *costNode) error {
		running, err := c.podsIn(ctx, n, corev1.PodRunning)
		for made := len(running); err == nil && made < count; made++ {
			err = wait.Until(ctx, "a pod is created", func() error { return c.createPod(ctx, n, fmt.Sprint("idle-", made), "sleep", "86400") })
			if err == nil && ((made+1)%atOnce == 0 || made+1 == count) {
				err = wait.Poll(ctx, time.Second, nil, func() bool {
					running, err := c.podsIn(ctx, n, corev1.PodRunning)
					return err == nil && len(running) > made
				})
			}
		}
		return err
	})
}

func (c costCluster) pullImages(t *testing.T, nodes []*costNode) {
	t.Helper()
	images, err := image.Sharing(1, ciImages, 16<<10)
	must(t, err)
	for i, made := range images {
		_, err := c.Registry.Push(t.Context(), fmt.Sprintf("images.test/ci:%d", i+1), made)
		must(t, err)
	}
	onEach(t, nodes, func(n *costNode) error {
		_, err := n.Shell(t.Context(), fmt.Sprintf("for i in $(seq %d); do crictl pull images.test/ci:$i; done", ciImages))
		return err
	})
}

// churn starts a pod each second and deletes those that have ended, until ctx ends. It fails if the node does not keep up.
func (c costCluster) churn(ctx context.Context, n *costNode) error {
	const mostBehind = 30
	tick, steady := time.NewTicker(time.Second), context.WithoutCancel(ctx)
	defer tick.Stop()
	for made, deleted := 0, []string(nil); ; <-tick.C {
		if ctx.Err() == nil {
			if err := c.createPod(steady, n, fmt.Sprint("job-", made), "true"); err != nil {
				return err
			}
			made++
		}
		ended, err := c.podsIn(steady, n, corev1.PodSucceeded)
		for _, p := range ended {
			if err == nil && !slices.Contains(deleted, p.Name) {
				deleted, err = append(deleted, p.Name), c.Client.CoreV1().Pods("default").Delete(steady, p.Name, metav1.DeleteOptions{})
			}
		}
		switch behind := made - len(deleted); {
		case err != nil, behind == 0:
			return err
		case behind > mostBehind:
			return fmt.Errorf("%d pods of %s have not ended: the machine is too slow for a pod a second", behind, n.name)
		}
	}
}
