package main

// benchmarks print their figures as lines that begin with BENCH.
func benchmarks() []row {
	program := variable{"CLEAVE", "bin/cleave", "the program that is measured"}
	benchTime := variable{"BENCHTIME", "1m", "how long one measurement takes"}
	const bench = "go run ./integration/bench -cleave ${CLEAVE} "
	return []row{{
		name: "bench-report", about: "Measure what cleave costs and write docs/performance.md",
		takes: "70 min", root: true, needs: "quiet",
		vars: []variable{
			{"BENCHES", "proxy redirect node chart prune walk snapshotter", "the sections of the page"},
			{"BEFORE", "", "a commit to compare with, which takes twice as long"},
			benchTime,
		},
		steps: []step{function(benchReport)},
	}, {
		name: "bench-go", aliases: []string{"bench"}, about: "All Go benchmarks, with allocations",
		takes: "minutes",
		steps: []step{command("go test -run ^$ -bench . -benchmem ./...")},
	}, {
		name: "bench-proxy", about: "What the proxy costs: direct and through cleave, interleaved",
		takes: "minutes", root: true, build: true, peers: containerd(), vars: []variable{program},
		steps: []step{command(bench + "proxy")},
	}, {
		name: "bench-redirect", about: "How fast 500 MiB of content pass through cleave in containerd's place",
		takes: "minutes", root: true, build: true, peers: containerd(), vars: []variable{program},
		steps: []step{command(bench + "redirect")},
	}, {
		name: "bench-node", aliases: []string{"bench-crio"}, about: "What the kubelet, containerd and cleave take of a core, on nodes side by side with cleave and without",
		takes: "20 min", root: true, distro: "nspawn", needs: "quiet, 16 GiB", build: true, peers: containerd("etcd"),
		vars: []variable{
			program, {benchTime.name, "1m", "how long each of three windows takes"},
			{"LOADS", "ci|idle", "a pattern: a pod a second; 30 idle pods"},
		},
		steps: []step{benchTest{env: "CGO_ENABLED=0 CLEAVE_BENCH_NODE=${BENCHTIME} CLEAVE_TEST_BINARY=${CLEAVE}", packages: "./integration/cluster", flags: "-timeout 90m -run ^TestBenchNode$/^(${LOADS})$"}},
	}, {
		name: "bench-two-disks", about: "Pulls beside a plain mount, a start from a copied image disk beside a pull, and a move of 5 GiB beside cp",
		takes: "20 min", root: true, distro: "nspawn", needs: "quiet, 16 GiB", peers: containerd("etcd"),
		vars:  []variable{{"CASES", "pull|copy|move", "a pattern"}},
		steps: []step{benchTest{env: "CGO_ENABLED=0 CLEAVE_CLUSTER_RUNS=1", packages: "./integration/cluster", flags: "-timeout 60m -run ^TestBenchDisks$/^(${CASES})$"}},
	}, {
		name: "bench-chart", about: "What the chart takes of an idle node, with the proxy and without",
		takes: "14 min", root: true, distro: "nspawn", peers: containerd("etcd"),
		vars:    []variable{benchTime},
		prepare: function(findHelm),
		steps:   []step{benchTest{env: "CLEAVE_FLEET=1 CLEAVE_BENCH_CHART=${BENCHTIME}", packages: "./integration/fleet", flags: "-timeout 60m -run ^TestBenchChart$"}},
	}, {
		name: "bench-prune", about: "Room, time and memory of `cleave prune` beside `crictl rmi --prune`, with 300 images",
		takes: "2 min", root: true, needs: "quiet", build: true, peers: containerd(), vars: []variable{program},
		steps: []step{command(bench + "prune")},
	}, {
		name: "bench-fill", about: "What cleave takes of a core at rest and while the host fills a disk, and how much it slows that writer",
		takes: "8 min", root: true, build: true, peers: containerd(), vars: []variable{program, {"ALSO", "", "another build, measured at rest beside it"}},
		steps: []step{command(bench + "-also=${ALSO} fill")},
	}, {
		name: "bench-large-disk", about: "Memory, reads and the time to a verdict on a cold disk of 2 TB with millions of files, beside du",
		takes: "35 min", root: true, needs: "12 GiB", build: true, peers: containerd(),
		vars:  []variable{program, {"MILLIONS", "20", "how many files, for each run"}},
		steps: []step{command(bench + "-only ${MILLIONS} large-disk")},
	}, {
		name: "bench-walk", about: "What measuring a tree costs: 200 000 files beside containerd's walk, 2 million beside du and gdu",
		takes: "45 min", root: true, distro: "gdu", needs: "quiet", build: true,
		vars: []variable{
			{"TREES", "ext4,xfs,ext4.aged,ext4.slow,xfs.slow", "the filesystems; in an aged tree a quarter of the files have moved, and a slow disk takes 1 ms for a read"},
			{"SCALE", "1", "how many files, relative to 2 million"},
			{"ALSO", "", "another build, measured beside it"},
		},
		steps: []step{goBench{packages: "./fsstats/walk", flags: "-bench ^BenchmarkAgainstContainerd$ -benchtime 15x", figures: []figure{
			{"BenchmarkAgainstContainerd", "containerd-ns/inode", "walk.containerd %.0f ns"},
			{"BenchmarkAgainstContainerd", "ratio-1-worker", "walk.one_worker.ratio %.3f ratio"},
			{"BenchmarkAgainstContainerd", "ratio-2-workers", "walk.two_workers.ratio %.3f ratio"},
		}}, command("go run ./integration/bench -also=${ALSO} -only ${TREES} -scale ${SCALE} walk")},
	}, {
		name: "bench-snapshotter", about: "What the split snapshotter costs and gains beside overlayfs",
		takes: "minutes", root: true, build: true, peers: containerd(), vars: []variable{program},
		steps: []step{command(bench + "snapshotter")},
	}, {
		name: "bench-incidents", about: "How random nodes that run short of disk end, with the kubelet alone and with cleave",
		takes: "50 min",
		vars: []variable{
			{"INCIDENTS", "5000", "how many of each set"},
			{"SEED", "1", "draws other incidents"},
			{"SETS", "plain hard", "the sets of docs/incidents.md"},
			{"SPARE", "", "any value adds a spare node, which takes new pods during DiskPressure"},
			{"OPTIONS", "", "options of docs/options.md, such as keep; each is compared with cleave without it"},
		},
		steps: []step{benchTest{env: "GOGC=800 CLEAVE_BENCH_SPARE=${SPARE} CLEAVE_BENCH_SETS=${SETS} CLEAVE_BENCH_INCIDENTS=${INCIDENTS} CLEAVE_BENCH_SEED=${SEED} CLEAVE_BENCH_OPTIONS=${OPTIONS}", packages: "./simulate/incidents", flags: "-timeout 5h -run ^TestBenchIncidents$"}},
	}, {
		name: "bench-cluster", about: "What many nodes ask of a real API server: at a restart, at rest, in an outage, in a roll-out",
		takes: "30 min", root: true,
		vars:  []variable{{"NODES", "5000", "how many are simulated"}, {"REST", "20m", "how long they rest"}},
		steps: []step{benchTest{env: "CLEAVE_BENCH_NODES=${NODES} CLEAVE_BENCH_REST=${REST}", packages: "./integration/kube", flags: "-timeout 90m -run ^TestBenchCluster$"}},
	}}
}
