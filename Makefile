# What a person or CI does with this repository. `make` alone lists it.
# Suites and benchmarks are rows in integration/suites; `make suites` lists those.
SHELL := /bin/bash
.SHELLFLAGS := -eu -o pipefail -c
.DEFAULT_GOAL := help
MAKEFLAGS += --no-print-directory
.PHONY: help build demo test lint suites test-all release-check docs packages release toolchain deps clean

RELEASE := $(shell sed -n 's/^const Release = "\(.*\)"/\1/p' internal/lib/version/version.go)
TAGS = $(shell git tag --points-at HEAD --list 'v[0-9]*' 2>/dev/null)
# A build without the release's tag has its commit too.
VERSION ?= $(RELEASE)$(if $(filter v$(RELEASE),$(TAGS)),,$(addprefix +,$(shell git describe --always --dirty --abbrev=12 --exclude '*' 2>/dev/null)))
TOOLCHAIN := go run ./integration/toolchain
# With `make -n` it prints the commands of a row; the + before it lets it run then.
SUITES = go run ./integration/suites $(if $(findstring n,$(firstword -$(MAKEFLAGS))),-n)

# The first line of each target that works only on Linux.
LINUX_ONLY = @[ "$$(uname -s)" = Linux ] || { \
  echo "make $@ needs a Linux machine or virtual machine, with root; this is $$(uname -s)."; \
  echo "These work here: go install ./cmd/kubectl-cleave, GOOS=linux GOARCH=amd64 make build (for a node), go test ./engine/..."; exit 1; } >&2

# As root a test that can't run fails instead of being skipped.
ifeq ($(shell id -u),0)
export CLEAVE_REQUIRE_ROOT_TESTS ?= 1
endif

help: ## List these targets
	@echo "Root on Debian or Ubuntu with Go, make and ca-certificates is enough; the rest is fetched or built."
	@sed -n 's/^\([a-zA-Z%-]*\):.*## \(.*\)/\1\t\2/p' $(firstword $(MAKEFILE_LIST)) | while IFS=$$'\t' read -r name what; do printf '  %-13s %s\n' "$${name/\%/NAME}" "$$what"; done

build: ## Build bin/cleave
	CGO_ENABLED=0 go build -trimpath -ldflags "-s -w -X main.version=$(VERSION)" -o bin/cleave ./cmd/cleave
	@echo "built bin/cleave $(VERSION)"

demo: ## A node with two disks, in one command; KEEP=1 leaves it running, DOWN=1 takes that down
	$(LINUX_ONLY)
ifneq ($(filter-out 0 no false,$(DOWN)),)
	@go run ./integration/demo -down
else
	@echo "demo: 1. distribution packages, 2. cleave, 3. containerd, unless this machine has one that serves, 4. the demo itself, some 15 seconds"
	@$(MAKE) deps
	@$(MAKE) -s build
	@go run ./integration/demo -cleave bin/cleave $(if $(filter-out 0 no false,$(KEEP)),-keep)
endif

test: ## Lint and all quick tests, against real programs; CI runs this
	$(LINUX_ONLY)
	+@$(SUITES) $@

lint: ## golangci-lint with the house rules; zero findings
	+@$(SUITES) $@

suites: ## List the suites and benchmarks, with what they need and how long they take
	+@$(SUITES)

test-%: ## Run one suite, or one part of `make test`
	$(LINUX_ONLY)
	+@$(SUITES) $@

test-all: ## Run `make test` and all suites in turn, for hours; ONLY=PATTERN and SKIP=PATTERN choose
	+@$(SUITES) $@

release-check: ## All that has to pass before a release, for hours; it goes on where it was stopped, and PART=NAME runs one part
	+@$(SUITES) $@

bench-%: ## Run one benchmark; bench-report writes docs/performance.md
	+@$(SUITES) $@

# Rows have other names too, such as matrix and fuzz. An unknown name gets the closest ones.
.DEFAULT:
	+@$(SUITES) $@

docs: ## Write what is generated: the pages of commands and of metrics, the examples' tables, the chart's schema, and what is new into the lists in released/
	@CLEAVE_WRITE_DOCS=1 go test -trimpath=false -count=1 -run '^Test(Documentation|Released)' ./web ./config ./released ./internal/daemon ./internal/snapshotter ./cmd/cleave
	@go test -count=1 ./simulate -run '^TestExamplesReadme$$' -update

# The version as deb and rpm can order it: without the commit, and with ~ a release candidate sorts below its release.
PACKAGE_VERSION ?= $(subst -,~,$(firstword $(subst +, ,$(VERSION))))

# For what machines, and of which kinds.
ARCHITECTURES ?= amd64 arm64
KINDS ?= deb rpm
# The time of all files in them, so that one commit gives the same bytes twice. It is also their revision, which orders builds of one version.
SOURCE_DATE_EPOCH ?= $(shell git log -1 --format=%ct 2>/dev/null || echo 0)

packages: ## deb and rpm for linux/amd64 and arm64, in dist/packages
	@nfpm="$$($(TOOLCHAIN) get nfpm)"; export SOURCE_DATE_EPOCH=$(SOURCE_DATE_EPOCH); \
	rm -rf dist/packages; mkdir -p dist/packages/pages; \
	go run -tags pages ./cmd/cleave pages dist/packages/pages; \
	gzip -9n dist/packages/pages/man/*.8; \
	sed -E -f packaging/links.sed docs/install.md >dist/packages/pages/install.md; \
	for arch in $(ARCHITECTURES); do \
	  CGO_ENABLED=0 GOOS=linux GOARCH=$$arch go build -trimpath -ldflags "-s -w -X main.version=$(VERSION)" -o dist/packages/$$arch/cleave ./cmd/cleave; \
	  for kind in $(KINDS); do \
	    ARCH=$$arch VERSION="$(PACKAGE_VERSION)" REVISION=$$(date -u -d @$$SOURCE_DATE_EPOCH +%Y%m%d%H%M%S) "$$nfpm" package --config packaging/nfpm.yaml --packager $$kind --target dist/packages/ >/dev/null; \
	  done; \
	done
	@ls -l $(addprefix dist/packages/*.,$(KINDS))

# The systems of `kubectl cleave`, each for all ARCHITECTURES.
SYSTEMS ?= linux darwin windows
# A private key in PEM, by which SHA256SUMS is signed.
KEY ?=

release: packages ## Archives, packages, image, chart, SBOMs and checksums in dist/release; KEY=FILE signs them
	$(if $(TAGS),$(if $(filter v$(RELEASE),$(TAGS)),,$(error the tag is $(TAGS), but the version in internal/lib/version is $(RELEASE): change one of them)))
	@rm -rf dist/release dist/programs; mkdir -p dist/release; cp $(addprefix dist/packages/*.,$(KINDS)) dist/release/
	@for arch in $(ARCHITECTURES); do \
	  install -D dist/packages/$$arch/cleave dist/programs/linux_$$arch/cleave; \
	  for system in $(SYSTEMS); do \
	    CGO_ENABLED=0 GOOS=$$system GOARCH=$$arch go build -trimpath -ldflags "-s -w -X main.version=$(VERSION)" -o dist/programs/$${system}_$$arch/ ./cmd/kubectl-cleave; \
	  done; \
	done
	@go run ./packaging/release -version "$(VERSION)" -time $(SOURCE_DATE_EPOCH) -programs dist/programs -out dist/release
	@$(if $(KEY),openssl pkeyutl -sign -rawin -inkey "$(KEY)" -in dist/release/SHA256SUMS -out dist/release/SHA256SUMS.sig,echo "release: not signed; KEY=FILE signs it")
	@ls -l dist/release

toolchain: ## Build all real peers, the kubelet and the API server too (about 12 minutes the first time)
	@$(TOOLCHAIN) get all

deps: ## Install missing distribution packages (root), or say which
	$(LINUX_ONLY)
	@$(TOOLCHAIN) deps

clean: ## Remove what was built in this checkout; the toolchain's cache stays
	rm -rf bin dist
