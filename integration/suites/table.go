package main

import (
	"fmt"
	"slices"
)

// A row is a suite or a benchmark.
type row struct {
	name    string   // the target of make
	aliases []string // other names for it
	about   string
	takes   string // on two cores, once the peers are built

	root     bool     // it needs root; missing packages of the distribution are installed first
	distro   string   // another set of such packages: "guest", "nspawn", "browser" or "gdu"
	needs    string   // what else the machine must have
	peers    []string // what the toolchain builds first
	build    bool     // bin/cleave is built first
	vars     []variable
	prepare  step // runs last before the steps, which are left out if it fails
	steps    []step
	parts    []string // rows that run in turn, in the place of steps
	diagnose bool     // tests that failed run once more, alone; the result stays red
	waits    bool     // it leaves most of the machine idle, so the release check runs two such rows at a time
}

// A variable is set on make's command line. Steps use it as ${NAME}.
type variable struct {
	name, preset, about string
}

func table() []row {
	return slices.Concat(quickTests(), longTests(), suites(), benchmarks())
}

// containerd is what most tests run against, and more.
func containerd(more ...string) []string {
	return append([]string{"containerd", "ctr", "containerd-shim-runc-v2", "crictl"}, more...)
}

// kubernetes is a node with a kubelet and an API server, and more.
func kubernetes(more ...string) []string {
	return append(containerd("kubelet", "kube-apiserver", "etcd"), more...)
}

func oracleSeed() variable {
	return variable{"ORACLESEED", "1", "the number of the first random scenario"}
}

// readers are the containerds that read configuration files by other rules.
func readers() []string { return []string{"containerd-2.1", "containerd-2.3.4"} }

const (
	// computing packages simulate or compress, which takes ten times as long with the race detector.
	computing = "./engine/sim ./simulate/... ./packaging/release"
	// sequential packages have little or no concurrency, or are only for tests. They get the race detector in test-long.
	sequential = ". ./cmd/... ./config/... ./engine/... ./explain ./fsstats/orphan ./internal/node/balance ./internal/evict/flight ./internal/assessment/history/... " +
		"./internal/garbage/plan ./internal/lib/statefile ./internal/view ./lab/... ./reclaim/hostfiles ./released " +
		"./snapshot/inventory ./snapshot/split/boltfile ./snapshot/split/ctdconfig ./systemd/..."
)

// unitTests are those of all packages but integration. noRace are the packages that run without the race detector.
func unitTests(name, env, noRace, timeout string) step {
	return together{
		goTest{name: name, env: env, packages: "./...", except: "./integration/... " + noRace, flags: "-p 3 -timeout " + timeout, brief: true},
		goTest{name: name + "-norace", env: "GOGC=400 CLEAVE_PINNED_INCIDENTS=1 " + env, packages: noRace, flags: "-p 1 -timeout " + timeout, noRace: true, brief: true},
	}
}

// allocationTests run without the race detector, which would falsify them.
func allocationTests() step {
	return goTest{name: "allocations", packages: "./proxy", flags: "-run ^TestAllocation", noRace: true}
}

const (
	// timedTests fail on an overloaded machine, so test-timed runs them alone: a gibibyte has to come free within the
	// kubelet's wait, and cleave has to hear of a container before that has written its file.
	timedTests = "^Test(KSS24_CleaveEvictsTheFiller|RunsOfACronJob)$"
	// scenarioTests have a subtest for each scenario of the lab.
	scenarioTests = "^(TestScenarios|TestRecordsReplay|TestUpWithAKubelet)$"
	// onlySuites have tests only for their suites; elsewhere they would be linked and skipped.
	onlySuites = "./integration/fleet ./integration/guest/... ./integration/options"
	// sharedPrograms has cleave built once for all packages.
	sharedPrograms = "CLEAVE_TEST_PROGRAMS=${RESULTS}/programs"
)

// integrationTests mostly wait, so several groups run side by side, each like base. More nodes at
// once would be slower, since idle ones take CPU too, and with these numbers the groups end at about the same time.
// A test program has one kubelet at a time.
func integrationTests(base goTest) step {
	group := func(name string, parallel int, packages string) goTest {
		g := base
		g.name, g.env, g.packages = base.name+"-"+name, base.env+" "+sharedPrograms, packages
		g.flags, g.brief = fmt.Sprintf("-timeout 45m -p 1 -parallel %d -skip %s", parallel, timedTests), true
		return g
	}
	var groups together
	others := group("others", 1, "./integration/...")
	others.except = onlySuites
	for _, g := range []goTest{
		group("containerd", 2, "./integration"),
		group("crio", 2, "./integration/crio"),
		group("status", 2, "./integration/status"),
		group("lab", 1, "./integration/upgrade ./integration/lab"),
	} {
		groups, others.except = append(groups, g), others.except+" "+g.packages
	}
	return append(groups, others)
}

// quickTests are `make test` and its parts. What they leave out is in test-long.
func quickTests() []row {
	return []row{{
		name: "test", about: "Lint and all quick tests, against real programs; CI runs this",
		takes: "18 min", root: true, peers: append(kubernetes("critest", "helm"), readers()...), diagnose: true,
		prepare: function(clearResults),
		parts:   []string{"lint", "test-unit", "test-integration", "test-oracle", "test-alerts"},
	}, {
		name: "lint", about: "golangci-lint with the house rules; zero findings",
		takes: "1 min",
		steps: []step{function(lint)},
	}, {
		name: "test-unit", about: "Tests of all packages but integration; some need root",
		takes: "5 min", peers: containerd(readers()...), diagnose: true,
		steps: []step{
			unitTests("unit", "CLEAVE_QUICK=1", computing+" "+sequential, "15m"),
			allocationTests(),
		},
	}, {
		name: "test-integration", about: "Tests against real containerd, runc, critest, kubelets and Helm",
		takes: "11 min", root: true, peers: kubernetes("critest", "helm"), diagnose: true,
		// Most programs here have small heaps and short lives: fewer collections save a tenth of their CPU time.
		steps: []step{integrationTests(goTest{name: "integration", env: "GOGC=400 CLEAVE_QUICK=1", noRace: true})},
	}, {
		name: "test-oracle", about: "Our decisions and mode crio against the kubelet's own code: 10 000 passes",
		takes: "1 min", peers: []string{"kube-apiserver", "etcd"}, diagnose: true,
		vars: []variable{oracleSeed()},
		steps: []step{
			goTest{name: "oracle", env: "GOGC=400", module: "integration/kubeletoracle", packages: ".", flags: "-timeout 20m", args: "-steps 10000 -seed ${ORACLESEED} -nodes 500", brief: true},
			goTest{name: "cadvisor", module: "integration/kubeletoracle", packages: "./cadvisor", flags: "-timeout 20m", brief: true},
		},
	}, {
		name: "test-alerts", about: "Each alert rule and the dashboard, with Prometheus's own code",
		takes: "seconds", diagnose: true,
		steps: []step{goTest{name: "alerts", module: "integration/alerts", packages: ".", flags: "-timeout 10m", brief: true}},
	}}
}

// longTests are `make test-long` and its parts: the packages of `make test`, each once and in full.
func longTests() []row {
	const others = "./integration ./integration/status ./integration/crio ./integration/lab ./integration/upgrade ./integration/kube " + onlySuites
	whole := func(name, env, packages string) []step {
		return []step{goTest{name: name, env: env, packages: packages, flags: "-timeout 90m -parallel 2 -skip " + timedTests, brief: true}}
	}
	return []row{{
		name: "test-long", about: "The unit and integration tests with all that `make test` leaves out, and the race detector in cleave itself",
		takes: "100 min", root: true,
		parts: []string{"test-unit-long", "test-upgrade", "test-containerd", "test-others", "test-crio", "test-lab", "test-status", "test-kube", "test-timed"},
	}, {
		name: "test-unit-long", aliases: []string{"test-snapshotter"},
		about: "All unit tests; containerd's own tests of a snapshotter with every set of options on ext4, xfs and btrfs",
		takes: "15 min", root: true, peers: containerd(readers()...), diagnose: true,
		steps: []step{unitTests("long-unit", "CLEAVE_SUITE=all", computing, "60m"), allocationTests()},
	}, {
		name: "test-upgrade", about: "A node goes from each release to this checkout and back, by restart and by handover",
		takes: "4 min", root: true, needs: "git history", peers: containerd(),
		steps: []step{goTest{name: "upgrade", packages: "./integration/upgrade", flags: "-timeout 30m -parallel 3"}},
	}, {
		name: "test-containerd", aliases: []string{"test-critest", "test-handover"},
		about: "The proxy and the snapshotter on containerd: all critest specs, direct and through cleave; 10 000 calls across handovers and kills",
		takes: "20 min", root: true, peers: containerd(append(readers(), "critest")...), diagnose: true,
		steps: whole("containerd", "CLEAVE_CRITEST=full CLEAVE_HANDOVERS=long", "./integration"),
	}, {
		name: "test-status", about: "The verdict and prune on nodes with a full disk, with a daemon and without, and the history",
		takes: "14 min", root: true, peers: containerd(), diagnose: true, waits: true,
		steps: whole("status", "CLEAVE_STATUS=long", "./integration/status"),
	}, {
		name: "test-kube", about: "What cleave asks of a real API server, with the server away for a minute",
		takes: "3 min", root: true, peers: []string{"kube-apiserver", "etcd"}, diagnose: true, waits: true,
		steps: []step{goTest{name: "kube", env: "CLEAVE_KUBE=long", packages: "./integration/kube", flags: "-timeout 20m -parallel 4"}},
	}, {
		name: "test-crio", about: "Mode crio with a real kubelet: all restarts in all orders, whom the kubelet evicts, held pods",
		takes: "24 min", root: true, peers: kubernetes(), diagnose: true, waits: true,
		steps: whole("crio", "CLEAVE_CRIO=long", "./integration/crio"),
	}, {
		name: "test-timed", about: "The tests of the verdict and of mode crio that need a quiet machine",
		takes: "5 min", root: true, peers: kubernetes(), diagnose: true,
		steps: []step{goTest{
			name: "timed", env: "CLEAVE_STATUS=long CLEAVE_CRIO=long", packages: "./integration/status ./integration/crio",
			flags: "-timeout 30m -p 1 -run " + timedTests, brief: true,
		}},
	}, {
		name: "test-lab", aliases: []string{"lab-all"}, about: "All scenarios of docs/lab on real nodes, compared with the simulator; restarts on a full disk",
		takes: "22 min", root: true, peers: kubernetes(), diagnose: true, waits: true,
		vars: []variable{{"SCENARIOS", ".*", "a pattern for their names"}},
		steps: []step{
			goTest{name: "lab", env: "CLEAVE_LAB=all", packages: "./integration/lab", flags: "-timeout 60m -parallel 2 -run " + scenarioTests + "/${SCENARIOS}"},
			goTest{name: "lab-others", packages: "./integration/lab", flags: "-timeout 60m -parallel 3 -skip " + scenarioTests, brief: true},
		},
	}, {
		name: "test-others", about: "The other integration tests: reclaim, the chart's templates, the demo, the toolchain",
		takes: "5 min", root: true, peers: kubernetes("helm"), diagnose: true,
		steps: []step{goTest{name: "others", env: sharedPrograms, packages: "./integration/...", except: others, flags: "-timeout 45m -p 1", brief: true}},
	}}
}
