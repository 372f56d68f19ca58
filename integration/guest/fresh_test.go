package guest

import (
	"cmp"
	_ "embed"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/integration/program"
	"github.com/cleave-cri/cleave/integration/toolchain/bin"
	"github.com/cleave-cri/cleave/internal/lib/shell"
	"github.com/cleave-cri/cleave/lab/cachedir"
	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/lab/guest"
	"github.com/cleave-cri/cleave/lab/nspawn"
	"github.com/cleave-cri/cleave/lab/wait"
)

// slowdown multiplies the lab's time limits in the guest.
const slowdown = 5

// shellFunctions are what the guest's steps use.
//
//go:embed testdata/fresh.sh
var shellFunctions string

// A step is a script that root runs in the checkout, in a login of its own.
type step struct {
	name, script string
	// says are patterns for its output.
	says []string
}

// TestFreshMachine does what a contributor does first, on a Debian 13 that has just booted. The guest
// has this checkout, the Go toolchain and their caches, so it has nothing to compile. No step may
// leave anything behind.
//
// CLEAVE_LAB_SLOWDOWN=5 multiplies the lab's time limits for the emulated processor; the tests' assertions stay as they are.
// The steps' logs are in dist/fresh.
func TestFreshMachine(t *testing.T) {
	run, system := labAlone(t)
	m := prepareMachine(t, run, system)
	// runc switches on controllers as a side effect, so each boot begins with a kubelet.
	commands, tests, odd := m.commands(t), m.tests(t), m.oddContainers(t)
	// A guest has one processor, so two run side by side.
	var lanes sync.WaitGroup
	lanes.Go(func() {
		t.Run("commands", func(t *testing.T) { m.boot(t, "on_host", commands) })
		t.Run("login", func(t *testing.T) { m.boot(t, "on_host", tests) })
	})
	lanes.Go(func() {
		t.Run("node", func(t *testing.T) { installAndReboot(t, run, system) })
		t.Run("container", func(t *testing.T) { m.boot(t, "in_container", tests) })
	})
	lanes.Wait()
	t.Run("odd", func(t *testing.T) { m.boot(t, "on_host", odd) })
}

// packageTests names a test that starts a kubelet or a pod, for each package that has one and runs
// on the machine itself. TestNode stands for the packages whose nodes are machines of lab/nspawn.
func packageTests() [][2]string {
	return [][2]string{
		{"integration/crio", "TestKSS5_TheKubeletSeesTwoDisks"},
		{"integration/options", "TestImportedImageIsPinnedWithinMinimumReclaim"},
		{"integration/lab", "TestUpWithAKubelet"},
		{"integration", "TestCrioPartsBeforeContainerd"},
		{"integration/status", "TestNestedContainers"},
		{"integration/reclaim", "TestDeadPodsAndTheirLogs"},
		{"integration/upgrade", "TestUpgrade"},
		{"integration/demo", "TestKeepAndDown"},
		{"integration/guest", "TestNode"},
		{"lab/runtime", "TestCloseEndsPodsThatStillRun"},
	}
}

func (m freshMachine) tests(t *testing.T) (steps []step) {
	for _, test := range packageTests() {
		steps = append(steps, m.test(t, test[0], test[1]))
	}
	return steps
}

// test compiles a package's tests here, and returns the step that runs one of them.
func (m freshMachine) test(t *testing.T, pkg, test string) step {
	t.Helper()
	name := filepath.Base(pkg)
	binary := filepath.Join(m.programs(), name+".test")
	m.here(t, fmt.Sprintf("go test -c -vet=off -ldflags=-w -o %s ./%s", shell.Quote(binary), pkg))
	return step{
		name:   name,
		script: fmt.Sprintf("cd %s; %s -test.v -test.run '^%s$'", pkg, shell.Quote(binary), test),
		says:   []string{`(?m)^--- PASS: ` + test + ` `},
	}
}

// commands are the README's demo, and the commands of the guide as they stand there.
func (m freshMachine) commands(t *testing.T) []step {
	page, err := os.ReadFile(filepath.Join(m.checkout, "docs/guides/test-split.md"))
	check(t, err)
	blocks := map[string][]string{}
	for _, block := range regexp.MustCompile("(?s)```(\\w+)\n(.*?)```").FindAllStringSubmatch(string(page), -1) {
		blocks[block[1]] = append(blocks[block[1]], block[2])
	}
	if len(blocks["sh"]) != 2 || len(blocks["yaml"]) != 1 {
		t.Fatalf("the guide has other blocks than this test knows: %q", blocks)
	}
	getPrograms, withKubelet := blocks["sh"][0], blocks["sh"][1]
	withoutKubelet := "cd /guest\ncat >cache.yaml <<'END'\n" + blocks["yaml"][0] + "END\n"
	for line := range strings.Lines(strings.Join(blocks["console"], "")) {
		if command, ok := strings.CutPrefix(line, "$ "); ok {
			withoutKubelet += command
		}
	}
	return []step{
		{"guide", getPrograms + withKubelet + withoutKubelet, []string{
			`(?s)as expected\n.*"containerFilesystems".*\nremoved .*as expected, and as in the simulator`,
		}},
		{"demo", "make demo", []string{"everything is removed"}},
	}
}

// oddContainers are those in which the lab has more to do, or has to refuse.
func (m freshMachine) oddContainers(t *testing.T) []step {
	pod := m.test(t, "lab/runtime", "TestCloseEndsPodsThatStillRun")
	refuses := func(name, container, setUp, reason string) step {
		return step{name, container + " " + shell.Quote(setUp+"; refused cleave lab run --kubelet kubelet-evicts; refused cleave lab up"), []string{
			`\A(cleave[^\n]*` + reason + `[^\n]*\n){2}\z`,
		}}
	}
	return []step{
		{"after-runc", "in_container " + shell.Quote("echo +cpu +pids >$cgroups/cgroup.subtree_control; "+pod.script), pod.says},
		{"beside-another-cgroup", "in_container " + shell.Quote("keeps_controllers_of_another"), []string{"other has cpu, memory and pids"}},
		m.test(t, "lab/namespaces", "Test.*"),
		m.test(t, "lab/cgroup", "Test.*"),
		refuses("read-only", "in_container", "mount -o remount,ro,bind $cgroups", "--privileged"),
		refuses("no-cgroups", "in_container", "umount $cgroups", "none are mounted"),
		refuses("no-memory", "controllers='+cpu +pids' in_container", "true", "lacks the controllers memory"),
		{"overlay", "in_container 'overlay_tmp; ! make test'", []string{`toolchain: [^\n]* is on overlayfs[^\n]*TMPDIR`}},
	}
}

// freshMachine is a guest that has what it needs of this machine.
type freshMachine struct {
	run      *cleanup.Run
	system   guest.System
	checkout string
	shares   []string
	// env is set here and in the guest, so that both compile alike.
	env []string
}

func prepareMachine(t *testing.T, run *cleanup.Run, system guest.System) freshMachine {
	t.Helper()
	checkout, err := filepath.Abs("../..")
	check(t, err)
	cache, err := cachedir.For("")
	check(t, err)
	m := freshMachine{run: run, system: system, checkout: checkout, shares: []string{checkout, cache}}
	// The guest's C compiler is another one, which Go's cache would tell apart.
	m.env = []string{"CGO_ENABLED=0", "GOFLAGS=-trimpath -buildvcs=false", "CLEAVE_CACHE=" + cache, "CLEAVE_TEST_PROGRAMS=" + m.programs()}
	for _, name := range []string{"GOROOT", "GOMODCACHE", "GOCACHE"} {
		dir := strings.TrimSpace(m.here(t, "go env "+name))
		m.shares, m.env = append(m.shares, dir), append(m.env, name+"="+dir)
	}
	slices.Sort(m.shares) // a folder before those in it
	for _, setting := range m.env {
		name, value, _ := strings.Cut(setting, "=")
		t.Setenv(name, value)
	}
	// Linking takes minutes in the guest. `go run` keeps its program in Go's cache.
	m.here(t, "make build suites; go run ./integration/demo -h 2>&1")
	_, err = program.Build(t.Context(), m.programs(), false)
	check(t, err)
	cleave.Path(t)
	inside.Path(t)
	var folders []string
	for peer := range strings.Lines(m.here(t, "go run ./integration/toolchain get containerd ctr shim crictl kubelet kube-apiserver etcd")) {
		folders = append(folders, filepath.Dir(peer))
	}
	m.env = append(m.env, "LAB_PROGRAMS="+strings.Join(folders, ":"))
	releases := bin.Releases()
	_, err = bin.Release(t.Context(), t.Output(), releases[len(releases)-1])
	check(t, err)
	_, err = nspawn.Root(t.Context(), run, t.Output())
	check(t, err)
	return m
}

// programs is the folder with the programs that are built for the guest, and with its results.
func (m freshMachine) programs() string { return filepath.Join(m.checkout, "dist", "fresh") }

// here runs a script in the checkout on this machine.
func (m freshMachine) here(t *testing.T, script string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", script)
	cmd.Dir, cmd.Stderr = m.checkout, t.Output()
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return string(out)
}

// profile is what each login reads first.
func (m freshMachine) profile() string {
	env := append(slices.Clone(m.env),
		fmt.Sprint(wait.SlowdownEnv, "=", slowdown), "CLEAVE_REQUIRE_ROOT_TESTS=1", "CLEAVE_REQUIRE_HISTORY=1", "CLEAVE_QUICK=1",
		guestEnv+"=1", "CLEAVE_LAB=all", "CLEAVE_OPTIONS="+m.checkout+"/bin/cleave", "GOPROXY=off")
	var profile strings.Builder
	for _, setting := range env {
		fmt.Fprintln(&profile, "export", shell.Quote(setting))
	}
	fmt.Fprintln(&profile, "cd", shell.Quote(m.checkout))
	return profile.String() + shellFunctions
}

// boot boots the guest and runs the steps in it, each by the shell function within.
func (m freshMachine) boot(t *testing.T, within string, steps []step) {
	t.Helper()
	chosen := regexp.MustCompile(cmp.Or(os.Getenv(partsEnv), "."))
	steps = slices.DeleteFunc(slices.Clone(steps), func(s step) bool { return !chosen.MatchString(s.name) })
	files := map[string]guest.File{"profile": {Content: []byte(m.profile())}}
	// In a share, so that they can be read while the guest runs, and afterwards.
	results := filepath.Join(m.programs(), t.Name())
	m.here(t, fmt.Sprintf("rm -rf %s; mkdir -p %[1]s", shell.Quote(results)))
	command := "cp /sys/fs/cgroup/cgroup.subtree_control " + shell.Quote(results) + "\n"
	for _, s := range steps {
		files[s.name+".sh"] = guest.File{Content: []byte(s.script)}
		command += guest.Login + " " + shell.Quote(fmt.Sprintf(". /guest/profile; step %s %s %s", within, s.name, shell.Quote(results))) + "\n"
	}
	r, err := guest.Run(t.Context(), m.run, guest.Options{
		System: m.system, Shares: m.shares, Files: files, Command: command, MemoryMiB: 8192, OwnClock: true, Limit: 90 * time.Minute,
	})
	t.Logf("the guest with Linux %s lived %s and said:\n%s", m.system.Version, r.Took.Round(time.Second), r.Said)
	check(t, err)
	result := func(file string) string {
		text, err := os.ReadFile(filepath.Join(results, file))
		check(t, err)
		return string(text)
	}
	if controllers := result("cgroup.subtree_control"); strings.Contains(controllers, "cpuset") {
		t.Errorf("the guest is not as after a fresh boot: its root cgroup has %s", controllers)
	}
	for _, s := range steps {
		t.Run(s.name, func(t *testing.T) { s.judge(t, result(s.name+".exit"), result(s.name+".log"), result(s.name+".left")) })
	}
}

func (s step) judge(t *testing.T, exit, said, left string) {
	t.Helper()
	if exit != "0\n" {
		t.Errorf("its exit code is %s", exit)
	}
	for _, pattern := range s.says {
		if !regexp.MustCompile(pattern).MatchString(said) {
			t.Errorf("it did not say %q", pattern)
		}
	}
	if left != "" {
		t.Errorf("it has changed the machine (< before, > after):\n%s", left)
	}
	if t.Failed() {
		t.Logf("it said:\n%s", said)
	}
}
