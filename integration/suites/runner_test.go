package main

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/integration/toolchain/bin"
)

// runTable runs a target of a table with the real gotestsum, and returns its standard output.
func runTable(ctx context.Context, t *testing.T, table []row, target string, vars map[string]string) (string, error) {
	t.Helper()
	gotestsum, err := bin.Path(t.Context(), "gotestsum")
	if err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	r := runner{
		table: table, toolchain: []string{"sh", "-c", `echo "$0"`, gotestsum},
		getenv: func(name string) string { return vars[name] }, out: &out, errs: t.Output(),
	}
	err = r.main(ctx, []string{target})
	return out.String(), err
}

// summaryOf is the end of a run's output, without times and alignment.
func summaryOf(out string) []string {
	_, summary, _ := strings.Cut(out, "== summary of ")
	var lines []string
	for line := range strings.Lines(regexp.MustCompile(`  (\d+m)?\d+s  `).ReplaceAllString(summary, " TIME ")) {
		lines = append(lines, strings.Join(strings.Fields(line), " "))
	}
	return lines
}

// sample writes a module whose tests end in each way that there is.
func sample(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	for name, content := range map[string]string{
		"go.mod": "module sample\n\ngo 1.26\n",
		"sample_test.go": `package sample
import ("os"; "testing")
func TestPasses(t *testing.T) {}
func TestSkips(t *testing.T) { t.Skip("a step of skipped tests must fail") }
func TestFails(t *testing.T) { t.Run("below", func(t *testing.T) { t.Error("why") }) }
func TestFailsOnce(t *testing.T) { if os.Mkdir("tried", 0o700) == nil { t.Fail() } }`,
		"broken/broken_test.go": "package broken\nvar _ = missing",
	} {
		file := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, []byte(content), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func TestResultAndSummary(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name, packages, run string
		red                 bool
		want                []string
	}{
		{"all pass", ".", "Passes|Skips", false, []string{"test-it ok TIME 1 passed, 0 failed, 1 skipped"}},
		{"all are skipped", ".", "Skips", false, []string{"test-it skipped TIME 0 passed, 0 failed, 1 skipped"}},
		{"a test that passes at the second try stays red", ".", "Passes|FailsOnce", true, []string{
			"FAIL sample TestFailsOnce: passes when run alone, so it depends on load, order or luck",
			"test-it FAILED TIME 1 passed, 1 failed, 0 skipped",
		}},
		{"a subtest always fails", ".", "Fails$", true, []string{
			"FAIL sample TestFails: fails again when run alone", "sample_test.go:5: why", "test-it FAILED TIME 0 passed, 2 failed, 0 skipped",
		}},
		{"a package does not compile", "./...", "Passes", true, []string{"FAIL sample/broken", "test-it FAILED TIME 1 passed, 1 failed, 0 skipped"}},
		{"a pattern matches nothing", ".", "Nothing", true, []string{"FAIL test-it: no test matches -count=1 -run Nothing", "test-it FAILED TIME"}},
		{"a pattern matches no subtest", ".", "Fails$/nothing", true, []string{"FAIL test-it: no test matches -count=1 -run 'Fails$/nothing'", "test-it FAILED TIME 1 passed, 0 failed, 0 skipped"}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			table := []row{{name: "test-it", diagnose: true, steps: []step{goTest{name: "it", module: sample(t), packages: tc.packages, flags: "-count=1 -run " + tc.run}}}}
			out, err := runTable(t.Context(), t, table, "test-it", map[string]string{"RESULTS": t.TempDir()})
			if diff := cmp.Diff(append([]string{"test-it"}, tc.want...), summaryOf(out)); diff != "" || (err != nil) != tc.red {
				t.Errorf("%v, want an error: %t; summary (-want +got):\n%s", err, tc.red, diff)
			}
		})
	}
}

func TestAStepThatOnlySkipsFailsAsRoot(t *testing.T) {
	t.Parallel()
	table := []row{{name: "test-it", steps: []step{goTest{name: "it", module: sample(t), packages: ".", flags: "-run Skips"}}}}
	out, err := runTable(t.Context(), t, table, "test-it", map[string]string{"RESULTS": t.TempDir(), "CLEAVE_REQUIRE_ROOT_TESTS": "1"})
	if err == nil || !strings.Contains(out, "all tests of it were skipped") {
		t.Errorf("%v, want a failure that says why:\n%s", err, out)
	}
}

func TestSummaryOfTheLastRun(t *testing.T) {
	t.Parallel()
	vars := map[string]string{"RESULTS": t.TempDir()}
	table := []row{{name: "test-it", diagnose: true, steps: []step{goTest{name: "it", module: sample(t), packages: ".", flags: "-run Passes|FailsOnce"}}}}
	if _, err := runTable(t.Context(), t, table, "summary", vars); err == nil {
		t.Error("no results are a success")
	}
	if _, err := runTable(t.Context(), t, table, "test-it", vars); err == nil {
		t.Error("the run is green")
	}
	const want = "FAIL sample TestFailsOnce\n1 passed, 1 failed, 0 skipped\n"
	if out, err := runTable(t.Context(), t, table, "summary", vars); err == nil || out != want {
		t.Errorf("got %q, %v; want %q and an error", out, err, want)
	}
}

func TestAll(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name      string
		vars      map[string]string
		interrupt bool
		red       bool
		want      []string
	}{
		{name: "it goes on after a failure", red: true, want: []string{
			"test-all", "FAIL test-red: run false: exit status 1", "FAIL test-unprepared: run false: exit status 1",
			"test ok TIME", "test-red FAILED TIME", "test-unprepared FAILED TIME", "test-green ok TIME", "test-all FAILED TIME",
		}},
		{name: "chosen", vars: map[string]string{"ONLY": "-", "SKIP": "red$"}, want: []string{"test-all", "test-green ok TIME", "test-all ok TIME"}},
		{name: "none is chosen", vars: map[string]string{"ONLY": "nothing"}, red: true},
		{name: "no pattern", vars: map[string]string{"SKIP": "("}, red: true},
		{name: "interrupted", vars: map[string]string{"SKIP": "red$"}, interrupt: true, red: true, want: []string{
			"test-all", "test ok TIME", "test-green not run TIME", "test-all FAILED TIME",
		}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			ctx, interrupt := context.WithCancel(t.Context())
			defer interrupt()
			never := function(func(context.Context, *job) error { t.Error("a step ran that should not"); return nil })
			table := []row{
				{name: "test", parts: []string{"test-part"}},
				{name: "test-part", steps: []step{function(func(context.Context, *job) error {
					if tc.interrupt {
						interrupt()
					}
					return nil
				})}},
				{name: "test-red", steps: []step{together{command("false"), function(func(context.Context, *job) error { return nil })}, command("true")}},
				{name: "test-unprepared", prepare: command("false"), steps: []step{never}},
				{name: "test-green", steps: []step{command("true")}},
				{name: "bench-it", steps: []step{never}},
			}
			out, err := runTable(ctx, t, table, "test-all", tc.vars)
			if diff := cmp.Diff(tc.want, summaryOf(out)); diff != "" || (err != nil) != tc.red {
				t.Errorf("%v, want an error: %t; summary (-want +got):\n%s", err, tc.red, diff)
			}
		})
	}
}

func TestFigure(t *testing.T) {
	t.Parallel()
	const output = `goos: linux
BenchmarkOne-2      	     100	   1500000 ns/op	    250 ns-for-pods	  4096 B/op
BenchmarkOneMore    	     100	         7 ns/op
`
	for _, tc := range []struct {
		name   string
		figure figure
		want   string // empty for an error
	}{
		{"first column", figure{"BenchmarkOne", "ns/op", "one.ns %.0f ns"}, "BENCH one.ns 1500000 ns\n"},
		{"last column", figure{"BenchmarkOne", "B/op", "one.bytes %.0f bytes"}, "BENCH one.bytes 4096 bytes\n"},
		{"one core", figure{"BenchmarkOneMore", "ns/op", "more %.0f ns"}, "BENCH more 7 ns\n"},
		{"missing", figure{"BenchmarkOne", "steps/min", "steps %.0f steps"}, ""},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			if got, err := tc.figure.line(output); got != tc.want || (err != nil) != (tc.want == "") {
				t.Errorf("got %q, %v; want %q", got, err, tc.want)
			}
		})
	}
}
