package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/integration/toolchain/bin"
	"github.com/cleave-cri/cleave/lab/need"
)

const checkout = "../.."

// runMake runs make in the checkout, without the variables of a make that runs this test.
func runMake(t *testing.T, args ...string) (string, error) {
	t.Helper()
	need.Tools(t, "make")
	if _, err := os.ReadFile(filepath.Join(checkout, "Makefile")); err != nil { // go test caches a result until a file that was read changes
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), "make", args...)
	cmd.Dir = checkout
	theirs := []string{"MAKEFLAGS", "MFLAGS", "MAKELEVEL", "ONLY", "SKIP", "PART", "RESULTS"}
	for _, w := range table() {
		for _, v := range w.vars {
			theirs = append(theirs, v.name)
		}
	}
	cmd.Env = slices.DeleteFunc(cmd.Environ(), func(setting string) bool {
		name, _, _ := strings.Cut(setting, "=")
		return slices.Contains(theirs, name)
	})
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// TestReleasedTargets: each target and variable that a release has leads to its command.
func TestReleasedTargets(t *testing.T) {
	t.Parallel()
	// Built once, since `go run` would take most of the time of each case.
	suites := filepath.Join(t.TempDir(), "suites")
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-buildvcs=false", "-o", suites, ".").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	for typed, want := range map[string]string{
		"help":            "sed -n",
		"build VERSION=v": `-X main.version=v" -o bin/cleave`,
		"packages ARCHITECTURES=a KINDS=k PACKAGE_VERSION=p SOURCE_DATE_EPOCH=7": `(?s)SOURCE_DATE_EPOCH=7;.*for arch in a;.*for kind in k;.*VERSION="p"`,
		"release SYSTEMS=s KEY=k":          `(?s)for system in s;.*-inkey "k"`,
		"demo KEEP=1":                      "integration/demo -cleave bin/cleave -keep",
		"demo DOWN=1":                      "integration/demo -down",
		"docs":                             "CLEAVE_WRITE_DOCS=1 go test",
		"toolchain":                        "toolchain get all",
		"deps":                             "toolchain deps",
		"clean":                            "rm -rf bin dist",
		"lint":                             `golangci-lint run .*\./\.\.\.`,
		"release-check":                    "make test-upgrade #",
		"release-check PART=long":          `^[^\n]*\n(make \S+ # part long: [^\n]*\n)+$`,
		"summary":                          "suites -n summary",
		"test":                             `(?s)== lint.*== test-unit.*== test-integration`,
		"test-unit RESULTS=/r":             `--jsonfile /r/\S+ -- -race`,
		"test-integration":                 `\./integration/crio`,
		"test-alerts":                      "cd integration/alerts",
		"test-oracle ORACLESEED=7":         "-steps 10000 -seed 7",
		"oracle ORACLESEED=7":              "-steps 200000 -seed 7",
		"lab-all SCENARIOS=storm":          `CLEAVE_LAB=all .*\$/storm' \./integration/lab`,
		"matrix CELLS=1.34":                `(?s)TestMatrix\$/1.34'.*go run \./integration/matrix`,
		"fuzz FUZZTIME=5m":                 "-fuzztime 5m",
		"test-critest":                     "CLEAVE_CRITEST=full",
		"test-handover":                    "CLEAVE_HANDOVERS=long",
		"test-growth":                      "CLEAVE_GROWTH=long",
		"test-kube":                        "CLEAVE_KUBE=long",
		"test-status":                      "CLEAVE_STATUS=long",
		"test-options":                     `CLEAVE_OPTIONS='?/.*/bin/cleave`,
		"test-view":                        `(?s)deps browser.*CLEAVE_VIEW='?/.*/dist/view`,
		"test-crio":                        "CLEAVE_CRIO=long",
		"torture-snapshotter CRASHES=7":    "CLEAVE_TORTURE=7 ",
		"torture-reclaim IMAGES=7 KILLS=8": "(?s)CLEAVE_RECLAIM_IMAGES=7 CLEAVE_RECLAIM_KILLS=8 .*CLEAVE_RECLAIM_SERVES=8 ",
		"test-snapshotter":                 "CLEAVE_SUITE=all",
		"test-guest":                       `\./integration/guest`,
		"test-guest-crio":                  `\|CRIO\|`,
		"test-systemd-vm COURSES=Reboot LAYOUTS=k3s PARTS=(a|b)": `CLEAVE_GUEST_PARTS='\(a\|b\)' .*\^Test\(Reboot\)\$/k3s'`,
		"test-fleet FLEET=Values":                                `\^Test\(Values\)\$`,
		"test-release":                                           "CLEAVE_RELEASE=1",
		"test-quota-vm":                                          "TestQuota",
		"test-power-cuts CUTS=2":                                 "CLEAVE_GUEST_CUTS=2 ",
		"test-each-snapshotter":                                  "CLEAVE_SNAPSHOTTERS=all",
		"bench":                                                  `-bench \. -benchmem \./\.\.\.`,
		"bench-report":                                           "(?s)bench-proxy BENCHTIME=1m.*bench-snapshotter BENCHTIME=1m.*page dist/bench/now.txt\n",
		"bench-report BEFORE=abc BENCHES=proxy":                  "(?s)git archive .* abc\n.*CLEAVE=dist/bench/before/bin/cleave bench-proxy.*now.txt dist/bench/before.txt",
		"bench-report BEFORE=abc BENCHES=walk BENCHTIME=9s":      "-C dist/bench/before bench-walk BENCHTIME=9s",
		"bench-prune CLEAVE=/c":                                  "-cleave /c prune",
		"bench-proxy CLEAVE=/c":                                  "-cleave /c proxy",
		"bench-redirect CLEAVE=/c":                               "-cleave /c redirect",
		"bench-snapshotter CLEAVE=/c":                            "-cleave /c snapshotter",
		"bench-crio BENCHTIME=9s CLEAVE=c":                       "CLEAVE_BENCH_NODE=9s CLEAVE_TEST_BINARY='?/.*/c'? ",
		"bench-incidents INCIDENTS=7 SEED=8 OPTIONS=keep":        "CLEAVE_BENCH_INCIDENTS=7 CLEAVE_BENCH_SEED=8 CLEAVE_BENCH_OPTIONS=keep ",
		"bench-cluster NODES=7 REST=9s":                          "CLEAVE_BENCH_NODES=7 CLEAVE_BENCH_REST=9s ",
		"bench-walk":                                             "BenchmarkAgainstContainerd",
	} {
		t.Run(typed, func(t *testing.T) {
			t.Parallel()
			out, err := runMake(t, append([]string{"-n", "SUITES=" + suites + " -n"}, strings.Fields(typed)...)...)
			if err != nil || !regexp.MustCompile(want).MatchString(out) {
				t.Errorf("%v, want %s in:\n%s", err, want, out)
			}
		})
	}
}

// TestOnAnotherSystem: the README's two commands start nothing there, and say what does work.
func TestOnAnotherSystem(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	need.Program(t, filepath.Join(dir, "uname"), []byte("#!/bin/sh\necho Darwin\n"))
	need.Program(t, filepath.Join(dir, "go"), []byte("#!/bin/sh\necho go was started\nexit 1\n"))
	for _, target := range []string{"demo", "test", "test-unit", "deps"} {
		out, err := runMake(t, target, "PATH="+dir+":"+os.Getenv("PATH"))
		want := "^make " + target + " needs a Linux machine.* this is Darwin.\nThese work here: .*kubectl-cleave.*\nmake: .*\n$"
		if err == nil || !regexp.MustCompile(want).MatchString(out) {
			t.Errorf("make %s: %v, want %q in:\n%s", target, err, want, out)
		}
	}
}

func TestAValueStaysOneWord(t *testing.T) {
	t.Parallel()
	out, err := runMake(t, "-n", "bench-incidents", "OPTIONS=keep roomBeforePull")
	if want := " CLEAVE_BENCH_OPTIONS='keep roomBeforePull' go test "; err != nil || !strings.Contains(out, want) {
		t.Errorf("%v, want %s in:\n%s", err, want, out)
	}
}

func TestUnknownTarget(t *testing.T) {
	t.Parallel()
	for typed, want := range map[string]string{
		"test-runtime": `no target "test-runtime". Did you mean test-runtimes?`,
		"critest":      "Did you mean test-containerd?",
		"bench-growth": "Did you mean test-growth?",
		"matirx":       "Did you mean test-matrix?",
		"nothing-like": "no target \"nothing-like\".\n`make help` lists",
	} {
		t.Run(typed, func(t *testing.T) {
			t.Parallel()
			if out, err := runMake(t, typed); err == nil || !strings.Contains(out, want) {
				t.Errorf("%v, want an error and %q in:\n%s", err, want, out)
			}
		})
	}
}

func TestLists(t *testing.T) {
	t.Parallel()
	help, err := runMake(t)
	if err != nil || !strings.Contains(help, "\n  test-NAME ") {
		t.Errorf("%v, want a list with test-NAME:\n%s", err, help)
	}
	list, err := runMake(t, "suites")
	if err != nil {
		t.Fatalf("%v\n%s", err, list)
	}
	for _, w := range table() {
		if !regexp.MustCompile(`(?m)^` + w.name + ` +` + regexp.QuoteMeta(w.takes) + ` +` + regexp.QuoteMeta(needs(w)) + ` `).MatchString(list) {
			t.Errorf("%s is not listed with its time and its needs", w.name)
		}
	}
}

// TestRows finds the mistakes in a row that would otherwise show when it is run.
func TestRows(t *testing.T) {
	t.Parallel()
	taken := map[string]bool{"test-all": true, "release-check": true, "summary": true}
	for _, w := range table() {
		for _, name := range append([]string{w.name}, w.aliases...) {
			if _, err := os.Stat(filepath.Join(checkout, name)); taken[name] || err == nil {
				t.Errorf("%s is also the name of another target, or of a file, for which make does nothing", name)
			}
			taken[name] = true
		}
		t.Run(w.name, func(t *testing.T) {
			t.Parallel()
			if w.about == "" || w.takes == "" || len(w.steps) == 0 == (len(w.parts) == 0) {
				t.Error("a row says what it does and how long it takes, and has either steps or parts")
			}
			for _, peer := range w.peers {
				if !slices.Contains(bin.Names(), peer) {
					t.Errorf("the toolchain has no %s", peer)
				}
			}
			var out strings.Builder
			r := runner{table: table(), getenv: func(string) string { return "" }, out: &out, errs: &out}
			if err := r.main(t.Context(), []string{"-n", w.name}); err != nil || strings.Contains(out.String(), "${") {
				t.Errorf("%v, or a variable that the row lacks:\n%s", err, &out)
			}
		})
	}
}

// TestNamedTargetsExist: what documents, comments and messages tell people to make can be made.
func TestNamedTargetsExist(t *testing.T) {
	t.Parallel()
	makefile, err := os.ReadFile(filepath.Join(checkout, "Makefile"))
	if err != nil {
		t.Fatal(err)
	}
	// In backquotes, at the start of a line of commands, or with a name that is no English word.
	named := regexp.MustCompile("(?m)`make\\s+(?:-n )?([a-z][\\w-]*)|^(?:\\$ |sudo )?make ([a-z][\\w-]*)(?:$| [A-Z#&]|  )|\\bmake ((?:test|bench|torture|lab)-[\\w-]+)")
	found := 0
	err = filepath.WalkDir(checkout, func(file string, entry os.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && slices.Contains([]string{".git", "bin", "dist"}, strings.TrimPrefix(file, checkout+"/")):
			return filepath.SkipDir
		case !entry.Type().IsRegular():
			return nil
		}
		content, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		// The pattern is slow, so it gets only the lines that can match. A target may be on the next one.
		var candidates strings.Builder
		previous := ""
		for line := range strings.Lines(string(content)) {
			if strings.Contains(line, "make") || strings.HasSuffix(previous, "make\n") {
				candidates.WriteString(line)
			}
			previous = line
		}
		for _, m := range named.FindAllStringSubmatch(candidates.String(), -1) {
			target := m[1] + m[2] + m[3]
			found++
			if strings.HasSuffix(target, "-NAME") || target == "summary" || strings.Contains(string(makefile), "\n"+target+":") {
				continue
			}
			if _, err := (runner{table: table()}).find(target); err != nil {
				t.Errorf("%s: %v", file, err)
			}
		}
		return nil
	})
	if err != nil || found == 0 {
		t.Errorf("%d targets are named, %v", found, err)
	}
}

func TestOnlyTheStandardLibrary(t *testing.T) {
	t.Parallel()
	out, err := exec.CommandContext(t.Context(), "go", "list", "-deps", "-f", "{{if and .DepOnly (not .Standard)}}{{.ImportPath}}{{end}}", ".").CombinedOutput()
	if err != nil || len(out) > 0 {
		t.Errorf("%v; make would compile these before it lists or runs anything:\n%s", err, out)
	}
}
