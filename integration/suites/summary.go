package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"text/tabwriter"
	"time"
)

// errNotRun is the outcome of a row whose turn came after an interrupt.
var errNotRun = errors.New("not run")

// An outcome is how a row ended.
type outcome struct {
	row   row
	err   error
	took  time.Duration
	tests tally // of its own steps
	parts []outcome
}

// A tally counts tests and subtests.
type tally struct {
	passed, failed, skipped int
	failures                []failure
	// matched says that -run chose something in at least one package.
	matched bool
}

// A failure is a top-level test that failed, or a package that failed outside of its tests.
type failure struct {
	pkg, test string
	step      goTest // that ran it
	diagnosis string
	// said are its first messages: a long log may be cut where they are.
	said []string
}

func (t *tally) add(other tally) {
	t.passed += other.passed
	t.failed += other.failed
	t.skipped += other.skipped
	t.failures = append(t.failures, other.failures...)
}

func (t tally) onlySkipped() bool { return t.passed == 0 && t.skipped > 0 }

func (t tally) String() string {
	if t.passed+t.failed+t.skipped == 0 {
		return ""
	}
	return fmt.Sprintf("%d passed, %d failed, %d skipped", t.passed, t.failed, t.skipped)
}

func (f failure) String() string {
	text := "FAIL " + strings.TrimSpace(f.pkg+" "+f.test)
	if f.diagnosis != "" {
		text += ": " + f.diagnosis
	}
	return strings.Join(append([]string{text}, f.said...), "\n")
}

// readEvents counts what `go test -json` wrote.
func readEvents(file string) (tally, error) {
	var t tally
	content, err := os.ReadFile(file)
	if err != nil {
		return t, fmt.Errorf("read the results: %w", err)
	}
	unmatched, said := map[string]bool{}, map[string][]string{}
	for line := range bytes.Lines(content) {
		var e struct{ Action, Package, Test, Output string }
		if json.Unmarshal(line, &e) != nil {
			continue // a test that crashes leaves other text
		}
		switch {
		case e.Test == "" && strings.HasSuffix(e.Output, "[no tests to run]\n"):
			unmatched[e.Package] = true
		case e.Action == "output" && strings.Contains(e.Output, "_test.go:") && len(said[e.Package+e.Test]) < 4:
			said[e.Package+e.Test] = append(said[e.Package+e.Test], fmt.Sprintf("    %.400s", strings.TrimSpace(e.Output)))
		case e.Action == "pass" && e.Test == "":
			t.matched = t.matched || !unmatched[e.Package]
		case e.Action == "pass":
			t.passed++
		case e.Action == "skip" && e.Test != "":
			t.skipped++
		case e.Action == "fail":
			top, _, _ := strings.Cut(e.Test, "/")
			known := slices.ContainsFunc(t.failures, func(f failure) bool { return f.pkg == e.Package && (f.test == top || top == "") })
			if !known {
				t.failures = append(t.failures, failure{pkg: e.Package, test: top, said: said[e.Package+e.Test]})
			}
			if !known || top != "" {
				t.failed++
			}
		}
	}
	return t, nil
}

// leaves returns the rows without parts that ran for o.
func (o outcome) leaves() []outcome {
	if len(o.parts) == 0 {
		return []outcome{o}
	}
	var all []outcome
	for _, part := range o.parts {
		all = append(all, part.leaves()...)
	}
	return all
}

func (o outcome) total() tally {
	var t tally
	for _, leaf := range o.leaves() {
		t.add(leaf.tests)
	}
	return t
}

// diagnose runs each failed test once more, alone, which tells one that is broken from one that
// depends on load or luck. It changes no result.
func (r runner) diagnose(ctx context.Context, o outcome) {
	const most = 8 // more failures than these are not by chance
	if len(o.total().failures) > most {
		return
	}
	for _, leaf := range o.leaves() {
		for i, f := range leaf.tests.failures {
			if !leaf.row.diagnose || f.test == "" || ctx.Err() != nil {
				continue
			}
			again := f.step
			again.name = filepath.Join("again", fmt.Sprintf("%s-%d", again.name, i))
			again.packages, again.except = f.pkg, ""
			again.flags += " -count=1 -run ^" + f.test + "$" // of two equal flags the last counts
			result := r.run(ctx, row{name: "diagnosis", about: f.test + " once more, alone", vars: leaf.row.vars, steps: []step{again}})
			switch {
			case result.tests.failed > 0:
				leaf.tests.failures[i].diagnosis = "fails again when run alone"
			case result.err == nil && result.tests.passed > 0:
				leaf.tests.failures[i].diagnosis = "passes when run alone, so it depends on load, order or luck"
			}
		}
	}
}

// summarize says what failed, and ends with a line for each part and one for the whole.
func (o outcome) summarize(w io.Writer) {
	fmt.Fprintf(w, "\n== summary of %s\n", o.row.name)
	for _, leaf := range o.leaves() {
		for _, f := range leaf.tests.failures {
			fmt.Fprintln(w, f)
		}
		if leaf.err != nil && len(leaf.tests.failures) == 0 && !errors.Is(leaf.err, errNotRun) {
			fmt.Fprintf(w, "FAIL %s: %v\n", leaf.row.name, leaf.err)
		}
	}
	out := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	for _, line := range append(slices.Clone(o.parts), o) {
		tests, verdict := line.total(), "ok"
		switch {
		case len(line.parts) == 0 && errors.Is(line.err, errNotRun):
			verdict = "not run"
		case line.err != nil:
			verdict = "FAILED"
		case tests.onlySkipped():
			verdict = "skipped"
		}
		fmt.Fprintf(out, "%s\t%s\t%v\t%v\n", line.row.name, verdict, line.took.Round(time.Second), tests)
	}
	out.Flush() //nolint:errcheck // lines for a terminal
}

// lastResults counts the tests that have run since `make test` last began.
func (r runner) lastResults() error {
	j, err := r.newJob(row{})
	if err != nil {
		return err
	}
	files, err := filepath.Glob(filepath.Join(j.vars["RESULTS"], "*.json"))
	if err != nil {
		return err
	}
	if len(files) == 0 && !r.dry {
		return fmt.Errorf("%s has no results; `make test` writes them", j.vars["RESULTS"])
	}
	var all tally
	for _, file := range files {
		t, err := readEvents(file)
		if err != nil {
			return err
		}
		all.add(t)
	}
	for _, f := range all.failures {
		fmt.Fprintln(r.out, f)
	}
	fmt.Fprintln(r.out, all)
	if all.failed > 0 && !r.dry {
		return errors.New("tests failed")
	}
	return nil
}
