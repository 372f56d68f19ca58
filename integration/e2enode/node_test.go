package e2enode

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/integration/matrix/cell"
	"github.com/cleave-cri/cleave/integration/toolchain/bin"
	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/need"
	"github.com/cleave-cri/cleave/lab/node"
	"github.com/cleave-cri/cleave/lab/nspawn"
	"github.com/cleave-cri/cleave/lab/rootfs"
)

// `make test-e2e-node` sets these. See jobs for the setups and the specs.
const (
	suiteEnv  = "CLEAVE_E2E_NODE"
	setupsEnv = "CLEAVE_E2E_NODE_SETUPS"
	specsEnv  = "CLEAVE_E2E_NODE_SPECS"
	// nodesEnv is how many nodes run side by side. They mostly wait.
	nodesEnv = "CLEAVE_E2E_NODE_NODES"
)

const (
	// logsDir is where each node's logs stay, in the checkout.
	logsDir = "dist/tests/e2e-node"
	// Several specs write 4 GiB, or 100 000 files, and skip themselves if there is no room. The one
	// for containerFs writes 5000 MiB, and wants less than 30 % left well within ten minutes.
	rootBytes, smallRootBytes = 6 << 30, 3 << 30
	rootInodes                = "400000"
	// The spec for imageFs writes 8000 MiB, and wants less than 30 % left.
	imagesBytes = 10 << 30
)

// Folders of a node.
const (
	suiteDir  = "/opt/e2e" // the suite takes the kubelet that is beside it
	reportDir = "/run/report"
	imagesDir = "/mnt/images"
)

func TestMain(m *testing.M) {
	cleanup.Main()
	os.Exit(m.Run())
}

// testbed is what all nodes share.
type testbed struct {
	run    *cleanup.Run
	system nspawn.System
	binds  []nspawn.Bind
	images *images
	// with is for outcome.With.
	with string
	// starting is held by the node that is set up, which takes more of the processors than all else.
	starting sync.Mutex
	booted   int // guarded by starting
}

// TestNodes runs Kubernetes' specs, and adds what they came to to the documentation.
func TestNodes(t *testing.T) {
	if os.Getenv(suiteEnv) != "1" {
		t.Skipf("takes half an hour: run `make test-e2e-node`, which sets %s=1", suiteEnv)
	}
	all, err := jobs(os.Getenv(setupsEnv), os.Getenv(specsEnv))
	check(t, err)
	maxNodes, err := strconv.Atoi(os.Getenv(nodesEnv))
	if err != nil || maxNodes < 1 {
		t.Fatalf("%s is %q, want a number of nodes", nodesEnv, os.Getenv(nodesEnv))
	}
	b := newTestbed(t)
	var publishing sync.Mutex
	var soFar []outcome // guarded by publishing
	run := func(t *testing.T, j job) {
		results := b.runJob(t, j)
		for _, o := range results {
			t.Logf("%s %s after %d s", o.Spec, o.State, o.Seconds)
			if err := surprise(o); err != nil {
				t.Error(err)
			}
		}
		// After each node, so that an interrupted run with the record's versions is not lost.
		publishing.Lock()
		defer publishing.Unlock()
		soFar = append(soFar, results...)
		check(t, publish(checkout, soFar))
	}
	// Not t.Parallel, which keeps no order, and runs only as many as there are processors. Heavy jobs have a queue of
	// their own, with one for each core: together they would slow the nodes down until races end differently.
	var nodes sync.WaitGroup
	running := make(chan struct{}, maxNodes)
	for heavy, most := range map[bool]int{true: runtime.NumCPU(), false: maxNodes} {
		ofKind := make(chan struct{}, most)
		nodes.Go(func() {
			for _, j := range all {
				if j.heavy() != heavy {
					continue
				}
				ofKind <- struct{}{}
				running <- struct{}{}
				nodes.Go(func() {
					defer func() { <-running; <-ofKind }()
					t.Run(j.name(), func(t *testing.T) { run(t, j) })
				})
			}
		})
	}
	nodes.Wait()
}

func newTestbed(t *testing.T) *testbed {
	t.Helper()
	need.Loop(t)
	need.Tools(t, "systemd-nspawn", "mmdebstrap", "ip")
	b := &testbed{run: need.Lab(t)}
	peers, err := bin.Get(t.Context(), t.Output(), "e2e_node.test", "kubelet", "containerd", "shim", "ctr", "crictl")
	check(t, err)
	for i, peer := range peers {
		dir := "/usr/local/bin"
		if i < 2 {
			dir = suiteDir
		}
		b.binds = append(b.binds, nspawn.Bind{Host: peer, Machine: filepath.Join(dir, filepath.Base(peer))})
	}
	cleave, err := node.BuildCleave(t.Context(), t.TempDir(), false)
	check(t, err)
	b.binds = append(b.binds, nspawn.Bind{Host: cleave, Machine: "/usr/bin/cleave"})
	b.system, err = nspawn.Root(t.Context(), b.run, t.Output())
	check(t, err)
	b.images = serveImages(t, peers[0])

	kubernetes, err1 := bin.Version("e2e_node.test")
	containerd, err2 := bin.Version("containerd")
	machine, err3 := cell.Machine(t.Context())
	check(t, errors.Join(err1, err2, err3))
	b.with = fmt.Sprintf("Kubernetes %s and containerd %s, on %s", kubernetes, containerd, machine)
	return b
}

// runJob runs a job's specs on a new node.
func (b *testbed) runJob(t *testing.T, j job) []outcome {
	t.Helper()
	logs, err := filepath.Abs(filepath.Join(checkout, logsDir, j.name()))
	check(t, err)
	check(t, errors.Join(os.RemoveAll(logs), os.MkdirAll(logs, 0o755))) //nolint:forbidigo // logs of the last run, with no mount among them
	t.Logf("its logs are in %s", logs)
	m := b.start(t, j, logs)
	args := []string{
		"systemd-run", "--quiet", "--wait", "--unit=e2e", "--working-directory=/var/lib/e2e", "--setenv=HOME=/root",
		"--property=StandardOutput=file:" + reportDir + "/suite.log",
		suiteDir + "/e2e_node.test", "--node-name=" + m.Name, "--prepull-images=false", "--report-dir=" + reportDir,
		"--container-runtime-endpoint=" + endpoint(j.setup), "--kubelet-config-file=kubelet.yaml",
		"--kubelet-flags=--runtime-cgroups=/system.slice/containerd.service",
		"--ginkgo.v", "--ginkgo.no-color", "--ginkgo.timeout=45m", "--test.timeout=0", "--ginkgo.json-report=" + reportDir + "/report.json",
	}
	for _, p := range j.specs {
		args = append(args, "--ginkgo.focus="+p.focus)
	}
	_, ended := m.Run(t.Context(), args...) // also with an error if a spec fails that has to
	report, err := os.ReadFile(filepath.Join(logs, "report.json"))
	if err != nil {
		t.Fatal(errors.Join(ended, err))
	}
	all, err := outcomes(j, report, b.with)
	check(t, err)
	if ended != nil && !slices.ContainsFunc(all, func(o outcome) bool { return o.State != passed }) {
		t.Errorf("all specs passed, but the suite did not: %v", ended)
	}
	if j.setup.mode != "" {
		// A node that fell back to the pass-through would pass, too.
		if state, err := m.Shell(t.Context(), "systemctl show -p ActiveState -p NRestarts cleave | sort | xargs"); err != nil || state != "ActiveState=active NRestarts=0\n" {
			t.Errorf("cleave did not serve from beginning to end: %s%v", state, err)
		}
	}
	return all
}

func endpoint(s setup) string {
	switch s.mode {
	case config.ModeCRIO:
		return "unix:///var/run/crio/crio.sock"
	case config.ModeCRI:
		return "unix:///run/cleave/cleave.sock"
	}
	return "unix:///run/containerd/containerd.sock"
}

// start boots a node, and returns when its runtime has the images. The suite starts the rest.
func (b *testbed) start(t *testing.T, j job, logs string) *nspawn.Machine {
	t.Helper()
	b.starting.Lock()
	defer b.starting.Unlock()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	b.booted++
	name := fmt.Sprint("node", b.booted)
	o := nspawn.Options{
		System: b.system, Name: name, RootBytes: rootBytes, RootMkfsArgs: []string{"-N", rootInodes},
		Binds: append(slices.Clone(b.binds), nspawn.Bind{Host: logs, Machine: reportDir, Writable: true}),
		Files: b.files(t, name, j.setup),
	}
	if j.specs[0].disks == 2 {
		o.RootBytes = smallRootBytes
	}
	if j.setup.twoDisks() {
		o.Disks = map[string]disk.Spec{imagesDir: {SizeBytes: imagesBytes, MkfsArgs: []string{"-m", "0"}}}
	}
	m, err := nspawn.Boot(ctx, b.run, o)
	check(t, err)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), 5*time.Minute)
		defer cancel()
		_, err := m.Shell(ctx, "exec >"+reportDir+"/node.log 2>&1; df -h; cleave status --all || :; cleave timeline || :; journalctl -o short-iso-precise")
		check(t, errors.Join(err, m.Close(ctx)))
	})
	check(t, m.Net.Forward(b.images.address))
	_, err = m.Shell(ctx, network+install(j.setup)+accounting+b.images.pull(j.specs[0].manyFiles))
	check(t, err)
	return m
}

// address is that of every node.
const address = "10.99.0.1"

// network gives the API server the default route that it insists on, which leads nowhere. On an
// interface called eth0 the summary's spec would want a megabyte of traffic.
const network = `ip link add up0 type veth peer name up1
ip address add ` + address + `/24 dev up0
ip link set up0 up
ip link set up1 up
ip route add default via 10.99.0.2
`

// accounting gives containerd a cgroup in those hierarchies of version 1 where systemd does not: the
// summary's spec wants its figures.
const accounting = `for hierarchy in /sys/fs/cgroup/{cpuacct,blkio}; do
	[ -d $hierarchy ] || continue
	mkdir -p $hierarchy/system.slice/containerd.service
	systemctl show -P MainPID containerd >$hierarchy/system.slice/containerd.service/cgroup.procs
done
`

// install is a script that installs cleave as into a node's image, and starts the runtime. The
// installer wants a unit of the kubelet, but the suite makes its own; that is also why nothing is
// checked at the first boot.
func install(s setup) string {
	if s.mode == "" {
		return "systemctl start containerd\n"
	}
	script, flags, units := "mkdir -p /var/lib/kubelet /var/log/pods\n", "", "containerd cleave"
	if s.twoDisks() {
		script += "mkdir -p " + imagesDir + "/cleave /var/lib/cleave-containers\ncleave snapshotter init\n"
		flags, units = " --snapshotter split", "cleave-snapshotter "+units
	}
	return script + `printf '[Service]\nExecStart=` + suiteDir + `/kubelet\n' >/etc/systemd/system/kubelet.service
cleave install --offline --yes --mode ` + string(s.mode) + flags + `
systemctl disable cleave-first-boot
rm -r /etc/systemd/system/kubelet.service*
systemctl daemon-reload
systemctl start ` + units + "\n"
}

// containerdConfig needs the name of the sandboxes' image.
const containerdConfig = `version = 3
imports = ["/etc/containerd/conf.d/*.toml"]

[plugins.'io.containerd.cri.v1.images'.pinned_images]
sandbox = %q

[plugins.'io.containerd.cri.v1.images'.registry]
config_path = "/etc/containerd/certs.d"

[plugins.'io.containerd.cri.v1.runtime']
restrict_oom_score_adj = true

[plugins.'io.containerd.cri.v1.runtime'.containerd.runtimes.runc.options]
SystemdCgroup = true
`

func (b *testbed) files(t *testing.T, name string, s setup) rootfs.Files {
	t.Helper()
	cleave := "version: 1\n"
	if s.evict {
		cleave += "reclaim: {enabled: true, evict: true}\n"
	}
	if s.twoDisks() {
		cleave += "snapshotter: {imageRoot: " + imagesDir + "/cleave, containerRoot: /var/lib/cleave-containers}\n"
	}
	files := rootfs.Files{
		"/etc/cleave/config.yaml":                     {Content: cleave},
		"/etc/containerd/config.toml":                 {Content: fmt.Sprintf(containerdConfig, b.images.pause)},
		"/etc/containerd/certs.d/_default/hosts.toml": {Content: fmt.Sprintf("server = \"http://%[1]s\"\n\n[host.\"http://%[1]s\"]\n", b.images.address)},
		"/etc/crictl.yaml":                            {Content: "runtime-endpoint: " + endpoint(s) + "\ntimeout: 120\n"},
		"/etc/hosts":                                  {Content: "127.0.0.1 localhost\n" + address + " " + name + "\n"},
		"/usr/local/bin/dd":                           {From: "testdata/dd", Mode: 0o755},
	}
	const tree = "testdata/node"
	check(t, filepath.WalkDir(tree, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() {
			files[strings.TrimPrefix(path, tree)] = rootfs.File{From: path, Mode: 0o644}
		}
		return err
	}))
	return files
}
