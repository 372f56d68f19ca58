# Everything that a person or CI does with this repository. `make` alone lists it.
SHELL := /bin/bash
.SHELLFLAGS := -eu -o pipefail -c
.DEFAULT_GOAL := help
MAKEFLAGS += --no-print-directory

VERSION ?= $(shell git describe --tags --always --dirty 2>/dev/null || echo unknown)
# Where `make test` writes what the tests said.
RESULTS := dist/tests
# How long each fuzz target runs.
FUZZTIME ?= 20s

TOOLCHAIN := go run ./integration/toolchain
# What the tests run against; the rest of the toolchain is built by the targets that need it.
PEERS := containerd ctr containerd-shim-runc-v2 crictl
# What mode crio is tested with besides.
KUBERNETES := kubelet kube-apiserver etcd

# What the compatibility matrix runs besides, of other versions.
OTHER := kubelet-1.34 kubelet-1.35 kubelet-1.36 kubelet-1.38 containerd-2.1 shim-2.1 containerd-2.2 shim-2.2 containerd-2.3 shim-2.3

# Containerds that read configuration files by other rules, for the unit tests.
READERS := containerd-2.1 containerd-2.3.4

# As root a test that can't run fails instead of being skipped: a kind of tests that never runs is no test.
ifeq ($(shell id -u),0)
export CLEAVE_REQUIRE_ROOT_TESTS ?= 1
endif

.PHONY: help
help: ## List the targets
	@echo "cleave: what make can do (root and a Debian machine with Go, make and ca-certificates are enough; the rest is fetched or built)"
	@sed -n 's/^\([a-z-]*\):.*## \(.*\)/\1\t\2/p' $(firstword $(MAKEFILE_LIST)) | while IFS=$$'\t' read -r name what; do printf '  %-18s %s\n' "$$name" "$$what"; done

.PHONY: build
build: ## Build bin/cleave
	CGO_ENABLED=0 go build -trimpath -ldflags "-s -w -X main.version=$(VERSION)" -o bin/cleave ./cmd/cleave
	@echo "built bin/cleave $(VERSION)"

# A version as deb and rpm take one: from a tag, or 0.0.0 with the commit.
PACKAGE_VERSION ?= $(shell git describe --tags --match 'v[0-9]*' 2>/dev/null | sed 's/^v//; s/-\([0-9]*\)-g/+\1.g/; s/-/~/' | grep . || echo "0.0.0~$$(git rev-parse --short HEAD 2>/dev/null || echo unknown)")

# For what machines, and of which kinds.
ARCHITECTURES ?= amd64 arm64
KINDS ?= deb rpm
# The time of all files in them, so that one commit gives the same bytes twice.
SOURCE_DATE_EPOCH ?= $(shell git log -1 --format=%ct 2>/dev/null || echo 0)

.PHONY: packages
packages: ## deb and rpm for linux/amd64 and arm64, in dist/packages
	@nfpm="$$($(TOOLCHAIN) get nfpm)"; export SOURCE_DATE_EPOCH=$(SOURCE_DATE_EPOCH); \
	rm -rf dist/packages; mkdir -p dist/packages/pages; \
	go run -tags pages ./cmd/cleave pages dist/packages/pages; \
	gzip -9n dist/packages/pages/man/*.8; \
	for arch in $(ARCHITECTURES); do \
	  CGO_ENABLED=0 GOOS=linux GOARCH=$$arch go build -trimpath -ldflags "-s -w -X main.version=$(VERSION)" -o dist/packages/$$arch/cleave ./cmd/cleave; \
	  for kind in $(KINDS); do \
	    ARCH=$$arch VERSION="$(PACKAGE_VERSION)" "$$nfpm" package --config packaging/nfpm.yaml --packager $$kind --target dist/packages/ >/dev/null; \
	  done; \
	done
	@ls -l $(addprefix dist/packages/*.,$(KINDS))

# The systems of `kubectl cleave`, each for all ARCHITECTURES.
SYSTEMS ?= linux darwin windows
# A private key in PEM, by which SHA256SUMS is signed.
KEY ?=

.PHONY: release
release: packages ## Archives, packages, image, chart, SBOMs and checksums in dist/release; KEY=FILE signs them
	@rm -rf dist/release dist/programs; mkdir -p dist/release; cp $(addprefix dist/packages/*.,$(KINDS)) dist/release/
	@for arch in $(ARCHITECTURES); do \
	  install -D dist/packages/$$arch/cleave dist/programs/linux_$$arch/cleave; \
	  for system in $(SYSTEMS); do \
	    CGO_ENABLED=0 GOOS=$$system GOARCH=$$arch go build -trimpath -ldflags "-s -w -X main.version=$(VERSION)" -o dist/programs/$${system}_$$arch/ ./cmd/kubectl-cleave; \
	  done; \
	done
	@go run ./packaging/release -version "$(subst ~,-,$(PACKAGE_VERSION))" -time $(SOURCE_DATE_EPOCH) -programs dist/programs -out dist/release
	@$(if $(KEY),openssl pkeyutl -sign -rawin -inkey "$(KEY)" -in dist/release/SHA256SUMS -out dist/release/SHA256SUMS.sig,echo "release: not signed; KEY=FILE signs it")
	@ls -l dist/release

.PHONY: demo
demo: ## A node with two disks, in one command; KEEP=1 leaves it running, DOWN=1 takes that down
ifneq ($(filter-out 0 no false,$(DOWN)),)
	@go run ./integration/demo -down
else
	@echo "demo: 1. distribution packages, 2. cleave, 3. containerd, unless this machine has one that serves, 4. the demo itself, some 15 seconds"
	@$(MAKE) deps
	@$(MAKE) -s build
	@go run ./integration/demo -cleave bin/cleave $(if $(filter-out 0 no false,$(KEEP)),-keep)
endif

.PHONY: test
test: ## Lint and all tests, against real binaries (this is what CI runs)
	@echo "test: 1. distribution packages and real peers, 2. lint, 3. unit tests, 4. integration tests, with the race detector; 5. decisions against the kubelet's code"
	@echo "test: the first time the peers and the kubelet's code are built from Go modules, about a quarter of an hour on two cores; then it is as long in all"
	@[ "$$(id -u)" = 0 ] || echo "test: not root, so tests of mounts, containerd and cgroups are skipped; run it as root to have them all"
	@$(MAKE) deps
	@$(TOOLCHAIN) get $(PEERS) critest $(KUBERNETES) $(READERS) >/dev/null
	@rm -rf $(RESULTS)
	@rc=0; \
	$(MAKE) lint || rc=1; \
	$(MAKE) test-unit || rc=1; \
	$(MAKE) test-integration || rc=1; \
	$(MAKE) test-oracle || rc=1; \
	$(MAKE) test-alerts || rc=1; \
	$(MAKE) summary || rc=1; \
	exit $$rc

# All shipped scenarios; SCENARIOS=PATTERN chooses, as go test's -run does.
SCENARIOS ?= .*

.PHONY: lab-all
lab-all: deps ## Play all scenarios of docs/lab on real nodes: on ext4, half on xfs, split ones with a real kubelet, against the simulator (root; 15 minutes)
	@$(TOOLCHAIN) get $(PEERS) $(KUBERNETES) >/dev/null
	@echo "lab-all: two nodes at a time; time is real there"
	@mkdir -p $(RESULTS)
	@CLEAVE_LAB=all $(call gotestsum,lab,standard-verbose) -timeout 60m -count=1 -parallel 2 -run '^(TestScenarios|TestUpWithAKubelet)$$/$(SCENARIOS)' ./integration/lab

# Both kinds of tests: gotestsum shows each package as it ends, each failure in full, and keeps every event.
gotestsum = "$$($(TOOLCHAIN) get gotestsum)" --format $(or $(2),pkgname) --format-hide-empty-pkg --jsonfile $(RESULTS)/$(1).json -- -race

# For make test: eight failures at most, subtests counted, are tried once more, save data races; the summary names what passed only then.
# Such a test is still a bug to be found, but one late machine in a thousand tests is no reason to know nothing.
AGAIN = --rerun-fails=1 --rerun-fails-max-failures=8 --rerun-fails-run-root-test --rerun-fails-abort-on-data-race --rerun-fails-report=$(RESULTS)/$(1).again
gotestsum-again = "$$($(TOOLCHAIN) get gotestsum)" --format pkgname --format-hide-empty-pkg --jsonfile $(RESULTS)/$(1).json $(AGAIN) --packages "$(2)" -- -race

.PHONY: test-unit
test-unit: ## Tests of all packages (some need root)
	@echo "test-unit: all packages but integration"
	@mkdir -p $(RESULTS)
	@$(TOOLCHAIN) get $(PEERS) $(READERS) >/dev/null
	@$(call gotestsum-again,unit,$$(go list ./... | grep -v '/cleave/integration' | tr '\n' ' ')) -timeout 10m
	@echo "test-unit: what the race detector would falsify: allocations of the proxy"
	@go test -count=1 -run '^TestAllocation' -v ./proxy | grep -v '^='
	@echo "test-unit: what it would make take minutes: 200 random incidents, none worse with cleave"
	@go test -count=1 -run '^TestNeverWorse$$' ./simulate/incidents

# The tests of integration/crio mostly wait for a kubelet, and one program has one kubelet at a time: these run apart from its others.
CRIO_HALF := ^TestKSS(24|5_Unused)

.PHONY: test-integration
test-integration: ## Tests against real containerd, runc, critest and kubelets (root)
	@echo "test-integration: cleave between real clients and a real containerd; most tests wait, so three groups run side by side"
	@mkdir -p $(RESULTS)
	@$(TOOLCHAIN) get $(PEERS) critest $(KUBERNETES) >/dev/null
	@rc=0; \
	$(call gotestsum-again,crio-1,./integration/crio) -timeout 30m -run '$(CRIO_HALF)' & first=$$!; \
	$(call gotestsum-again,crio-2,./integration/crio) -timeout 30m -skip '$(CRIO_HALF)' & second=$$!; \
	$(call gotestsum-again,integration,$$(go list ./integration/... | grep -v '/crio$$' | tr '\n' ' ')) -timeout 30m -p 2 -parallel 4 || rc=1; \
	wait $$first || rc=1; \
	wait $$second || rc=1; \
	exit $$rc

.PHONY: test-critest
test-critest: deps ## All critest specs, direct and through cleave, compared (root; 5 minutes)
	@$(TOOLCHAIN) get $(PEERS) critest >/dev/null
	@echo "test-critest: every spec twice, directly and through cleave"
	@mkdir -p $(RESULTS)
	@CLEAVE_CRITEST=full $(call gotestsum,critest,standard-verbose) -timeout 60m -count=1 -run '^TestCritest' ./integration

.PHONY: test-handover
test-handover: deps ## 10 000 calls across 20 handovers, and across 20 kills, with a pull of 60 s in flight (root; 2 minutes)
	@$(TOOLCHAIN) get $(PEERS) >/dev/null
	@echo "test-handover: eight callers in front of a real containerd, while cleave is replaced or killed 20 times"
	@mkdir -p $(RESULTS)
	@CLEAVE_HANDOVERS=long $(call gotestsum,handover,standard-verbose) -timeout 30m -count=1 -run '^Test(HandoverLosesNothing|KillLosesOnlyWhatIsInFlight)$$' ./integration

.PHONY: test-growth
test-growth: deps ## cleave beside a pod with ten million hard links and 90 000 mounts: at most 100 MiB, all figures right (root; 15 minutes)
	@$(TOOLCHAIN) get $(PEERS) >/dev/null
	@mkdir -p $(RESULTS)
	@CLEAVE_GROWTH=long $(call gotestsum,growth,standard-verbose) -timeout 60m -count=1 -run '^TestAPodWithoutEnd$$' ./integration

.PHONY: test-kube
test-kube: ## What cleave asks of a real API server, with the server away for a minute (root; 3 minutes)
	@$(TOOLCHAIN) get kube-apiserver etcd >/dev/null
	@mkdir -p $(RESULTS)
	@CLEAVE_KUBE=long $(call gotestsum,kube,standard-verbose) -timeout 20m -count=1 -parallel 4 ./integration/kube

.PHONY: test-status
test-status: deps ## The first lines of `cleave status` on nodes with a full disk, ten ways, and the history (root; 3 minutes)
	@mkdir -p $(RESULTS)
	@CLEAVE_STATUS=long $(call gotestsum,status,standard-verbose) -timeout 30m -count=1 ./integration/status

.PHONY: test-options
test-options: deps build ## What docs/options.md describes, on and off, with a real kubelet (root; 12 GiB of memory; 25 minutes)
	@CLEAVE_OPTIONS="$(CURDIR)/bin/cleave" go test -v -timeout 90m -count=1 ./integration/options

.PHONY: test-view
test-view: deps build ## The page in Chromium, live and as files; screenshots in dist/view (root; 3 minutes)
	@$(TOOLCHAIN) deps browser
	@mkdir -p $(RESULTS) dist/view
	@CLEAVE_VIEW="$(CURDIR)/dist/view" $(call gotestsum,view,standard-verbose) -timeout 30m -count=1 -run '^TestView' ./integration/status

.PHONY: test-crio
test-crio: deps ## Mode crio with a real kubelet and API server, the long runs too (root; some 15 minutes)
	@$(TOOLCHAIN) get $(PEERS) $(KUBERNETES) >/dev/null
	@echo "test-crio: all restarts in all orders, both orders of cAdvisor's handlers, fast and slow fills"
	@mkdir -p $(RESULTS)
	@CLEAVE_CRIO=long $(call gotestsum,crio,standard-verbose) -timeout 60m -count=1 ./integration/crio

# How often each way is run, and which ways: a pattern of go test's -run, such as WAYS='^crio' or WAYS='^cri,_separate'. Their names are
# MODE, LAYOUT, by EVICTOR, N MiB a second, with _ for each space.
RUNS ?= 10
WAYS ?= .*

.PHONY: test-evictors
test-evictors: deps ## KSS-24 with the kubelet's evictions and cleave's, RUNS=10 times each, fast and slow, modes crio and cri, both evictors of cleave (root; 3 hours for all nine ways, WAYS=... chooses)
	@$(TOOLCHAIN) get $(PEERS) $(KUBERNETES) >/dev/null
	@echo "test-evictors: a disk is filled $(RUNS) times in each way; the writer is to be evicted, and the innocent to stay"
	@mkdir -p $(RESULTS)
	@CLEAVE_CRIO=long CLEAVE_KSS24_RUNS=$(RUNS) $(call gotestsum,evictors,standard-verbose) -timeout 300m -count=1 -run '^TestKSS24_CleaveEvictsTheFiller$$/$(WAYS)' ./integration/crio

.PHONY: test-restarts
test-restarts: deps ## cleave is restarted, killed and handed over on nodes with a full disk, RUNS=10 times: no innocent pod is evicted (root; 15 minutes)
	@$(TOOLCHAIN) get $(PEERS) >/dev/null
	@mkdir -p $(RESULTS)
	@$(call gotestsum,restarts,standard-verbose) -timeout 120m -count=$(RUNS) -parallel 3 -run '^Test.*After(A)?Restarts?$$' ./integration/lab

# How many crashes; CLEAVE_TORTURE_SEED=N repeats a run.
CRASHES ?= 320

.PHONY: torture-snapshotter
torture-snapshotter: deps ## Crash the snapshotter under a real containerd, CRASHES=320 times (root; 15 minutes)
	@$(TOOLCHAIN) get $(PEERS) >/dev/null
	@echo "torture-snapshotter: $(CRASHES) crashes, at every fault point and at any moment, on ext4 and xfs"
	@mkdir -p $(RESULTS)
	@CLEAVE_TORTURE=$(CRASHES) $(call gotestsum,torture,standard-verbose) -timeout 90m -count=1 -run '^TestCrashesUnderContainerd$$' ./integration

# How many random images on each filesystem with each snapshotter, and how many runs are killed.
IMAGES ?= 200
KILLS ?= 100

.PHONY: torture-reclaim
torture-reclaim: deps ## Delete IMAGES=200 random images on ext4 and xfs, both snapshotters; kill KILLS=100 runs twice (root; 35 minutes)
	@$(TOOLCHAIN) get $(PEERS) kubelet >/dev/null
	@echo "torture-reclaim: $(IMAGES) images four times: what comes free is what was promised; $(KILLS) runs killed at any moment, and as many of cleave serve"
	@mkdir -p $(RESULTS)
	@rc=0; \
	CLEAVE_RECLAIM_IMAGES=$(IMAGES) CLEAVE_RECLAIM_KILLS=$(KILLS) $(call gotestsum,reclaim,standard-verbose) -timeout 90m -count=1 -run '^(TestRandomImages|TestKilledMidPlan)$$' ./integration/reclaim || rc=1; \
	CLEAVE_RECLAIM_SERVES=$(KILLS) $(call gotestsum,reclaim-serve,standard-verbose) -timeout 130m -count=1 -run '^TestServeIsKilledMidReclaim$$' ./integration/crio || rc=1; \
	exit $$rc

# The kubelet's code is compiled for it: about 7 minutes the first time on two cores, seconds after that.
# -mod=mod: its requirements follow those of our own go.mod. Without cgo it shares compiled packages with the kubelet that the
# toolchain builds.
ORACLE := -mod=mod -count=1 -timeout
# Where the scenarios begin; each has the next number.
ORACLESEED ?= 1

.PHONY: test-oracle
test-oracle: ## Our decisions against the kubelet's own code: 10 000 passes (7 minutes the first time, then seconds)
	@echo "test-oracle: the kubelet's eviction manager, image collector, threshold parser and settings, and ours, in the same random scenarios, and with pods of a real API server"
	@mkdir -p $(RESULTS)
	@$(TOOLCHAIN) get kube-apiserver etcd >/dev/null
	@gotestsum="$$($(TOOLCHAIN) get gotestsum)"; cd integration/kubeletoracle; export CGO_ENABLED=0; \
	nice "$$gotestsum" --format pkgname --jsonfile "$(CURDIR)/$(RESULTS)/oracle.json" -- $(ORACLE) 20m . -steps 10000 -seed $(ORACLESEED); \
	echo "test-oracle: the kubelet's cAdvisor: its client and handlers for CRI-O, and the names and answers of mode crio"; \
	nice "$$gotestsum" --format pkgname --jsonfile "$(CURDIR)/$(RESULTS)/cadvisor.json" -- $(ORACLE) 20m ./cadvisor

# -mod=mod: as above, its requirements follow those of our own go.mod.
.PHONY: test-alerts
test-alerts: ## Each alert rule and the dashboard, with Prometheus's own code (2 minutes the first time, then a second)
	@echo "test-alerts: alert rules and dashboard against Prometheus's rules and the metrics that there are"
	@mkdir -p $(RESULTS)
	@gotestsum="$$($(TOOLCHAIN) get gotestsum)"; cd integration/alerts; CGO_ENABLED=0 \
	nice "$$gotestsum" --format pkgname --jsonfile "$(CURDIR)/$(RESULTS)/alerts.json" -- -mod=mod -count=1 -timeout 10m .

.PHONY: docs
docs: ## Write what is generated: the pages of commands and of metrics, and what is new into the lists in released/
	@CLEAVE_WRITE_DOCS=1 go test -count=1 -run '^Test(Documentation|Released)' ./web ./released ./agent ./agent/snapshotter ./cmd/cleave

.PHONY: oracle
oracle: ## The same for 200 000 passes; ORACLESEED=N begins elsewhere
	@echo "oracle: the kubelet's eviction manager, image collector, threshold parser and settings, and ours, in the same random scenarios"
	@cd integration/kubeletoracle; CGO_ENABLED=0 nice go test -v $(ORACLE) 60m . -steps 200000 -seed $(ORACLESEED)

.PHONY: test-snapshotter
test-snapshotter: deps ## containerd's own tests of a snapshotter with every set of options on ext4, xfs and btrfs (root; 6 minutes)
	@echo "test-snapshotter: the suite with each set of options, one after the other"
	@mkdir -p $(RESULTS)
	@CLEAVE_SUITE=all $(call gotestsum,suite,pkgname) -timeout 60m -count=1 -run '^TestSuite$$' ./snapshot/split

# Booting a guest needs packages of its own (qemu and mmdebstrap, 400 MB installed), so only these targets ask for them.
.PHONY: test-guest
test-guest: deps ## Nodes in a Linux of their own: systemd, cgroup v2, cleave and the kubelet as units (root; qemu; 6 minutes)
	@$(TOOLCHAIN) deps guest
	@echo "test-guest: real peers, the kubelet and the API server too; some 12 minutes the first time"
	@$(TOOLCHAIN) get $(PEERS) etcd kube-apiserver kubelet >/dev/null
	@echo "test-guest: boots guests in qemu, each some 15 seconds; their root is made and cached the first time, half a minute"
	@mkdir -p $(RESULTS)
	@CLEAVE_GUEST=1 $(call gotestsum,guest,standard-verbose) -timeout 150m -count=1 -skip '^Test(Quota|QuotaNode|CRIO|Systemd|Install|ThinPool)$$' ./integration/guest

.PHONY: test-guest-crio
test-guest-crio: deps ## Mode crio there: what the kubelet sees, limits, eviction by the real kubelet (root; qemu; 8 minutes)
	@$(TOOLCHAIN) deps guest
	@echo "test-guest-crio: real peers, the kubelet and the API server too; some 12 minutes the first time"
	@$(TOOLCHAIN) get $(PEERS) etcd kube-apiserver kubelet >/dev/null
	@echo "test-guest-crio: boots one guest in qemu; the kubelet in it measures containers once a minute, and programs are some nine times slower"
	@mkdir -p $(RESULTS)
	@CLEAVE_GUEST=1 $(call gotestsum,guest-crio,standard-verbose) -timeout 75m -count=1 -run '^TestCRIO$$' ./integration/guest

# Which courses: Systemd is about units and package, Install about a kubelet and containerd that had no cleave, Child about a
# containerd that is another program's child, as in k3s. Reboot installs, reboots, installs again, upgrades and uninstalls
# on nodes laid out as by EKS, kubeadm and k3s; LAYOUTS=k3s chooses one.
# PARTS chooses parts of them, as go test's -run does, such as PARTS=as_a_package or PARTS='(by_hand|as_a_package)'.
COURSES ?= Systemd|Install|Reboot|Child
LAYOUTS ?=
PARTS ?=

.PHONY: test-systemd-vm
test-systemd-vm: deps ## cleave under a real systemd: install with a real kubelet, reboot, upgrade, watchdog, crash loop, no memory, uninstall (root; qemu; 40 minutes)
	@$(TOOLCHAIN) deps guest
	@$(TOOLCHAIN) get $(PEERS) kubelet >/dev/null
	@rm -rf dist/guest dist/released; mkdir -p dist/guest dist/released
	@release="$$($(TOOLCHAIN) releases | tail -n 1)"; from=dist/released; \
	echo "test-systemd-vm: one package of release $$release, two of this checkout"; \
	git archive "$$release" | tar -x -C "$$from" || { echo "test-systemd-vm: without history all are of this checkout"; from=.; }; \
	for n in 1 2 3; do \
	  $(MAKE) -C "$$from" packages ARCHITECTURES="$$(go env GOARCH)" KINDS=deb VERSION="guest-$$n" PACKAGE_VERSION="0.0.$$n" >/dev/null; \
	  mv "$$from"/dist/packages/*.deb "dist/guest/$$n.deb"; \
	  from=.; \
	done
	@echo "test-systemd-vm: boots a guest for each course in qemu, one after the other; their root is made and cached the first time, half a minute"
	@mkdir -p $(RESULTS)
	@CLEAVE_GUEST=1 CLEAVE_GUEST_PARTS='$(PARTS)' CLEAVE_GUEST_PACKAGES="$(CURDIR)/dist/guest" $(call gotestsum,systemd-vm,standard-verbose) -timeout 120m -count=1 -run '^Test($(COURSES))$$/$(LAYOUTS)' ./integration/guest

# Helm from PATH, or else from conda-forge.
with-helm = command -v helm >/dev/null || { dir="$${CLEAVE_CACHE:-$$HOME/.cache/cleave}/helm"; export PATH="$$dir/bin:$$PATH"; \
  command -v helm >/dev/null || micromamba create -q -y -p "$$dir" -c conda-forge kubernetes-helm || { echo "this needs helm or micromamba in PATH" >&2; exit 1; }; }
# Which tests: Values needs no guest, Rollout boots two, Offline two one after the other, ARM64 one.
FLEET ?= Values|Rollout|Offline|ARM64

.PHONY: test-fleet
test-fleet: deps ## The Helm chart and kubectl cleave on a cluster of guests, an offline install's first boot, the program for arm64 (root; qemu; 25 minutes)
	@$(TOOLCHAIN) deps guest
	@$(TOOLCHAIN) get $(PEERS) $(KUBERNETES) kube-controller-manager kube-scheduler >/dev/null
	@$(with-helm); CLEAVE_FLEET=1 go test -v -timeout 90m -count=1 -run '^Test($(FLEET))$$' ./integration/fleet

.PHONY: test-release
test-release: ## make release twice, in two clones of the last commit: the same bytes, and a valid signature (10 minutes the first time)
	@CLEAVE_RELEASE=1 go test -v -timeout 60m -count=1 -run '^TestSameBytesTwice$$' ./packaging/release

.PHONY: test-quota-vm
test-quota-vm: deps ## Project quota and hard limits on ext4 and xfs, in guests whose kernel has them, with containerd too (root; qemu; 8 minutes)
	@$(TOOLCHAIN) deps guest
	@$(TOOLCHAIN) get $(PEERS) >/dev/null
	@echo "test-quota-vm: boots guests in qemu; their root is made and cached the first time, half a minute"
	@mkdir -p $(RESULTS)
	@CLEAVE_GUEST=1 $(call gotestsum,quota-vm,standard-verbose) -timeout 60m -count=1 -run '^TestQuota(Node)?$$' ./integration/guest

# How often the power is cut.
CUTS ?= 30

.PHONY: test-power-cuts
test-power-cuts: deps ## Power cuts during and after pulls: broken files and pods that start, with the split snapshotter and overlayfs (root; qemu; 2 minutes a cut)
	@$(TOOLCHAIN) deps guest
	@$(TOOLCHAIN) get $(PEERS) >/dev/null
	@echo "test-power-cuts: boots a guest $(CUTS) times and cuts its power; its root is made and cached the first time, half a minute"
	@mkdir -p $(RESULTS)
	@CLEAVE_GUEST=1 CLEAVE_GUEST_CUTS=$(CUTS) $(call gotestsum,power-cuts,standard-verbose) -timeout 120m -count=1 -run '^TestPowerCuts$$' ./integration/guest

.PHONY: test-each-snapshotter
test-each-snapshotter: deps ## cleave's figures on each of containerd's snapshotters, btrfs and devmapper too (root; qemu; 5 minutes)
	@$(TOOLCHAIN) deps guest
	@$(TOOLCHAIN) get $(PEERS) containerd-btrfs >/dev/null
	@mkdir -p $(RESULTS)
	@CLEAVE_GUEST=1 CLEAVE_SNAPSHOTTERS=all $(call gotestsum,each-snapshotter,standard-verbose) -timeout 60m -count=1 -run '^Test(EachSnapshotter|ForeignSnapshotter|ThinPool)$$' ./integration ./integration/guest

# Which cells to run: KUBELET/CONTAINERD/CONFIG/MODE, patterns of go test's -run.
CELLS ?= .*

.PHONY: matrix
matrix: deps ## Five kubelets, four containerds, two versions of its configuration, two modes, by pairs; writes docs/compatibility.md (root; 20 minutes, 45 the first time)
	@echo "matrix: 1. other kubelets and containerds, about 25 minutes the first time on two cores, 2. a node for each cell, 3. the page"
	@$(TOOLCHAIN) get $(PEERS) $(KUBERNETES) $(OTHER) >/dev/null
	@mkdir -p $(RESULTS)
	@rm -f $(RESULTS)/cells.jsonl
	@rc=0; \
	CLEAVE_MATRIX="$(CURDIR)/$(RESULTS)/cells.jsonl" $(call gotestsum,matrix,standard-verbose) -timeout 90m -count=1 -run '^TestMatrix$$/$(CELLS)' ./integration/crio || rc=1; \
	go run ./integration/matrix $(RESULTS)/cells.jsonl || rc=1; \
	exit $$rc

.PHONY: summary
summary:
	@"$$($(TOOLCHAIN) get gotestsum)" --format none --raw-command \
	  --post-run-command 'bash -c "echo $$((TESTS_TOTAL - TESTS_FAILED - TESTS_SKIPPED)) passed, $$((TESTS_FAILED + TESTS_ERRORS)) failed, $$TESTS_SKIPPED skipped"' \
	  -- cat $(wildcard $(RESULTS)/unit.json $(RESULTS)/integration.json $(RESULTS)/crio-1.json $(RESULTS)/crio-2.json $(RESULTS)/oracle.json $(RESULTS)/cadvisor.json $(RESULTS)/alerts.json)
	@if cat $(RESULTS)/*.again 2>/dev/null | grep -q .; then echo "summary: failed at first, then run again:"; cat $(RESULTS)/*.again; fi

.PHONY: bench
bench: ## All Go benchmarks, with allocations
	go test -run '^$$' -bench . -benchmem ./...

# The program that benchmarks measure.
CLEAVE ?= bin/cleave
# Prints the figures of a benchmark that is a test, and all its output if it fails.
bench-lines = awk '/^(BENCH |largest: )/ { print; lines++ } /worse: / { sub(/^.*worse: /, "worse: "); print } /^(--- FAIL|FAIL|panic)/ { failed = 1 } \
  { all = all $$0 "\n" } END { if (failed || !lines) { printf "%s", all > "/dev/stderr"; exit 1 } }'

# The sections of docs/performance.md, and a commit to compare with.
BENCHES ?= proxy redirect crio store idle walk snapshotter engine inventory kube records view
BEFORE ?=
# Those that measure a program. The others measure the code of their own checkout.
OF-A-PROGRAM := proxy redirect crio store snapshotter records

.PHONY: bench-report
bench-report: BENCHTIME = 1m
bench-report: ## Measure what cleave costs and write docs/performance.md; BEFORE=COMMIT compares (root; a quiet machine; 35 minutes, twice that with BEFORE)
	@rm -rf dist/bench; mkdir -p dist/bench/before
	@$(if $(BEFORE),git archive "$(BEFORE)" | tar -x -C dist/bench/before; $(MAKE) -s -C dist/bench/before build)
	@for bench in $(BENCHES); do \
	  $(MAKE) -s bench-$$bench BENCHTIME=$(BENCHTIME) | tee -a dist/bench/now.txt; \
	  [ -n "$(BEFORE)" ] || continue; \
	  case " $(OF-A-PROGRAM) " in *" $$bench "*) before=CLEAVE=dist/bench/before/bin/cleave ;; *) before=-Cdist/bench/before ;; esac; \
	  $(MAKE) -s $$before bench-$$bench BENCHTIME=$(BENCHTIME) >> dist/bench/before.txt || echo "bench-report: $(BEFORE) has no figures of bench-$$bench"; \
	done
	@rm -rf dist/bench/before
	@go run ./integration/bench page dist/bench/now.txt $(if $(BEFORE),dist/bench/before.txt)

.PHONY: bench-store
bench-store: deps build ## What images, orphans and plan take with 300 images and 1 500 layers, and cleave's memory (root; 3 minutes)
	@go run ./integration/bench -cleave $(CLEAVE) store

.PHONY: bench-records
bench-records: build ## What explain and replay take for 50 MB of records
	@go run ./integration/bench -cleave $(CLEAVE) records

.PHONY: bench-proxy
bench-proxy: deps build ## What the proxy costs: direct and through cleave, interleaved (root)
	@$(TOOLCHAIN) get $(PEERS) >/dev/null
	@go run ./integration/bench -cleave $(CLEAVE) proxy

.PHONY: bench-redirect
bench-redirect: deps build ## How fast 500 MiB of content are written and read through cleave in containerd's place, relative to direct (root)
	@$(TOOLCHAIN) get $(PEERS) >/dev/null
	@go run ./integration/bench -cleave $(CLEAVE) redirect

# How long one measurement of a node at rest takes.
BENCHTIME ?= 3m

.PHONY: bench-crio
bench-crio: deps build ## What the kubelet and cleave take of a core with 30 idle pods: on containerd, in modes cri and crio (root; 22 minutes)
	@$(TOOLCHAIN) get $(PEERS) $(KUBERNETES) >/dev/null
	@echo "bench-crio: three nodes with 30 idle pods, each measured twice for $(BENCHTIME)"
	@CLEAVE_BENCH_CRIO=$(BENCHTIME) CLEAVE_TEST_BINARY=$(abspath $(CLEAVE)) go test -count=1 -timeout 90m -v -run '^TestBenchCRIO$$' ./integration/crio | $(bench-lines)

# How many of the 500 pods have a running sandbox: by default as many as a kubelet admits.
RUNNING ?= 110

.PHONY: bench-view
bench-view: deps ## What the page costs with 500 pods: size, first paint, share of a core (root; 10 minutes)
	@$(TOOLCHAIN) deps browser
	@echo "bench-view: a node with 500 pods, $(RUNNING) of them running; the page is closed for $(BENCHTIME) and open for as long"
	@CLEAVE_BENCH_VIEW=$(BENCHTIME) CLEAVE_BENCH_RUNNING=$(RUNNING) go test -count=1 -timeout 60m -v -run '^TestBenchView$$' ./integration/status | $(bench-lines)

# How many evictions are measured; cleave evicts at most 30 in an hour.
EVICTIONS ?= 10

.PHONY: bench-evict
bench-evict: deps ## How long it takes from crossing a threshold to the eviction call, of EVICTIONS=10 (root; 3 minutes)
	@$(TOOLCHAIN) get $(PEERS) $(KUBERNETES) >/dev/null
	@echo "bench-evict: a node in mode cri on which a pod fills the disk, $(EVICTIONS) times"
	@CLEAVE_BENCH_EVICT=$(EVICTIONS) go test -count=1 -timeout 60m -v -run '^TestBenchEvict$$' ./integration/crio | $(bench-lines)

.PHONY: bench-engine
bench-engine: ## What one decision costs (500 pods, 1 000 images), and how fast the simulator is
	@go test -run '^$$' -bench . -benchmem ./engine ./engine/sim | awk ' \
	  /^BenchmarkDecision/ { printf "BENCH engine.decision.ms %.3f ms\nBENCH engine.decision.pods_ms %.3f ms\nBENCH engine.decision.bytes %d bytes\n", $$3 / 1e6, $$5 / 1e6, $$7 } \
	  /^BenchmarkSteps/ { split($$1, name, /[\/-]/); printf "BENCH engine.sim.steps_per_minute.%s %d steps\n", name[2], $$5; if (!least || $$5 < least) least = $$5 } \
	  /^FAIL/ { failed = 1 } \
	  END { if (failed || !least) { print "bench-engine: a benchmark failed" > "/dev/stderr"; exit 1 }; printf "BENCH engine.sim.steps_per_minute %d steps\n", least }'

INCIDENTS ?= 5000
SEED ?= 1
# Options of docs/options.md, such as OPTIONS=keep: each is compared with cleave without it.
OPTIONS ?=

.PHONY: bench-incidents
bench-incidents: ## What INCIDENTS=5000 random nodes with disks that run short come to, with the kubelet alone and with cleave (SEED=1; 20 minutes)
	@CLEAVE_BENCH_INCIDENTS=$(INCIDENTS) CLEAVE_BENCH_SEED=$(SEED) CLEAVE_BENCH_OPTIONS='$(OPTIONS)' go test -count=1 -timeout 5h -v -run '^TestBenchIncidents$$' ./simulate/incidents | $(bench-lines)

.PHONY: bench-inventory
bench-inventory: ## What the picture of 1 000 images with 5 000 layers costs: time, and memory with all that it is made from
	@go test -run '^$$' -bench '^BenchmarkBuild$$' ./snapshot/inventory | awk ' \
	  /^BenchmarkBuild/ { printf "BENCH inventory.build_ms %.1f ms\nBENCH inventory.heap_mib %.1f MiB\n", $$3 / 1e6, $$5; done = 1 } \
	  /^FAIL/ { failed = 1 } \
	  END { if (failed || !done) { print "bench-inventory: the benchmark failed" > "/dev/stderr"; exit 1 } }'

.PHONY: bench-metrics
bench-metrics: ## What one answer with the metrics of 500 containers costs
	@go test -run '^$$' -bench '^BenchmarkMetrics$$' ./agent | awk ' \
	  /^BenchmarkMetrics/ { printf "BENCH metrics.scrape_ms %.1f ms\n", $$3 / 1e6; for (i = 3; i < NF; i += 2) if ($$(i + 1) == "page-bytes") { printf "BENCH metrics.bytes %d bytes\n", $$i; lines++ } } \
	  /^(FAIL|---)/ { failed = 1 } \
	  END { if (failed || !lines) { print "bench-metrics: the benchmark failed" > "/dev/stderr"; exit 1 } }'

.PHONY: bench-kube
bench-kube: ## What 1 000 pods of 50 KB take of the heap
	@go test -run '^$$' -bench '^BenchmarkThousandPods$$' -benchtime 3x ./kube | awk ' \
	  /^BenchmarkThousandPods/ { for (i = 3; i < NF; i += 2) if ($$(i + 1) == "heap-bytes") { printf "BENCH kube.pods_1000.heap_bytes %d bytes\n", $$i; lines++ } } \
	  /^(FAIL|---)/ { failed = 1 } \
	  END { if (failed || !lines) { print "bench-kube: the benchmark failed" > "/dev/stderr"; exit 1 } }'

# How many nodes are simulated, and for how long they rest.
NODES ?= 5000
REST ?= 20m

.PHONY: bench-cluster
bench-cluster: ## What NODES=5000 nodes ask of a real API server: at a restart, at rest, while it is away, in a roll-out (root; 30 minutes)
	@CLEAVE_BENCH_NODES=$(NODES) CLEAVE_BENCH_REST=$(REST) go test -count=1 -timeout 90m -v -run '^TestBenchCluster$$' ./integration/kube | $(bench-lines)

.PHONY: bench-snapshotter
bench-snapshotter: deps build ## What the split snapshotter costs and gains beside overlayfs (root)
	@$(TOOLCHAIN) get $(PEERS) >/dev/null
	@go run ./integration/bench -cleave $(CLEAVE) snapshotter

.PHONY: bench-walk
bench-walk: deps ## What measuring 200 000 files costs, beside containerd's walk, the standard library's and du (root)
	@go run ./integration/bench walk

.PHONY: bench-idle
bench-idle: deps ## What the history and the usage index take of a core: a million inodes at rest, and one of 40 trees written to (root; 5 minutes)
	@go run ./integration/bench idle

# How often each is attacked, relative to three times.
REACTSCALE ?= 1

.PHONY: bench-react
bench-react: deps build ## How fast the kubelet and cleave react to a disk that fills up, and what it costs others (root; 10 minutes)
	@$(TOOLCHAIN) get $(PEERS) kubelet >/dev/null
	@go run ./integration/bench -cleave $(CLEAVE) -scale $(REACTSCALE) react

.PHONY: fuzz
fuzz: ## Run each fuzz target for FUZZTIME (20s)
	@for pkg in $$(go list ./...); do \
	  for target in $$(go test -list '^Fuzz' "$$pkg" | grep '^Fuzz' || true); do \
	    echo "fuzz: $$pkg $$target for $(FUZZTIME)"; \
	    go test -run '^$$' -fuzz "^$$target\$$" -fuzztime $(FUZZTIME) "$$pkg"; \
	  done; \
	done

.PHONY: lint
lint: ## golangci-lint with the house rules; zero findings
	@linter="$$($(TOOLCHAIN) get golangci-lint)"; \
	echo "lint: golangci-lint on all packages; a minute the first time"; \
	"$$linter" config verify; \
	"$$linter" run --allow-parallel-runners ./...

.PHONY: toolchain
toolchain: ## Build all real peers, the kubelet and the API server too (about 12 minutes the first time)
	@$(TOOLCHAIN) get all

.PHONY: deps
deps: ## Install missing distribution packages (root), or say which
	@$(TOOLCHAIN) deps

.PHONY: clean
clean: ## Remove what was built in this checkout; the toolchain's cache stays
	rm -rf bin dist
