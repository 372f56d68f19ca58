package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// The steps build on each other, in a repository of their own.
func TestReleaseCheck(t *testing.T) {
	t.Chdir(t.TempDir())
	sh := func(script string) {
		t.Helper()
		if out, err := exec.CommandContext(t.Context(), "sh", "-ec", "commit() { git add -A; git -c user.name=n -c user.email=n@example.invalid commit -qm m; }\n"+script).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", script, err, out)
		}
	}
	sh("git init -q; echo /dist >.gitignore; mkdir docs; commit")
	for _, tc := range []struct {
		name, before, only, part string
		// In these rows the check is interrupted, fails, or has its code changed.
		stop, fail, change string
		ran, says          string
		green              bool
	}{
		{name: "it is stopped", stop: "b", ran: "a b", says: "b not run"},
		{name: "it goes on, also after a failure", fail: "b", ran: "b c", says: "b FAILED"},
		{name: "a failure is not tried again", says: "2 of 3"},
		{name: "and a second try does not count", only: "b", ran: "b", says: "b FAILED at first"},
		{name: "a change is not committed", before: "echo fix >code.go", says: "commit them first"},
		{name: "a fix outdates all results", before: "commit", only: "b", ran: "b", says: "a ok with other code"},
		{name: "the code changes meanwhile", change: "a", ran: "a", says: "does not count"},
		{name: "all pass", ran: "a b c", says: "3 of 3", green: true},
		{name: "documents change", before: "echo text >docs/page.md; commit", says: "3 of 3", green: true},
		{name: "the template of a page changes", before: "mkdir -p integration/bench; echo text >integration/bench/performance.md; commit", says: "3 of 3", green: true},
		{name: "the code beside it changes", before: "echo code >integration/bench/report.go; commit", only: "b", ran: "b", says: "1 of 3"},
		{name: "a part is green without the others", before: "echo again >>code.go; commit", part: "second", ran: "c", says: "1 of 1", green: true},
		{name: "the whole is not", only: "c", ran: "c", says: "1 of 3"},
		{name: "a part is red for its own failure", part: "first", fail: "a", ran: "a b", says: "only the part first a FAILED"},
		{name: "and not for that of another part", part: "second", says: "1 of 1", green: true},
		{name: "ONLY does not make a part smaller", before: "echo fix >>code.go; commit", part: "first", only: "b", ran: "b", says: "1 of 2"},
		{name: "an unknown part", part: "third", says: `no part "third": set PART to one of first, second`},
		{name: "the parts add up to the whole", ran: "a c", says: "3 of 3", green: true},
	} {
		sh(tc.before)
		ctx, stop := context.WithCancel(t.Context())
		var ran []string
		var out strings.Builder
		table := []row{{name: "both", parts: []string{"a", "b"}}}
		for _, name := range []string{"a", "b", "c"} {
			table = append(table, row{name: name, vars: []variable{{name: "RUNS", preset: "9"}}, steps: []step{function(func(_ context.Context, j *job) error {
				if want := map[bool]string{true: "2", false: "9"}[name == "c"]; j.vars["RUNS"] != want {
					t.Errorf("%s has RUNS=%s, want %s", name, j.vars["RUNS"], want)
				}
				switch ran = append(ran, name); name {
				case tc.stop:
					stop()
				case tc.fail:
					return errors.New("red")
				case tc.change:
					sh("echo more >>code.go; commit")
				}
				return nil
			})}})
		}
		env := map[string]string{"ONLY": tc.only, "PART": tc.part, "RUNS": "1"}
		r := runner{table: table, out: &out, errs: io.Discard, getenv: func(name string) string { return env[name] }}
		err := r.checkRelease(ctx, []check{{row: "both", part: "first"}, {row: "c", part: "second", vars: map[string]string{"RUNS": "2"}}})
		stop()
		_, summary, _ := strings.Cut(out.String(), "== release check")
		if said := strings.Join(strings.Fields(fmt.Sprintln(summary, err)), " "); strings.Join(ran, " ") != tc.ran || !strings.Contains(said, tc.says) || (err == nil) != tc.green {
			t.Fatalf("%s: it ran %q, want %q and %q in: %s", tc.name, ran, tc.ran, tc.says, said)
		}
	}
	if summary, err := os.ReadFile("dist/release-check/summary.txt"); err != nil || !strings.Contains(string(summary), "3 of 3") {
		t.Errorf("the recorded summary is %q, %v", summary, err)
	}
}

func TestOnlyChecksThatWaitRunSideBySide(t *testing.T) {
	t.Chdir(t.TempDir())
	if out, err := exec.CommandContext(t.Context(), "sh", "-ec", "git init -q; echo /dist >.gitignore; git add -A; git -c user.name=n -c user.email=n@example.invalid commit -qm m").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	var running atomic.Int32
	meet := make(chan struct{})
	waiting := []step{function(func(context.Context, *job) error {
		running.Add(1)
		defer running.Add(-1)
		select {
		case meet <- struct{}{}:
		case <-meet:
		case <-time.After(time.Minute):
			return errors.New("it ran alone")
		}
		return nil
	})}
	busy := []step{function(func(context.Context, *job) error {
		if running.Load() > 0 {
			return errors.New("it ran beside another")
		}
		return nil
	})}
	r := runner{out: io.Discard, errs: io.Discard, getenv: func(string) string { return "" }, table: []row{
		{name: "a", waits: true, steps: waiting}, {name: "b", steps: busy}, {name: "c", waits: true, steps: waiting},
	}}
	if err := r.checkRelease(t.Context(), []check{{row: "a"}, {row: "c"}, {row: "b"}}); err != nil {
		t.Error(err)
	}
}

func TestReleaseChecksNameRowsAndTheirVariables(t *testing.T) {
	t.Parallel()
	for _, c := range releaseChecks() {
		w, err := runner{table: table()}.find(c.row)
		if err != nil {
			t.Error(err)
		}
		for name := range c.vars {
			if !slices.ContainsFunc(w.vars, func(v variable) bool { return v.name == name }) {
				t.Errorf("%s has no variable %s", c.row, name)
			}
		}
	}
}
