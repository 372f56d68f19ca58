package cluster_test

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"

	"github.com/cleave-cri/cleave/integration/cluster"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/kubeadm"
	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/rootfs"
)

const (
	// costEnv switches the benchmark on; its value is how long one window takes.
	costEnv = "CLEAVE_BENCH_NODE"
	// A load is measured for costWindows, and manyPods for manyWindows.
	costWindows, manyWindows = 3, 8
	// settle is the pause before a measurement: what follows a start is no cost of idling.
	settle = time.Minute

	fewPods, manyPods = 30, 250
	ciImages          = 300
)

// A costNode is a node whose programs are measured. Its kind is one of
//
//	direct     no cleave
//	least      a minimal stand-in in cleave's place and under cleave's name
//	default    cleave without a configuration: the proxy, and containerd's overlayfs
//	cri, crio  that mode, and the split snapshotter
//	reclaim    cri with reclaim
type costNode struct {
	kind, name string
	*kubeadm.Node
}

// TestBenchNode measures the kubelet, containerd and cleave on nodes that run side by side with the same pods. cleave is
// installed as the manual says.
func TestBenchNode(t *testing.T) {
	if os.Getenv(costEnv) == "" {
		t.Skip("boots a cluster: make bench-node runs it")
	}
	window, err := time.ParseDuration(os.Getenv(costEnv))
	must(t, err)
	c := newCostCluster(t)

	t.Run("ci", func(t *testing.T) {
		var all costs
		// Two cores keep up with two such nodes.
		for _, pair := range [][]string{{"least", "reclaim"}, {"direct", "default"}} {
			t.Run(pair[1], func(t *testing.T) {
				nodes := c.join(t, defaultStatsPeriod, pair...)
				c.pullImages(t, nodes)
				stop := c.churn(t, nodes, time.Second, 0, kubeadm.Busybox, "true")
				all = append(all, measureCosts(t, nodes, settle, window, costWindows)...)
				report("ci."+pair[1]+".pods", stop(), "a second")
			})
		}
		all.report("ci", costWindows)
	})
	t.Run("jobs", func(t *testing.T) {
		var all costs
		// Two cores keep up with one such node. On an overloaded machine containerd walks less often, and looks cheap.
		for _, kind := range []string{"direct", "reclaim"} {
			t.Run(kind, func(t *testing.T) {
				nodes := c.join(t, defaultStatsPeriod, kind)
				c.pullImages(t, nodes)
				stop := c.churn(t, nodes, jobTime/jobsAtOnce, jobsAtOnce, c.pushJobImage(t), "sh", "-ec", fmt.Sprint("sleep ", jobTime.Seconds(), " & tar xf /sources.tar; wait"))
				all = append(all, measureCosts(t, nodes, jobTime, window, costWindows)...)
				running, err := c.podsIn(t.Context(), nodes[0], corev1.PodRunning)
				must(t, err)
				report("jobs."+kind+".at_once", float64(len(running)), "pods")
				report("jobs."+kind+".pods", stop(), "a second")
			})
		}
		all.report("jobs", costWindows)
	})
	t.Run("idle", func(t *testing.T) {
		nodes := c.join(t, defaultStatsPeriod, "direct", "least", "reclaim", "cri", "crio")
		c.startPods(t, nodes, fewPods)
		measureCosts(t, nodes, settle, window, costWindows).report("empty", costWindows)
	})
	t.Run("many", func(t *testing.T) {
		nodes := c.join(t, nil, "least", "reclaim") // containerd's statistics of processor time would take both cores
		c.startPods(t, nodes, manyPods)
		all := measureCosts(t, nodes, settle, window, manyWindows)
		all.report("many_first", 1)
		all.report("many", manyWindows)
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
	// cleave is the program under test.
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
		nodes = append(nodes, &costNode{kind: kind, name: strings.Split(t.Name(), "/")[1] + "-" + strings.ReplaceAll(kind, "_", "-")})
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
		case "default":
			return n.InstallCleave(t.Context(), c.cleave, "version: 1\n")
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
	return os.WriteFile(file, regexp.MustCompile(`stats_collect_period.*`).ReplaceAll(text, nil), 0o600)
}
