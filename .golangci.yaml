# House rules as far as a linter can see them. Zero findings, no baseline: an exception is a nolint with its reason.
version: "2"

run:
  timeout: 30m # with empty caches, two slow cores need over 10 min
  modules-download-mode: readonly

linters:
  default: none
  enable:
    - containedctx
    - copyloopvar
    - depguard
    - errcheck
    - errorlint
    - forbidigo
    - govet
    - importas
    - ineffassign
    - misspell
    - nolintlint
    - staticcheck
    - unused
    - usestdlibvars
    - usetesting
    - wastedassign
  settings:
    errcheck:
      check-type-assertions: true
      check-blank: true
      exclude-functions:
        # Lines for people on a terminal or in a report: an error of writing them can't be reported anywhere.
        - fmt.Fprint
        - fmt.Fprintf
        - fmt.Fprintln
        - (hash.Hash).Write # never returns an error, says its documentation
    govet:
      enable-all: true
      disable:
        - shadow
        - fieldalignment # fields stand in the order in which a reader needs them, and a mutex above what it guards
    nolintlint:
      require-explanation: true
      require-specific: true
    staticcheck:
      checks:
        - all
        - -QF* # suggestions of taste
        - -ST1003 # names: initialisms of protocols keep the spelling of the protocol's generated code
    importas:
      no-unaliased: true
      alias:
        - pkg: k8s.io/cri-api/pkg/apis/runtime/v1
          alias: runtimeapi
        - pkg: github.com/containerd/containerd/api/services/([a-z]+)/v1
          alias: ${1}api
        - pkg: github.com/google/go-containerregistry/pkg/v1
          alias: v1
    usetesting:
      context-background: false # forbidigo has it, with the reason
      os-setenv: true
      os-temp-dir: false
      os-mkdir-temp: false # for trees that t.TempDir can't remove, or whose path must be short
    forbidigo:
      analyze-types: true
      forbid:
        - pattern: ^os\.RemoveAll$
          msg: it follows no mount check; use lab/sweep in the lab, a confined removal elsewhere, t.TempDir in tests
        - pattern: ^time\.Sleep$
          msg: use testing/synctest, a condition or a timer with a context
        - pattern: ^context\.(Background|TODO)$
          msg: contexts come from main; a goroutine that outlives its caller uses context.WithoutCancel
        - pattern: ^(log\.(Fatal|Panic).*|os\.Exit)$
          msg: only main ends the process
        - pattern: ^prometheus\.(MustRegister|Register|DefaultRegisterer|DefaultGatherer)$
          pkg: ^github\.com/prometheus/client_golang/prometheus$
          msg: use an own registry, handed in
        - pattern: ^zap\.(L|S|ReplaceGlobals)$
          pkg: ^go\.uber\.org/zap$
          msg: the logger is handed in
        - pattern: ^(engine\.Config\.(Sync|Resolved|Elsewhere|Rest)|engine\.State\.(Evicted|Freeing|FreeingOf|Arrived)|record\.Record\.Postponed)$
          msg: decisions are made in engine/control, which the daemon and the simulator share
        - pattern: ^(engine\.(Threshold\.(Met|StaysMet|Value)|Value\.Of|Line|PullLine|DisksShort|DisksClear)|assessment\.Lines\.Of)$
          msg: what prints compares no thresholds; ask internal/assessment
    depguard:
      rules:
        system-calls:
          # Kernel code sits in few packages behind small functions.
          list-mode: lax
          files:
            - "!$test"
            - "!**/config/kubelet/kernel_linux.go"
            - "!**/fsstats/**"
            - "!**/internal/lib/inodetable/**"
            - "!**/internal/daemon/handover/**"
            - "!**/internal/install/disks/kernel_linux.go"
            - "!**/internal/lib/inpod/**"
            - "!**/internal/node/kernellimits/inotify.go"
            - "!**/internal/lib/statefile/**"
            - "!**/internal/crio/rootbind/**"
            - "!**/proxy/unixsock/**"
            - "!**/snapshot/split/boltfile/**"
            - "!**/systemd/install/transaction/**"
            - "!**/snapshot/split/fence/**"
            - "!**/snapshot/ondisk/*_linux.go"
            - "!**/snapshot/split/rootdir/**"
            - "!**/lab/namespaces/**"
            - "!**/lab/sweep/**"
            - "!**/lab/fuse/**"
            - "!**/lab/runtime/processor.go"
          deny:
            - pkg: golang.org/x/sys/unix
              desc: kernel calls belong in the packages that .golangci.yaml names
        everywhere:
          list-mode: lax
          deny:
            - pkg: io/ioutil
              desc: it is in os and io
            - pkg: github.com/pkg/errors
              desc: use fmt.Errorf with %w
            - pkg: github.com/prometheus/client_golang/prometheus/promauto
              desc: it registers globally
            - pkg: github.com/cleave-cri/cleave/agent
              desc: it only forwards for other programs; import the package below internal
        containerd:
          # Its snapshotter's interface and database, and nothing of its client.
          list-mode: lax
          files: ["!$test", "!**/snapshot/split/**", "!**/snapshot/registry/**", "!**/integration/bench/least.go"]
          deny:
            - pkg: github.com/containerd/containerd/v2
              desc: use github.com/containerd/containerd/api; the whole client costs memory (docs/dependencies.md)
        containerd-snapshotter:
          list-mode: lax
          files: ["**/snapshot/split/**", "**/snapshot/registry/**", "!$test"]
          deny:
            - {pkg: github.com/containerd/containerd/v2/client, desc: the whole client costs memory}
            - {pkg: github.com/containerd/containerd/v2/plugins, desc: they start things when they are imported}
            - {pkg: github.com/containerd/containerd/v2/pkg, desc: "core/snapshots and core/mount are enough"}
        logging:
          list-mode: lax
          files:
            - "!**/lab/image/**" # go-containerregistry's registry wants one
          deny:
            - pkg: log$
              desc: use go.uber.org/zap, handed in
            - pkg: log/slog
              desc: use go.uber.org/zap, handed in
        shipped:
          # What runs on a node must not use the lab. Only the command that is the lab does.
          list-mode: lax
          files:
            - "!$test"
            - "!**/cmd/cleave/lab.go"
            - "!**/cmd/cleave/main.go"
            - "!**/packaging/release/**"
            - "!**/lab/**"
            - "!**/integration/**"
          allow:
            - github.com/cleave-cri/cleave/lab/scenario # a format, which pulls nothing in
          deny:
            - pkg: github.com/cleave-cri/cleave/lab
              desc: the lab is for tests, the demo and `cleave lab`
            - pkg: github.com/cleave-cri/cleave/integration
              desc: integration is for tests and the demo
            - pkg: github.com/google/go-containerregistry
              desc: for tests and the lab
        lab:
          list-mode: lax
          files:
            - "**/lab/**"
            - "!$test"
          deny:
            - pkg: github.com/cleave-cri/cleave/integration
              desc: binaries are handed to the lab by path
            - pkg: github.com/cleave-cri/cleave/simulate
              desc: the simulator is handed to the lab
        # The layers of docs/architecture.md, from the top. An import has to pass every rule that matches its file. Entries
        # match by prefix unless they end in $. No entry may be a prefix of another in its list: depguard tries only the nearest.
        daemon:
          list-mode: lax
          files: ["!**/cmd/cleave/*.go", "!**/internal/daemon/*.go", "!**/internal/daemon/{handover,supervision}/**", "!$test"]
          allow:
            - github.com/cleave-cri/cleave/internal/daemon/logger
            - github.com/cleave-cri/cleave/internal/daemon/reclaiming
          deny:
            - {pkg: github.com/cleave-cri/cleave/internal/daemon, desc: only cmd imports the wiring}
        services:
          list-mode: lax
          files: ["!**/cmd/cleave/*.go", "!**/internal/daemon/*.go", "!**/internal/checks/**", "!**/internal/api/inspect/**", "!$test"]
          deny:
            - {pkg: github.com/cleave-cri/cleave/internal/checks, desc: arrows point down}
            - {pkg: github.com/cleave-cri/cleave/internal/api/inspect, desc: arrows point down}
            - {pkg: github.com/cleave-cri/cleave/internal/daemon/reclaiming, desc: arrows point down}
        view:
          # Nothing that acts imports it: only the commands, the wiring, and what answers questions.
          list-mode: lax
          files:
            - "!**/cmd/cleave/*.go"
            - "!**/internal/daemon/*.go"
            - "!**/internal/checks/**"
            - "!**/internal/api/ask/**"
            - "!**/internal/api/inspect/**"
            - "!**/internal/view/**"
            - "!**/lab/**"
            - "!**/integration/**"
            - "!$test"
          allow: # the simulator's results, as text and as a page
            - github.com/cleave-cri/cleave/internal/view/outcome
            - github.com/cleave-cri/cleave/internal/view/webpage
          deny:
            - {pkg: github.com/cleave-cri/cleave/internal/view, desc: it only prints; ask internal/assessment}
        printing:
          list-mode: lax
          files: ["**/internal/view/*.go", "!$test"]
          deny:
            - {pkg: github.com/cleave-cri/cleave/internal/api$, desc: it asks nothing; see internal/api/ask}
            - {pkg: net/http, desc: it asks nothing; see internal/api/ask}
        assessment:
          # It is pure, and the plugin builds it for every system.
          list-mode: lax
          files: ["**/internal/assessment/*.go", "**/internal/assessment/history/*.go", "!$test"]
          allow:
            - github.com/cleave-cri/cleave/engine$
            - github.com/cleave-cri/cleave/internal/lib/clamp
            - github.com/cleave-cri/cleave/internal/assessment/history$
            - github.com/cleave-cri/cleave/internal/lib/termtext
          deny:
            - {pkg: github.com/cleave-cri/cleave, desc: it gets its facts as values}
            - {pkg: os, desc: it does no I/O}
        findings:
          # Detectors are pure, and the plugin builds them for every system.
          list-mode: lax
          files: ["**/internal/assessment/finding/**", "**/internal/assessment/podstart/**", "!$test"]
          allow:
            - github.com/cleave-cri/cleave/internal/assessment$
            - github.com/cleave-cri/cleave/internal/assessment/enospc$
            - github.com/cleave-cri/cleave/internal/assessment/episode$
            - github.com/cleave-cri/cleave/internal/assessment/finding$
            - github.com/cleave-cri/cleave/internal/assessment/history$
            - github.com/cleave-cri/cleave/internal/assessment/podstart
            - github.com/cleave-cri/cleave/internal/assessment/podusage$
            - github.com/cleave-cri/cleave/internal/lib/clamp
            - github.com/cleave-cri/cleave/internal/lib/shell
            - github.com/cleave-cri/cleave/internal/lib/termtext
          deny:
            - {pkg: github.com/cleave-cri/cleave, desc: it gets its facts as values}
            - {pkg: os, desc: it does no I/O}
        episode:
          # The plugin builds it for every system. Only its package journal runs on nodes alone.
          list-mode: lax
          files: ["**/internal/assessment/episode/**", "!**/internal/assessment/episode/journal/**", "!$test"]
          allow:
            - github.com/cleave-cri/cleave/engine$
            - github.com/cleave-cri/cleave/internal/assessment$
            - github.com/cleave-cri/cleave/internal/lib/clamp
            - github.com/cleave-cri/cleave/internal/assessment/episode$
            - github.com/cleave-cri/cleave/internal/assessment/history$
            - github.com/cleave-cri/cleave/internal/lib/termtext
            - github.com/cleave-cri/cleave/internal/lib/workload
          deny:
            - {pkg: github.com/cleave-cri/cleave, desc: it gets its facts as values}
            - {pkg: os, desc: it reads nothing on this machine}
        below-view:
          list-mode: lax
          files:
            - "**/internal/node/**"
            - "**/internal/evict/**"
            - "**/internal/crio/**"
            - "**/internal/install/**"
            - "**/internal/snapshotter/**"
            - "**/internal/api/*.go"
            - "!$test"
          deny:
            - {pkg: github.com/cleave-cri/cleave/internal/garbage, desc: arrows point down}
            - {pkg: github.com/cleave-cri/cleave/internal/rollout, desc: arrows point down}
            - {pkg: github.com/cleave-cri/cleave/internal/install$, desc: arrows point down}
        garbage:
          list-mode: lax
          files: ["**/internal/garbage/**", "!$test"]
          deny:
            - {pkg: github.com/cleave-cri/cleave/internal/view, desc: what deletes does not depend on what is printed}
            - {pkg: github.com/cleave-cri/cleave/internal/crio, desc: they meet in the daemon}
            - {pkg: github.com/cleave-cri/cleave/internal/rollout, desc: arrows point down}
            - {pkg: github.com/cleave-cri/cleave/internal/install, desc: arrows point down}
        beside-evict:
          list-mode: lax
          files:
            - "**/internal/node/**"
            - "**/internal/crio/**"
            - "**/internal/install/**"
            - "**/internal/snapshotter/**"
            - "**/internal/api/*.go"
            - "!$test"
          allow:
            - github.com/cleave-cri/cleave/internal/evict/admission
          deny:
            - {pkg: github.com/cleave-cri/cleave/internal/evict, desc: they meet in the daemon}
        beside-crio:
          list-mode: lax
          files: ["**/internal/node/**", "**/internal/evict/**", "**/internal/snapshotter/**", "**/internal/api/*.go", "!$test"]
          deny:
            - {pkg: github.com/cleave-cri/cleave/internal/crio, desc: they meet in the daemon}
        parts:
          # Of internal they get only file formats and helpers, which know no node themselves.
          list-mode: lax
          files:
            - "**/proxy/**"
            - "**/fsstats/**"
            - "**/snapshot/**"
            - "**/reclaim/**"
            - "**/kube/**"
            - "**/explain/**"
            - "**/simulate/**"
            - "**/systemd/**"
            - "**/internal/evict/flight/**"
            - "**/internal/assessment/history/**"
            - "**/internal/view/outcome/**"
            - "**/internal/view/webpage/**"
            - "!**/lab/**"
            - "!**/integration/**"
            - "!$test"
          allow:
            - github.com/cleave-cri/cleave/internal/assessment$
            - github.com/cleave-cri/cleave/internal/policy
            - github.com/cleave-cri/cleave/internal/lib/bounded
            - github.com/cleave-cri/cleave/internal/lib/clamp
            - github.com/cleave-cri/cleave/internal/assessment/enospc$
            - github.com/cleave-cri/cleave/internal/assessment/podstart
            - github.com/cleave-cri/cleave/internal/evict/flight
            - github.com/cleave-cri/cleave/internal/assessment/history
            - github.com/cleave-cri/cleave/internal/lib/inodetable
            - github.com/cleave-cri/cleave/internal/lib/kernelcache
            - github.com/cleave-cri/cleave/internal/lib/notready
            - github.com/cleave-cri/cleave/internal/lib/nri
            - github.com/cleave-cri/cleave/internal/view/outcome
            - github.com/cleave-cri/cleave/internal/lib/termtext
            - github.com/cleave-cri/cleave/internal/lib/process
            - github.com/cleave-cri/cleave/internal/view/webpage
            - github.com/cleave-cri/cleave/internal/lib/shell
            - github.com/cleave-cri/cleave/internal/lib/statefile
            - github.com/cleave-cri/cleave/internal/lib/workload
          deny:
            - {pkg: github.com/cleave-cri/cleave/internal, desc: arrows point down}
        proxy:
          list-mode: lax
          files: ["**/proxy/**", "!$test"]
          allow:
            - github.com/cleave-cri/cleave/doctor
            - github.com/cleave-cri/cleave/internal
            - github.com/cleave-cri/cleave/proxy
            - github.com/cleave-cri/cleave/usage
          deny:
            - {pkg: github.com/cleave-cri/cleave, desc: the parts meet below internal}
        fsstats:
          list-mode: lax
          files: ["**/fsstats/**", "!$test"]
          allow:
            - github.com/cleave-cri/cleave/fsstats
            - github.com/cleave-cri/cleave/internal
          deny:
            - {pkg: github.com/cleave-cri/cleave, desc: the parts meet below internal}
        snapshot:
          list-mode: lax
          files: ["**/snapshot/**", "!$test"]
          allow:
            - github.com/cleave-cri/cleave/config/strict
            - github.com/cleave-cri/cleave/doctor
            - github.com/cleave-cri/cleave/fsstats
            - github.com/cleave-cri/cleave/internal
            - github.com/cleave-cri/cleave/snapshot
          deny:
            - {pkg: github.com/cleave-cri/cleave, desc: the parts meet below internal}
        reclaim:
          list-mode: lax
          files: ["**/reclaim/**", "!$test"]
          allow:
            - github.com/cleave-cri/cleave/config/kubelet
            - github.com/cleave-cri/cleave/engine
            - github.com/cleave-cri/cleave/fsstats
            - github.com/cleave-cri/cleave/internal
            - github.com/cleave-cri/cleave/reclaim
            - github.com/cleave-cri/cleave/snapshot
          deny:
            - {pkg: github.com/cleave-cri/cleave, desc: the parts meet below internal}
        kube:
          list-mode: lax
          files: ["**/kube/**", "!**/lab/kube/**", "!**/integration/kube/**", "!$test"]
          allow:
            - github.com/cleave-cri/cleave/doctor
            - github.com/cleave-cri/cleave/engine
            - github.com/cleave-cri/cleave/internal
            - github.com/cleave-cri/cleave/kube
          deny:
            - {pkg: github.com/cleave-cri/cleave, desc: the parts meet below internal}
            - {pkg: k8s.io/client-go/kubernetes, desc: its typed clients bring all of the API along (docs/dependencies.md)}
            - {pkg: k8s.io/client-go/informers, desc: they keep whole objects}
        systemd:
          list-mode: lax
          files: ["**/systemd/**", "!$test"]
          allow:
            - github.com/cleave-cri/cleave/internal/lib/statefile
            - github.com/cleave-cri/cleave/systemd
          deny:
            - {pkg: github.com/cleave-cri/cleave, desc: the parts meet below internal}
        config-kubelet:
          list-mode: strict
          files: ["**/config/kubelet/**", "!$test"]
          allow:
            - $gostd
            - github.com/cleave-cri/cleave/doctor
            - github.com/cleave-cri/cleave/config/strict
            - github.com/cleave-cri/cleave/internal/lib/shell
            - github.com/cleave-cri/cleave/internal/lib/process
            - github.com/cleave-cri/cleave/systemd/install/endpoint
            - github.com/spf13/pflag
            - go.yaml.in/yaml/v3
            - golang.org/x/sys/unix
            - k8s.io/apimachinery/pkg/api/resource
        kubectl:
          # It runs on laptops too.
          list-mode: lax
          files: ["**/kubectl/*.go", "**/internal/api/gateway/*.go", "**/internal/assessment/sizing/*.go", "!$test"]
          allow:
            - github.com/cleave-cri/cleave/internal/lib/termtext
            - github.com/cleave-cri/cleave/internal/lib/clamp
            - github.com/cleave-cri/cleave/internal/api/gateway
            - github.com/cleave-cri/cleave/internal/assessment/enospc$
            - github.com/cleave-cri/cleave/internal/assessment/finding
            - github.com/cleave-cri/cleave/internal/assessment/podstart
            - github.com/cleave-cri/cleave/internal/assessment/episode$
            - github.com/cleave-cri/cleave/internal/assessment/episode/account
            - github.com/cleave-cri/cleave/internal/assessment/episode/objects
            - github.com/cleave-cri/cleave/internal/assessment$
            - github.com/cleave-cri/cleave/internal/assessment/history$
            - github.com/cleave-cri/cleave/engine$
            - github.com/cleave-cri/cleave/internal/assessment/podusage$
            - github.com/cleave-cri/cleave/internal/lib/shell
            - github.com/cleave-cri/cleave/internal/assessment/sizing
            - github.com/cleave-cri/cleave/internal/lib/wait
            - github.com/cleave-cri/cleave/internal/lib/workload
            - github.com/cleave-cri/cleave/kube/lease
          deny:
            - {pkg: github.com/cleave-cri/cleave, desc: the rest builds for Linux only}
        formats:
          list-mode: lax
          files: ["**/config/*.go", "**/lab/scenario/*.go", "!$test"]
          allow:
            - github.com/cleave-cri/cleave/config/strict
            - github.com/cleave-cri/cleave/docs
            - github.com/cleave-cri/cleave/engine$
            - github.com/cleave-cri/cleave/internal/lib/clamp
          deny:
            - {pkg: github.com/cleave-cri/cleave, desc: a format does not depend on its users}
        engine:
          list-mode: lax
          files: ["**/engine/**", "!$test"]
          allow:
            - github.com/cleave-cri/cleave/engine$
            - github.com/cleave-cri/cleave/engine/control
            - github.com/cleave-cri/cleave/engine/garbage
            - github.com/cleave-cri/cleave/engine/record
            - github.com/cleave-cri/cleave/internal/policy
          deny:
            - {pkg: github.com/cleave-cri/cleave, desc: engine imports nothing else of ours}
            - {pkg: os, desc: engine has no clock and no I/O}
        engine-core:
          list-mode: lax
          files: ["**/engine/*.go", "!$test"]
          allow:
            - github.com/cleave-cri/cleave/internal/policy
          deny:
            - {pkg: github.com/cleave-cri/cleave, desc: it imports nothing of ours but the policy's reasons}
        leaves:
          list-mode: lax
          files:
            - "**/engine/garbage/**"
            - "**/internal/policy/**"
            - "**/config/strict/**"
            - "**/docs/**"
            - "**/doctor/**"
            - "**/usage/**"
            - "**/web/**"
            - "**/snapshot/inventory/**"
            - "**/snapshot/split/boltfile/**"
            - "**/snapshot/split/fault/**"
            - "**/snapshot/split/rootdir/**"
            - "**/systemd/*.go"
            - "**/systemd/activation/**"
            - "**/systemd/notify/**"
            - "**/internal/lib/bounded/**"
            - "**/internal/lib/clamp/**"
            - "**/internal/lib/nri/**"
            - "**/internal/lib/termtext/**"
            - "**/internal/lib/process/**"
            - "**/internal/lib/shell/**"
            - "**/internal/lib/statefile/**"
            - "**/internal/lib/workload/**"
            - "!$test"
          allow:
            - github.com/cleave-cri/cleave/internal/lib/clamp
          deny:
            - {pkg: github.com/cleave-cri/cleave, desc: it imports nothing of ours but internal/lib/clamp}
  exclusions:
    generated: strict
    rules:
      # A test that cleans up has no context but its own, and main functions are where contexts begin and programs end.
      - path: _test\.go$
        linters: [forbidigo]
        text: (context\.(Background|TODO)|os\.Exit)
      # Their trees are their own temporary ones. The lab's tests are not exempt: they have mounts in theirs.
      - path: ^(config|doctor|fsstats|internal|proxy|reclaim|snapshot)/.*_test\.go$
        linters: [forbidigo]
        text: os\.RemoveAll
      # The simulator's kubelet is another program, and decides by itself.
      - path: ^engine/([^/]*|control/.*|record/.*|sim/kubelet\.go)$|_test\.go$
        linters: [forbidigo]
        text: decisions are made in engine/control
      - path-except: ^(cmd|kubectl|web|internal/(view|api/inspect|api/gateway|checks|assessment/fix))/
        linters: [forbidigo]
        text: what prints compares no thresholds
      # older.go reads the thresholds that an older cleave sends as text.
      - path: ^internal/view/older\.go$|_test\.go$
        linters: [forbidigo]
        text: what prints compares no thresholds
      - path: (^|/)(main|main_test)\.go$
        linters: [forbidigo]
        text: (context\.Background|os\.Exit)

formatters:
  enable:
    - gofmt
    - goimports
  settings:
    goimports:
      local-prefixes:
        - github.com/cleave-cri/cleave
