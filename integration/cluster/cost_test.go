package cluster_test

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cleave-cri/cleave/integration/cluster"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/kubeadm"
	"github.com/cleave-cri/cleave/lab/need"
)

const (
	// costEnv switches the benchmark on; its value is how long one window takes.
	costEnv = "CLEAVE_BENCH_NODE"
	// costWindows is how many windows a load is measured for.
	costWindows = 3
	// settle is the pause before a measurement: what follows a start is no cost of idling.
	settle = time.Minute

	idlePods = 30
	ciImages = 300
)

// A costNode is a node whose programs are measured. Its kind is one of
//
//	direct   no cleave
//	default  cleave without a configuration: the proxy, and containerd's overlayfs
//	split    images on a second disk, in mode crio
//	reclaim  the same with reclaim and evictions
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
		// Two cores keep up with two such nodes, so each kind has a plain node of its own.
		for _, kind := range []string{"default", "reclaim"} {
			t.Run(kind, func(t *testing.T) {
				nodes := c.join(t, "ci-"+kind, "direct", kind)
				c.pullImages(t, nodes)
				stop := c.churn(t, nodes)
				measureCosts(t, nodes, window).report("ci_" + kind)
				report("ci_"+kind+".pods", stop(), "a second")
			})
		}
	})
	t.Run("idle", func(t *testing.T) {
		nodes := c.join(t, "idle", "direct", "default", "split", "reclaim")
		c.startPods(t, nodes, idlePods)
		measureCosts(t, nodes, window).report("idle")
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
	c.Cluster, err = kubeadm.Init(t.Context(), need.Lab(t), kubeadm.Options{Programs: programs, Progress: t.Output()})
	must(t, err)
	t.Cleanup(func() { must(t, c.Registry.Close()) })
	return c
}

// join adds a node of each kind, until the test ends.
func (c costCluster) join(t *testing.T, prefix string, kinds ...string) (nodes []*costNode) {
	t.Helper()
	for _, kind := range kinds {
		nodes = append(nodes, &costNode{kind: kind, name: prefix + "-" + kind})
	}
	onEach(t, nodes, func(n *costNode) (err error) {
		n.Node, err = c.Join(t.Context(), kubeadm.NodeOptions{
			Name: n.name, RootBytes: 100 << 30, Disks: map[string]disk.Spec{secondDisk: {SizeBytes: 100 << 30}}, Prepare: defaultStatsPeriod,
		})
		if err != nil {
			return err
		}
		t.Cleanup(func() { must(t, n.Close(context.WithoutCancel(t.Context()))) })
		switch n.kind {
		case "direct":
			return nil
		case "default":
			return n.InstallCleave(t.Context(), c.cleave, "version: 1\n")
		case "split":
			return n.InstallCleave(t.Context(), c.cleave, "version: 1\n", "--images", secondDisk)
		}
		return n.InstallCleave(t.Context(), c.cleave, "version: 1\nreclaim: {enabled: true, evict: true}\n", "--images", secondDisk)
	})
	return nodes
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
