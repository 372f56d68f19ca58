package cluster_test

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cleave-cri/cleave/integration/cluster"
	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/lab/kubeadm"
	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/nspawn"
)

const (
	// runsEnv switches the suite on; its value is how often each case runs.
	runsEnv = "CLEAVE_CLUSTER_RUNS"
	// nodesEnv is how many nodes there are with cleave, and how many without.
	nodesEnv = "CLEAVE_CLUSTER_NODES"
	// kubeletConfig shortens what the cases wait for, on all nodes alike.
	kubeletConfig = "evictionPressureTransitionPeriod: 30s\n"
)

func TestMain(m *testing.M) {
	cleanup.Main()
	os.Exit(m.Run())
}

// TestCluster has a subtest for each version, in it one for each case, and in that one for each
// run. The cases mostly wait, so they run side by side, as far as there are nodes.
func TestCluster(t *testing.T) {
	if os.Getenv(runsEnv) == "" {
		t.Skip("boots clusters: make test-cluster runs it")
	}
	runs, nodes := number(t, runsEnv), number(t, nodesEnv)
	need.Loop(t)
	need.Tools(t, "systemd-nspawn", "mmdebstrap", "ip")
	cleave, err := cluster.Cleave(t.Context(), t.TempDir())
	must(t, err)
	for _, version := range []string{"1.34", "1.38"} {
		t.Run(version, func(t *testing.T) {
			b := newTestbed(t, version, cleave, nodes)
			sideBySide(cases(), func(_ int, c testCase) {
				t.Run(c.name, func(t *testing.T) {
					sideBySide(make([]struct{}, runs), func(i int, _ struct{}) {
						t.Run(fmt.Sprint("run-", i+1), func(t *testing.T) { b.compare(t, c, i+1) })
					})
				})
			})
		})
	}
}

// sideBySide calls do for all items at once. t.Parallel would run only as many as there are
// processors.
func sideBySide[T any](items []T, do func(int, T)) {
	var all sync.WaitGroup
	for i, item := range items {
		all.Go(func() { do(i, item) })
	}
	all.Wait()
}

func number(t *testing.T, env string) int {
	t.Helper()
	n, err := strconv.Atoi(os.Getenv(env))
	if err != nil || n < 1 {
		t.Fatalf("%s is %q, want a number above 0", env, os.Getenv(env))
	}
	return n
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

	lab               *cleanup.Run
	withCleave, plain *pool
	// marks is a folder that all nodes have at marksPath: pods say there what they have done, and
	// are told what to do.
	marks   string
	history *history
}

const marksPath = "/marks"

func newTestbed(t *testing.T, version, cleave string, nodes int) *testbed {
	t.Helper()
	b := &testbed{marks: t.TempDir(), lab: need.Lab(t)}
	b.boot(t, version, kubeadm.Options{Kubelet: kubeletConfig})
	b.withCleave, b.plain = newPool(b.Cluster, "cleave", cleave, nodes), newPool(b.Cluster, "plain", "", nodes)
	must(t, b.defineSteps(t.Context()))
	return b
}

// boot makes the cluster. It adds the programs and the marks to the options.
func (b *testbed) boot(t *testing.T, version string, o kubeadm.Options) {
	t.Helper()
	programs, err := cluster.Programs(t.Context(), t.Output(), version)
	must(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Minute)
	defer cancel()
	o.Programs, o.Progress = programs, t.Output()
	o.Binds = append(o.Binds, nspawn.Bind{Host: b.marks, Machine: marksPath, Writable: true})
	b.Cluster, err = kubeadm.Init(ctx, b.lab, o)
	must(t, err)
	t.Cleanup(func() { must(t, b.Registry.Close()) })
	b.history = watchCluster(t, b.Client)
}

// compare runs a case once on a node with cleave and once on one without.
func (b *testbed) compare(t *testing.T, c testCase, run int) {
	with, without := b.newPlay(c, b.withCleave, run), b.newPlay(c, b.plain, run)
	defer without.saveEvidence(t)
	defer with.saveEvidence(t)
	var both errgroup.Group
	both.Go(func() error { return with.run(t.Context()) })
	both.Go(func() error { return without.run(t.Context()) })
	must(t, both.Wait())
	t.Logf("%s %s, run %d | with cleave: %s | without: %s", b.Version, c.name, run, with.outcome, without.outcome)
	for _, fault := range judge(c, with.outcome, without.outcome) {
		t.Error(fault)
	}
}
