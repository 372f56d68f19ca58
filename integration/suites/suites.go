package main

// suites are the other tests that are too long for `make test`. `make test-all` runs them in this order.
func suites() []row {
	return []row{{
		name: "test-demo", about: "`make demo`, which checks what it shows",
		takes: "1 min", root: true,
		steps: []step{command("make demo")},
	}, {
		name: "test-api", about: "The Go packages that others may import, compared with each release by apidiff",
		takes: "3 min", needs: "git history",
		steps: []step{goTest{name: "api", env: "CLEAVE_APIDIFF=1", packages: "./released", flags: "-timeout 30m -run ^TestAPIDiff$", noRace: true}},
	}, {
		name: "test-growth", about: "A pod with ten million hard links and 90 000 mounts: at most 100 MiB, all figures right",
		takes: "25 min", root: true, peers: containerd(),
		steps: []step{goTest{name: "growth", env: "CLEAVE_GROWTH=long", packages: "./integration", flags: "-timeout 60m -run ^TestAPodWithoutEnd$"}},
	}, {
		name: "test-runtimes", about: "containerd 1.7: answers, prune, reclaim and an eviction. 1.6 and a bare CRI: what they lack is said, and nothing is evicted",
		takes: "4 min", root: true, peers: containerd("containerd-1.7", "shim-1.7"),
		steps: []step{
			goTest{name: "only-cri", env: "CLEAVE_STATUS=long", packages: "./integration/status", flags: "-run ^TestOnlyCRI$"},
			goTest{
				name: "containerd-1.7", env: "CLEAVE_OLDER_CONTAINERD=1.7", packages: "./integration/status",
				flags: "-timeout 30m -run ^Test(Containerd17|EvictionNeedsTheStore|WithoutDaemon|PruneDeletesWhatIsAllowed|PruneLooksAgain)$",
			},
			goTest{name: "reclaim-1.7", env: "CLEAVE_OLDER_CONTAINERD=1.7", packages: "./integration/reclaim", flags: "-run ^Test(Suite|FactsOfTheStore|DeadPodsAndTheirLogs)$/overlayfs"},
			goTest{name: "containerd-1.6", env: "CLEAVE_OLDER_CONTAINERD=1.6", packages: "./integration/status", flags: "-timeout 30m -run ^Test(Containerd16|EvictionNeedsTheStore)$"},
		},
	}, {
		name: "test-fills", about: "Random writers fill the disks of random layouts: only the writer is named, the sum matches df, and a prune harms nothing",
		takes: "15 min", root: true, peers: containerd(),
		vars:  []variable{{"SEEDS", "200", "how many; 1@57 is seed 57 alone"}},
		steps: []step{goTest{name: "fills", env: "CLEAVE_FILLS=${SEEDS}", packages: "./integration/status", flags: "-timeout 90m -parallel 6 -run ^TestFills$", noRace: true}},
	}, {
		name: "test-prunes", about: "Prunes, half of them killed or interrupted, while a real kubelet starts pods and images are pulled",
		takes: "4 min", root: true, peers: kubernetes(),
		vars:  []variable{{"PRUNES", "100", "how many, half of them beside a daemon; 100@7 has another seed"}},
		steps: []step{goTest{name: "prunes", env: "CLEAVE_PRUNES=${PRUNES}", packages: "./integration/crio", flags: "-timeout 60m -run ^TestPrunes$", noRace: true}},
	}, {
		name: "test-options", about: "What docs/options.md describes, on and off, with a real kubelet",
		takes: "25 min", root: true, needs: "12 GiB", build: true,
		steps: []step{goTest{name: "options", env: "CLEAVE_OPTIONS=${CURDIR}/bin/cleave", packages: "./integration/options", flags: "-timeout 90m", noRace: true}},
	}, {
		name: "test-view", about: "The page in Chromium, live and as files; screenshots in dist/view",
		takes: "3 min", root: true, distro: "browser", build: true,
		prepare: command("mkdir -p dist/view"),
		steps:   []step{goTest{name: "view", env: "CLEAVE_VIEW=${CURDIR}/dist/view", packages: "./integration/status", flags: "-timeout 30m -run ^TestView"}},
	}, {
		name: "test-torture-snapshotter", aliases: []string{"torture-snapshotter"}, about: "The snapshotter crashes under a real containerd, at every fault point and at any moment",
		takes: "15 min", root: true, peers: containerd(),
		vars:  []variable{{"CRASHES", "320", "how many; CLEAVE_TORTURE_SEED=N repeats a run"}},
		steps: []step{goTest{name: "torture", env: "CLEAVE_TORTURE=${CRASHES}", packages: "./integration", flags: "-timeout 90m -run ^TestCrashesUnderContainerd$"}},
	}, {
		name: "test-torture-reclaim", aliases: []string{"torture-reclaim"}, about: "Deleting random images frees what was promised; reclaim is killed at any moment",
		takes: "35 min", root: true, peers: containerd("kubelet"),
		vars: []variable{
			{"IMAGES", "200", "how many on each filesystem, with each snapshotter"},
			{"KILLS", "100", "how often the command is killed, and how often the daemon"},
		},
		steps: []step{
			goTest{name: "reclaim", env: "CLEAVE_RECLAIM_IMAGES=${IMAGES} CLEAVE_RECLAIM_KILLS=${KILLS}", packages: "./integration/reclaim", flags: "-timeout 90m -run ^(TestRandomImages|TestKilledMidPlan)$"},
			goTest{name: "reclaim-serve", env: "CLEAVE_RECLAIM_SERVES=${KILLS}", packages: "./integration/crio", flags: "-timeout 130m -run ^TestServeIsKilledMidReclaim$"},
		},
	}, {
		name: "test-oracle-long", aliases: []string{"oracle"}, about: "Our decisions against the kubelet's own code: 200 000 passes",
		takes: "minutes",
		vars:  []variable{oracleSeed()},
		steps: []step{goTest{name: "oracle-long", module: "integration/kubeletoracle", packages: ".", flags: "-timeout 60m", args: "-steps 200000 -seed ${ORACLESEED}"}},
	}, {
		name: "test-matrix", aliases: []string{"matrix"}, about: "Five kubelets, five containerds, two modes, by pairs; writes docs/compatibility.md",
		takes: "7 min", root: true,
		peers: kubernetes("kubelet-1.34", "kubelet-1.35", "kubelet-1.36", "kubelet-1.38",
			"containerd-1.7", "shim-1.7", "containerd-2.1", "shim-2.1", "containerd-2.2", "shim-2.2", "containerd-2.3", "shim-2.3"),
		vars:    []variable{{"CELLS", ".*", "patterns for KUBELET/CONTAINERD/CONFIG/MODE"}},
		prepare: command("rm -f ${RESULTS}/cells.jsonl"),
		steps: []step{
			goTest{name: "matrix", env: "CLEAVE_MATRIX=${RESULTS}/cells.jsonl", packages: "./integration/crio", flags: "-timeout 90m -run ^TestMatrix$/${CELLS}"},
			command("go run ./integration/matrix ${RESULTS}/cells.jsonl"),
		},
	}, {
		name: "test-fuzz", aliases: []string{"fuzz"}, about: "Each fuzz target in turn",
		takes: "FUZZTIME each",
		vars:  []variable{{"FUZZTIME", "20s", "how long each runs"}},
		steps: []step{function(fuzz)},
	}, {
		name: "test-release", about: "`make release` in two clones of the last commit: the same bytes, and a valid signature; `go install` of that commit",
		takes: "10 min",
		steps: []step{goTest{name: "release", env: "CLEAVE_RELEASE=1", packages: "./packaging/release", flags: "-timeout 60m -run ^Test(SameBytesTwice|GoInstall)$", noRace: true}},
	}, {
		name: "test-fresh-machine", about: "On a Debian 13 that has just booted: the demo, the lab's guide, tests with pods in a login and in a container; an install with a reboot",
		takes: "90 min", root: true, distro: "guest", needs: "git history, quiet, 10 GiB", peers: kubernetes(),
		vars: []variable{
			{"BOOTS", "commands|login|container|odd|node", "the demo and the guide; tests in a login; in a container; containers that need repair or are refused; the install"},
			{"PARTS", "", "a pattern for the steps of a boot, such as 'crio|status'"},
		},
		steps: []step{goTest{
			name: "fresh-machine", env: "CLEAVE_GUEST=1 CLEAVE_GUEST_PARTS=${PARTS}", packages: "./integration/guest", noRace: true,
			flags: "-timeout 4h -run ^TestFreshMachine$/^(${BOOTS})$",
		}},
	}, {
		name: "test-guest", aliases: []string{"test-guest-crio"}, about: "Nodes in a Linux of their own: systemd, cgroup v2, limits, mode crio, logical volumes",
		takes: "20 min", root: true, distro: "guest", peers: kubernetes(),
		steps: []step{goTest{name: "guest", env: "CLEAVE_GUEST=1", packages: "./integration/guest", flags: "-timeout 150m -run ^Test(Guest.*|Kubelet|CRIO|LogicalVolumes)$"}},
	}, {
		name: "test-guest-cgroup-v2", about: "Owners and evictions on cgroup v2, from the host and from the chart's pod; user namespaces, nested containers",
		takes: "13 min", root: true, distro: "guest", peers: kubernetes("runc", "helm"),
		steps: []step{goTest{name: "guest-cgroup-v2", env: "CGO_ENABLED=0 CLEAVE_GUEST=1", packages: "./integration/guest", flags: "-timeout 75m -run ^TestCgroupV2$", noRace: true}},
	}, {
		name: "test-guest-large", about: "On cgroup v2, cleave counts 200 000 files in each of its forms beside pods with little memory, and none is evicted",
		takes: "20 min", root: true, distro: "guest", peers: kubernetes("runc", "helm"),
		steps: []step{goTest{name: "guest-large", env: "CGO_ENABLED=0 CLEAVE_GUEST=1", packages: "./integration/guest", flags: "-timeout 75m -run ^TestLargeTree$", noRace: true}},
	}, {
		name: "test-cluster-large", about: "In a cluster by kubeadm, cleave counts two million files in each of its forms beside pods with little memory, and none is evicted",
		takes: "10 min", root: true, distro: "nspawn", peers: containerd("etcd", "helm"),
		vars:  []variable{{"FILES", "2000000", "how many, from one to four million"}},
		steps: []step{goTest{name: "cluster-large", env: "CGO_ENABLED=0 CLEAVE_CLUSTER_FILES=${FILES}", packages: "./integration/cluster", flags: "-timeout 1h -run ^TestLargeNode$", noRace: true}},
	}, {
		name: "test-systemd-vm", about: "cleave under a real systemd: install, reboot, upgrade, watchdog, crash loop, uninstall",
		takes: "15 min", root: true, distro: "nspawn", peers: containerd("kubelet"),
		vars: []variable{
			{"COURSES", "Node|Systemd|Install|Rollback|Reboot|Child|Remedies.*", "restarts under a pod; units and package; a node that had no cleave; pods on the snapshotter of a failed install; reboot and upgrade; containerd as another program's child; FIX that changes containerd's settings"},
			{"LAYOUTS", "", "a pattern for the nodes of Reboot, which are kubeadm, EKS and k3s"},
			{"PARTS", "", "a pattern for parts of a course, such as '(by_hand|as_a_package)'"},
		},
		prepare: function(guestPackages),
		steps:   []step{goTest{name: "systemd-vm", env: "CLEAVE_GUEST=1 CLEAVE_GUEST_PARTS=${PARTS} CLEAVE_GUEST_PACKAGES=${CURDIR}/dist/guest", packages: "./integration/guest", flags: "-timeout 120m -run ^Test(${COURSES})$/${LAYOUTS}"}},
	}, {
		name: "test-two-disks", about: "In a cluster by kubeadm, a second disk through its whole life, with cleave's three layouts and with a plain mount",
		takes: "60 min", root: true, distro: "nspawn", needs: "git history", peers: containerd("etcd"),
		vars: []variable{{"CASES", ".*", "a pattern for the subtests of TestMove and TestDiskLife, such as 'running|losses'"}},
		steps: []step{goTest{
			name: "two-disks", env: "CGO_ENABLED=0 CLEAVE_CLUSTER_RUNS=1", packages: "./integration/cluster", noRace: true,
			flags: "-timeout 90m -artifacts -outputdir ${RESULTS} -run ^Test(Move|DiskLife)$/^(${CASES})$",
		}},
	}, {
		name: "test-cluster-first-answer", about: "In a cluster by kubeadm with nothing installed: kubectl cleave and its prune, and cleave on a full node without containerd",
		takes: "8 min", root: true, distro: "nspawn", peers: containerd("etcd"),
		steps: []step{goTest{name: "cluster-first-answer", env: "CGO_ENABLED=0 CLEAVE_CLUSTER_RUNS=1", packages: "./integration/cluster", flags: "-timeout 1h -run ^Test(FirstAnswer|ShortLivedPod)$", noRace: true}},
	}, {
		name: "test-cluster-evicted", about: "In a cluster by kubeadm the kubelets evict pods in drawn incidents, and root and their owners ask why, with the chart and without; prints the counts",
		takes: "18 min", root: true, distro: "nspawn", peers: containerd("etcd"),
		vars: []variable{
			{"SEED", "1", "draws the incidents, and which pods are deleted"}, {"FILLS", "24", "how many incidents are drawn"},
			{"CASES", ".*", "a pattern for the incidents, such as 'fill03|limits'"},
		},
		steps: []step{goTest{
			name: "cluster-evicted", env: "CGO_ENABLED=0 CLEAVE_EVICTED_SEED=${SEED} CLEAVE_EVICTED_FILLS=${FILLS}", packages: "./integration/cluster", noRace: true,
			flags: "-timeout 1h -artifacts -outputdir ${RESULTS} -run ^TestEvicted$/^(${CASES})$",
		}},
	}, {
		name: "test-cluster-remedies", about: "Pods fail for lack of space while no disk is short, and Docker fills a disk: the verdict says so, and its commands help",
		takes: "4 min", root: true, distro: "nspawn", peers: containerd("etcd"),
		vars:  []variable{{"DOCKER", "", "a folder into which dpkg-deb -x has unpacked Debian 13's docker.io and docker-cli; without it Docker is left out"}},
		steps: []step{goTest{name: "cluster-remedies", env: "CGO_ENABLED=0 CLEAVE_CLUSTER_RUNS=1 CLEAVE_DOCKER=${DOCKER}", packages: "./integration/cluster", flags: "-timeout 1h -run ^TestRemedies$", noRace: true}},
	}, {
		name: "test-broken", about: "In a cluster by kubeadm, nodes are broken in many ways: whenever a new pod can't start or write, cleave says so, and its commands help",
		takes: "18 min", root: true, distro: "nspawn", peers: containerd("etcd"),
		vars: []variable{
			{"CASES", ".*", "a pattern for the ways, such as 'xfs-.*|heavy-io'"},
			{"SIDES", "plain|daemon", "a pattern for the nodes of each way: with nothing installed, and with the daemon"},
			{"LANES", "6", "how many ways run at a time"},
		},
		steps: []step{goTest{
			name: "broken", env: "CGO_ENABLED=0 CLEAVE_BROKEN_LANES=${LANES}", packages: "./integration/cluster", noRace: true,
			flags: "-timeout 90m -artifacts -outputdir ${RESULTS} -run ^TestBroken$/^(${CASES})$/^(${SIDES})$",
		}},
	}, {
		name: "test-cluster-writers", about: "In a cluster by kubeadm, a writer fills a disk beside eight bystanders, with cleave and without; prints the counts",
		takes: "45 min", root: true, distro: "nspawn", peers: containerd("etcd"),
		vars: []variable{
			{"RUNS", "5", "how often each case runs at each speed"},
			{"NODES", "4", "how many play side by side"},
			{"CASES", "layer|hostpath|image-volume|third-disk|host-unit", "a pattern for where the writer writes"},
			{"SPEEDS", "fast|slow", "a pattern for its speeds: 16 and 2 MiB a second"},
			{"SIDES", "with|without", "a pattern for the nodes: with cleave, and without"},
		},
		steps: []step{goTest{
			name: "cluster-writers", env: "CGO_ENABLED=0 CLEAVE_CLUSTER_RUNS=${RUNS} CLEAVE_CLUSTER_NODES=${NODES}", packages: "./integration/cluster", noRace: true,
			flags: "-timeout 3h -artifacts -outputdir ${RESULTS} -run ^TestWriters$/^(${CASES})$/^(${SIDES})$/^(${SPEEDS})$",
		}},
	}, {
		name: "test-cluster-apps", about: "In a cluster by kubeadm, real programs come near the threshold or cross it, with cleave and without",
		takes: "25 min", root: true, distro: "nspawn", peers: containerd("etcd", "helm"),
		vars: []variable{
			{"FORMS", "proxy,pod", "how cleave runs; pod is the chart with proxy=false"},
			{"RUNS", "3", "how often each case runs"},
			{"NODES", "2", "how many pairs of nodes play side by side for each form"},
			{"CASES", ".*", "a pattern for the cases, such as 'unpack.*'"},
			{"WARMUP", "15", "for how many seconds a new cleave runs before its first case"},
			{"AGAIN", "", "an absolute path for a FIFO: the cluster stays, and plays each pattern of cases that is written there"},
		},
		steps: []step{goTest{
			name: "cluster-apps", packages: "./integration/cluster", noRace: true,
			env:   "CLEAVE_CLUSTER_FORMS=${FORMS} CLEAVE_CLUSTER_RUNS=${RUNS} CLEAVE_CLUSTER_NODES=${NODES} CLEAVE_CLUSTER_CASES=${CASES} CLEAVE_CLUSTER_AGAIN=${AGAIN} CLEAVE_CLUSTER_WARMUP=${WARMUP}",
			flags: "-timeout 3h -artifacts -outputdir ${RESULTS} -run ^TestApps$",
		}},
	}, {
		name: "test-cluster-requests", about: "In a cluster by kubeadm, real programs are evicted, and after the patches or the Helm values of kubectl cleave requests they are not",
		takes: "11 min", root: true, distro: "nspawn", peers: containerd("etcd", "helm"),
		steps: []step{goTest{name: "cluster-requests", env: "CGO_ENABLED=0 CLEAVE_CLUSTER_RUNS=1", packages: "./integration/cluster", flags: "-timeout 1h -run ^TestRequests(OfManagedWorkloads)?$", noRace: true}},
	}, {
		name: "test-cluster-wait", about: "In a cluster by kubeadm, a pod crosses the threshold just before the kubelet's pass, which has to wait for cleave",
		takes: "15 min", root: true, distro: "nspawn", peers: containerd("etcd"),
		vars: []variable{
			{"COUNT", "20", "how often the case fallocate runs in each variant"},
			{"VARIANTS", "(cri|crio)-(single|dedicated)", "a pattern for its modes and layouts"},
			{"NODES", "2", "how many nodes of each variant share these runs"},
			{"RUNS", "1", "how often each case runs that disturbs a wait"},
			{"DISTURBED", "cri-single", "a pattern for the modes and layouts of those"},
			{"CASES", "fallocate.*|memory|kubelet-restart|handover|kill", "a pattern for the cases"},
			{"WARMUP", "15", "for how many seconds a new cleave runs before its first case"},
			{"AGAIN", "", "an absolute path for a FIFO: the cluster stays, and plays each pattern of cases that is written there"},
		},
		steps: []step{goTest{
			name: "cluster-wait", packages: "./integration/cluster", noRace: true,
			env: "CLEAVE_CLUSTER_RUNS=${RUNS} CLEAVE_CLUSTER_NODES=${NODES} CLEAVE_CLUSTER_CASES=${CASES} CLEAVE_CLUSTER_AGAIN=${AGAIN} CLEAVE_CLUSTER_WARMUP=${WARMUP} " +
				"CLEAVE_CLUSTER_COUNT=${COUNT} CLEAVE_CLUSTER_VARIANTS=${VARIANTS} CLEAVE_CLUSTER_DISTURBED=${DISTURBED}",
			flags: "-timeout 3h -artifacts -outputdir ${RESULTS} -run ^TestWait$",
		}},
	}, {
		name: "test-cluster-random", about: "Random workloads in a cluster by kubeadm, with cleave and without: none ends worse with cleave twice",
		takes: "50 min", root: true, distro: "nspawn", peers: containerd("etcd", "helm"),
		vars: []variable{
			{"SEED", "1", "the seed of the random scenarios"},
			{"COUNT", "40", "how many of them there are"},
			{"CASES", ".*", "a pattern for the scenarios to play, such as old-leak, random-7, random-.* or fixed"},
			{"NOPROXY", "10", "how many random scenarios, from the first, also run with the chart and proxy=false"},
			{"LANES", "3", "how many scenarios run at a time, each on three or four nodes"},
			{"REPEAT", "cleave", "whose worse results are repeated: cleave, all (also the second plain node's), or none (the first fails)"},
			{"WARMUP", "122", "for how many seconds a new cleave runs before its first scenario; it deletes no image in the first 120"},
			{"EVIDENCE", "", "a pattern for scenarios that leave evidence whatever their result"},
		},
		steps: []step{goTest{
			name: "cluster-random", packages: "./integration/cluster", noRace: true,
			env: "CLEAVE_CLUSTER_SEED=${SEED} CLEAVE_CLUSTER_COUNT=${COUNT} CLEAVE_CLUSTER_CASES=${CASES} CLEAVE_CLUSTER_NOPROXY=${NOPROXY} " +
				"CLEAVE_CLUSTER_NODES=${LANES} CLEAVE_CLUSTER_REPEAT=${REPEAT} CLEAVE_CLUSTER_EVIDENCE=${EVIDENCE} CLEAVE_CLUSTER_WARMUP=${WARMUP}",
			flags: "-timeout 3h -artifacts -outputdir ${RESULTS} -run ^TestRandom$",
		}},
	}, {
		name: "test-cluster-pools", about: "In a cluster by kubeadm, one workload is too large for a whole pool, with cleave and without: other pods fare no worse",
		takes: "12 min", root: true, distro: "nspawn", peers: containerd("etcd"),
		vars: []variable{{"CASES", ".*", "a pattern for the cases: image-fits-nowhere, every-pod-writes"}},
		steps: []step{goTest{
			name: "cluster-pools", packages: "./integration/cluster", noRace: true,
			env:   "CLEAVE_CLUSTER_RUNS=1 CLEAVE_CLUSTER_CASES=${CASES}",
			flags: "-timeout 1h -artifacts -outputdir ${RESULTS} -run ^TestPools$",
		}},
	}, {
		name: "test-cluster", about: "Workloads fill disks in a cluster by kubeadm, with cleave and without: no other workload fares worse",
		takes: "25 min", root: true, distro: "nspawn", peers: containerd("etcd"),
		vars: []variable{
			{"RUNS", "3", "how often each case runs"},
			{"NODES", "6", "how many run side by side with cleave, and how many without; fewer on a busy machine"},
			{"VERSIONS", "1.34|1.38", "a pattern for the versions of Kubernetes; 1.38 is a release candidate"},
			{"CASES", ".*", "a pattern for the cases, such as 'job.*'"},
		},
		steps: []step{
			goTest{name: "nspawn", env: "CGO_ENABLED=0 CLEAVE_TEST_NSPAWN=1", packages: "./lab/nspawn", flags: "-count=1", noRace: true},
			goTest{
				name: "cluster", env: "CGO_ENABLED=0 CLEAVE_CLUSTER_RUNS=${RUNS} CLEAVE_CLUSTER_NODES=${NODES}", packages: "./integration/cluster", noRace: true,
				flags: "-timeout 3h -artifacts -outputdir ${RESULTS} -run ^TestCluster$/^(${VERSIONS})$/^(${CASES})$",
			},
		},
	}, {
		name: "test-soak", about: "Thousands of pods on split nodes, with kills, handovers and full disks: nothing is lost, left over or leaked",
		takes: "80 min", root: true, distro: "nspawn", build: true, peers: containerd("etcd"),
		vars: []variable{
			{"SEED", "1", "draws the faults of the first node; each further node has the next number"},
			{"MODES", "cri,crio", "a node for each, side by side"},
			{"PODS", "3000", "how many on each node, at least 100; every tenth has a new image"},
			{"CLEAVE", "bin/cleave", "the program that is tested"},
		},
		steps: []step{goTest{
			name: "soak", packages: "./integration/cluster", noRace: true,
			env:   "CGO_ENABLED=0 CLEAVE_SOAK_PODS=${PODS} CLEAVE_SOAK_SEED=${SEED} CLEAVE_SOAK_MODES=${MODES} CLEAVE_TEST_BINARY=${CLEAVE}",
			flags: "-timeout 4h -artifacts -outputdir ${RESULTS} -run ^TestSoak$",
		}},
	}, {
		name: "test-e2e-node", about: "Kubernetes' own node tests of disks, evictions, GC and logs; writes docs/compatibility.md",
		takes: "1 h", root: true, distro: "nspawn", needs: "12 GiB", peers: containerd("kubelet", "e2e_node.test"),
		vars: []variable{
			{"SETUPS", "crio,cri,crio-evict,cri-evict", "the table's columns; containerd is a node without cleave"},
			{"SPECS", ".*", "a pattern for the table's rows, such as Eviction"},
			{"NODES", "12", "how many run side by side; most take about 0.1 of a core"},
		},
		steps: []step{goTest{
			name: "e2e-node", env: "CGO_ENABLED=0 CLEAVE_E2E_NODE=1 CLEAVE_E2E_NODE_SETUPS=${SETUPS} CLEAVE_E2E_NODE_SPECS=${SPECS} CLEAVE_E2E_NODE_NODES=${NODES}",
			packages: "./integration/e2enode", flags: "-timeout 3h -run ^TestNodes$", noRace: true,
		}},
	}, {
		name: "test-fleet", about: "The Helm chart and kubectl cleave on a cluster by kubeadm; the upgrade from the last release; EKS's boots, an offline install, arm64",
		takes: "45 min", root: true, distro: "nspawn", needs: "git history", peers: containerd("etcd"),
		vars:    []variable{{"FLEET", "Values|Pod|Metrics|Broken|Watching|Rollout|Split|Disks|Upgrade|Churn|Interrupted|Pressure|EKS|Offline|ARM64", "which tests; Values boots only the control plane"}},
		prepare: function(findHelm),
		steps:   []step{goTest{name: "fleet", env: "CLEAVE_FLEET=1", packages: "./integration/fleet", flags: "-timeout 90m -parallel 2 -run ^Test(${FLEET})$", noRace: true}},
	}, {
		name: "test-quota-vm", about: "Project quota and hard limits on ext4 and xfs, in guests whose kernel has them",
		takes: "12 min", root: true, distro: "guest", peers: containerd(),
		steps: []step{goTest{name: "quota-vm", env: "CLEAVE_GUEST=1", packages: "./integration/guest", flags: "-timeout 60m -run ^TestQuota(Node)?$"}},
	}, {
		name: "test-power-cuts", about: "Power cuts during and after pulls, with the split snapshotter and with overlayfs",
		takes: "1 h", root: true, distro: "guest", peers: containerd(),
		vars:  []variable{{"CUTS", "30", "how many; each takes 2 minutes"}},
		steps: []step{goTest{name: "power-cuts", env: "CLEAVE_GUEST=1 CLEAVE_GUEST_CUTS=${CUTS}", packages: "./integration/guest", flags: "-timeout 120m -run ^TestPowerCuts$"}},
	}, {
		name: "test-each-snapshotter", about: "cleave's figures on each of containerd's snapshotters, btrfs and devmapper too",
		takes: "5 min", root: true, distro: "guest", peers: containerd("containerd-btrfs"),
		steps: []step{goTest{name: "each-snapshotter", env: "CLEAVE_GUEST=1 CLEAVE_SNAPSHOTTERS=all", packages: "./integration ./integration/guest", flags: "-timeout 60m -run ^Test(EachSnapshotter|ForeignSnapshotter|ThinPool)$"}},
	}}
}
