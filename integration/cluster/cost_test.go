package cluster_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path"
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

// A costNode is a node whose programs are measured. Its kind is direct, without cleave; least, with a minimal stand-in in
// cleave's place and under cleave's name; one of cleave's modes; or reclaim, which is mode cri with reclaim.
type costNode struct {
	kind, name string
	*kubeadm.Node
}

// TestBenchNode measures the kubelet, containerd and cleave on nodes that run side by side with the same pods. cleave has the
// split snapshotter, and is installed as the manual says.
func TestBenchNode(t *testing.T) {
	if os.Getenv(costEnv) == "" {
		t.Skip("boots a cluster: make bench-node runs it")
	}
	window, err := time.ParseDuration(os.Getenv(costEnv))
	must(t, err)
	c := newCostCluster(t)

	t.Run("idle", func(t *testing.T) {
		nodes := c.join(t, defaultStatsPeriod, "direct", "reclaim", "least", "cri", "crio")
		c.startPods(t, nodes, fewPods)
		measureCosts(t, nodes, window).report("empty")
		reportWakeUps(t, nodes[1:], window/2)
		onEach(t, nodes, func(n *costNode) error {
			_, err := n.Shell(t.Context(), fmt.Sprintf(`for c in $(crictl ps --quiet); do
				crictl exec $c sh -c 'mkdir /f; for i in $(seq %d); do : >/f/$i; done'; done`, layerFiles))
			return err
		})
		measureCosts(t, nodes, window).report("files")
	})
	t.Run("ci", func(t *testing.T) {
		nodes := c.join(t, defaultStatsPeriod, "direct", "reclaim", "least")
		c.pullImages(t, nodes)
		for _, n := range nodes[1:] { // two cores keep up with two such nodes
			t.Run(n.kind, func(t *testing.T) {
				pair := []*costNode{nodes[0], n}
				ctx, stop := context.WithCancel(t.Context())
				defer stop()
				var churn errgroup.Group
				for _, n := range pair {
					churn.Go(func() error { return c.churn(ctx, n) })
				}
				costs := measureCosts(t, pair, window/3)
				stop()
				must(t, churn.Wait())
				costs.report("ci_" + n.kind)
			})
		}
	})
	t.Run("many", func(t *testing.T) {
		nodes := c.join(t, nil, "reclaim", "least") // containerd's statistics of processor time would take both cores
		c.startPods(t, nodes, manyPods)
		measureCosts(t, nodes, window/3).report("many")
	})
	t.Run("away", func(t *testing.T) {
		direct := c.join(t, nil, "direct")[0]
		_, err := c.ControlPlane.Shell(t.Context(), "systemctl stop kubelet; crictl stop $(crictl ps --quiet --name kube-apiserver)")
		must(t, err)
		<-time.After(time.Minute)
		before := direct.refusedConnections(t)
		<-time.After(time.Minute)
		report("away.kubelet.tries_per_minute", direct.refusedConnections(t)-before, "requests")
	})
}

type costCluster struct {
	*kubeadm.Cluster
	cleave string
}

func onEach(t *testing.T, nodes []*costNode, do func(*costNode) error) {
	t.Helper()
	var all errgroup.Group
	for _, n := range nodes {
		all.Go(func() error { return do(n) })
	}
	must(t, all.Wait())
}

func newCostCluster(t *testing.T) (c costCluster) {
	t.Helper()
	need.Loop(t)
	need.Tools(t, "systemd-nspawn", "mmdebstrap", "ip")
	programs, err := cluster.Programs(t.Context(), t.Output(), "1.34")
	must(t, err)
	c.cleave, err = cluster.Cleave(t.Context(), t.TempDir())
	must(t, err)
	c.Cluster, err = kubeadm.Init(t.Context(), need.Lab(t), kubeadm.Options{Programs: programs, Kubelet: "maxPods: 400\n", Progress: t.Output()})
	must(t, err)
	t.Cleanup(func() { must(t, c.Registry.Close()) })
	return c
}

// join adds a node of each kind, until the test ends.
func (c costCluster) join(t *testing.T, prepare func(root string) error, kinds ...string) (nodes []*costNode) {
	t.Helper()
	for _, kind := range kinds {
		nodes = append(nodes, &costNode{kind: kind, name: path.Base(t.Name()) + "-" + kind})
	}
	onEach(t, nodes, func(n *costNode) (err error) {
		n.Node, err = c.Join(t.Context(), kubeadm.NodeOptions{
			Name: n.name, RootBytes: 100 << 30, Disks: map[string]disk.Spec{secondDisk: {SizeBytes: 100 << 30}}, Prepare: prepare,
		})
		if err != nil {
			return err
		}
		t.Cleanup(func() { must(t, n.Close(context.WithoutCancel(t.Context()))) })
		switch n.kind {
		case "direct":
			return nil
		case "least":
			return n.installLeast(t.Context(), t.TempDir())
		case "reclaim":
			return n.install(t.Context(), c.cleave, "cri", true)
		}
		return n.install(t.Context(), c.cleave, n.kind, false)
	})
	return nodes
}

func (n *costNode) install(ctx context.Context, cleave, mode string, reclaim bool) error {
	config := fmt.Sprintf("version: 1\nmode: %s\nreclaim: {enabled: %t, evict: %[2]t}\nsnapshotter: {imageRoot: %s/images, containerRoot: /var/lib/layers}\n", mode, reclaim, secondDisk)
	if err := n.Put(rootfs.Files{"/usr/local/bin/cleave": {From: cleave}, "/etc/cleave/config.yaml": {Content: config}}); err != nil {
		return err
	}
	if _, err := n.Shell(ctx, "mkdir "+secondDisk+"/images /var/lib/layers; cleave snapshotter init"); err != nil {
		return err
	}
	return n.InstallCleave(ctx, cleave, config, "--snapshotter=split", "--mode="+mode)
}

// installLeast builds `bench least` in dir, and has containerd and the kubelet use it.
func (n *costNode) installLeast(ctx context.Context, dir string) error {
	program := filepath.Join(dir, "bench")
	if out, err := exec.CommandContext(ctx, "go", "build", "-o", program, "../bench").CombinedOutput(); err != nil {
		return fmt.Errorf("build the minimal stand-in: %w\n%s", err, out)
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
		_, err = n.Shell(ctx, `systemctl stop kubelet; systemd-run -p TimerSlackNSec=1ms cleave least /run/containerd/containerd.sock /var/lib/least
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
	tick, steady, began := time.NewTicker(time.Second), context.WithoutCancel(ctx), time.Now().Unix()
	defer tick.Stop()
	for made, deleted := 0, []string(nil); ; <-tick.C {
		if ctx.Err() == nil {
			if err := c.createPod(steady, n, fmt.Sprint("job-", began, "-", made), "true"); err != nil {
				return err
			}
			made++
		}
		ended, err := c.podsIn(steady, n, corev1.PodSucceeded)
		for _, p := range ended {
			if err == nil && p.DeletionTimestamp == nil && !slices.Contains(deleted, p.Name) {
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
