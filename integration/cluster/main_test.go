package cluster_test

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cleave-cri/cleave/integration/cluster"
	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/lab/kubeadm"
	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/nspawn"
)

// runsEnv switches the suite on; its value is how often each case runs.
const runsEnv = "CLEAVE_CLUSTER_RUNS"

const (
	// diskBytes costs the host next to nothing: what fills the disks is allocated, never written.
	diskBytes = 8 << 30
	// thresholdPercent is the kubelet's default for imagefs.available, the first that one disk meets.
	thresholdPercent = 15
	// stepBytes is what a writer takes in a second. The kubelet looks every 10 s, so a disk is far
	// from full when it does.
	stepBytes = 32 << 20
	// stepsToThreshold is how long a writer writes until the threshold is met: long enough for the
	// kubelet to have measured it.
	stepsToThreshold = 18
	// mostSteps ends the growth of a writer that nobody evicts, while others can still write.
	mostSteps = stepsToThreshold + 30

	// kubeletConfig shortens what the cases wait for, on all nodes alike.
	kubeletConfig = "evictionPressureTransitionPeriod: 30s\n"
	// warmUp is how long a new cleave observes before it evicts, and some seconds.
	warmUp = 2*time.Minute + 5*time.Second
	// joinsAtOnce keeps the host responsive while nodes join.
	joinsAtOnce = 4
)

func TestMain(m *testing.M) {
	cleanup.Main()
	os.Exit(m.Run())
}

// TestCluster has a subtest for each version, in it one for each case, and in that one for each
// run. The cases mostly wait, so they run side by side, each on two nodes of its own.
func TestCluster(t *testing.T) {
	if os.Getenv(runsEnv) == "" {
		t.Skip("boots clusters: make test-cluster runs it")
	}
	runs, err := strconv.Atoi(os.Getenv(runsEnv))
	if err != nil || runs < 1 {
		t.Fatalf("%s is %q, want a number of runs", runsEnv, os.Getenv(runsEnv))
	}
	need.Loop(t)
	need.Tools(t, "systemd-nspawn", "mmdebstrap", "ip")
	cleave, err := cluster.Cleave(t.Context(), t.TempDir())
	must(t, err)
	for _, version := range []string{"1.34", "1.38"} {
		t.Run(version, func(t *testing.T) {
			b := newTestbed(t, version, cleave)
			var all sync.WaitGroup
			for _, c := range cases() {
				// Not t.Parallel, which runs only as many as there are processors.
				all.Go(func() { t.Run(c.name, func(t *testing.T) { b.compare(t, c, runs) }) })
			}
			all.Wait()
		})
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// A testbed is a cluster and what the cases share in it.
type testbed struct {
	*kubeadm.Cluster

	cleave string
	// marks is a folder that all nodes have at marksPath: pods say there what they have done, and
	// are told what to do.
	marks   string
	history *history
	joining chan struct{}
}

const marksPath = "/marks"

func newTestbed(t *testing.T, version, cleave string) *testbed {
	t.Helper()
	programs, err := cluster.Programs(t.Context(), t.Output(), version)
	must(t, err)
	b := &testbed{cleave: cleave, marks: t.TempDir(), joining: make(chan struct{}, joinsAtOnce)}
	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Minute)
	defer cancel()
	b.Cluster, err = kubeadm.Init(ctx, need.Lab(t), kubeadm.Options{
		Programs: programs, Kubelet: kubeletConfig, Progress: t.Output(),
		Binds: []nspawn.Bind{{Host: b.marks, Machine: marksPath, Writable: true}},
	})
	must(t, err)
	t.Cleanup(func() { must(t, b.Registry.Close()) })
	b.history = watchCluster(t, b.Client)
	must(t, b.defineSteps(ctx))
	return b
}

// compare runs a case on a node with cleave and on one without.
func (b *testbed) compare(t *testing.T, c testCase, runs int) {
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Minute)
	defer cancel()
	with, err := b.join(ctx, c.name+"-cleave", true)
	must(t, err)
	warm := time.After(warmUp)
	without, err := b.join(ctx, c.name+"-plain", false)
	must(t, err)
	<-warm
	for run := 1; run <= runs; run++ {
		usable := true
		t.Run(fmt.Sprint("run-", run), func(t *testing.T) {
			plays := []*play{b.newPlay(c, with, run), b.newPlay(c, without, run)}
			defer func() {
				for _, p := range plays {
					p.saveEvidence(t)
				}
			}()
			var both errgroup.Group
			for _, p := range plays {
				both.Go(func() error { return p.run(t.Context()) })
			}
			err := both.Wait()
			usable = err == nil
			must(t, err)
			t.Logf("%s %s, run %d | with cleave: %s | without: %s", b.Version, c.name, run, plays[0].outcome, plays[1].outcome)
			for _, fault := range judge(c, plays[0].outcome, plays[1].outcome) {
				t.Error(fault)
			}
		})
		if !usable {
			return // the nodes are in an unknown state
		}
	}
}

// join adds a node whose disk is stepsToThreshold above the threshold.
func (b *testbed) join(ctx context.Context, name string, withCleave bool) (*kubeadm.Node, error) {
	b.joining <- struct{}{}
	defer func() { <-b.joining }()
	node, err := b.Join(ctx, kubeadm.NodeOptions{Name: name, RootBytes: diskBytes})
	if err != nil {
		return nil, err
	}
	steps, err := stepsLeft(node)
	if err != nil {
		return nil, err
	}
	ballast := (steps - stepsToThreshold) * stepBytes
	if withCleave {
		ballast -= 3 * stepBytes // for its program and its state
	}
	if _, err := node.Run(ctx, "fallocate", "--length", fmt.Sprint(ballast), "/var/ballast"); err != nil || !withCleave {
		return node, err
	}
	return node, node.InstallCleave(ctx, b.cleave, cluster.Config)
}

// stepsLeft is how many steps a node's disk is above the threshold.
func stepsLeft(node *kubeadm.Node) (int64, error) {
	var s syscall.Statfs_t
	if err := syscall.Statfs(node.Path("/"), &s); err != nil {
		return 0, fmt.Errorf("measure the disk of %s: %w", node.Name, err)
	}
	return (int64(s.Bavail) - int64(s.Blocks)*thresholdPercent/100) * s.Bsize / stepBytes, nil
}
