package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"
)

// A runner runs rows of its table in the current folder.
type runner struct {
	table     []row
	toolchain []string // the command
	getenv    func(string) string
	out, errs io.Writer
	dry       bool // print commands, and run none
}

func (r runner) main(ctx context.Context, args []string) error {
	if r.dry = len(args) > 0 && args[0] == "-n"; r.dry {
		args = args[1:]
	}
	if len(args) > 1 {
		return errors.New("usage: suites [-n] [NAME]")
	}
	if len(args) == 0 {
		r.list()
		return nil
	}
	var chosen row
	var err error
	switch args[0] {
	case "summary":
		return r.lastResults()
	case "release-check":
		return r.checkRelease(ctx, releaseChecks())
	case "test-all":
		chosen, err = r.all()
	default:
		chosen, err = r.find(args[0])
	}
	if err != nil {
		return err
	}
	result := r.run(ctx, chosen)
	if r.dry || isBenchmark(chosen) {
		return result.err
	}
	r.diagnose(ctx, result)
	result.summarize(r.out)
	if result.err != nil {
		return fmt.Errorf("%s failed", chosen.name)
	}
	return nil
}

func isBenchmark(w row) bool { return strings.HasPrefix(w.name, "bench-") }

// find returns the row of that name, or an error with the names that are close to it.
func (r runner) find(name string) (row, error) {
	var similar []string
	for _, w := range r.table {
		if name == w.name || slices.Contains(w.aliases, name) {
			return w, nil
		}
		if resembles(name, w.name) || slices.ContainsFunc(w.aliases, func(alias string) bool { return resembles(name, alias) }) {
			similar = append(similar, w.name)
		}
	}
	hint := ""
	if len(similar) > 0 {
		hint = " Did you mean " + strings.Join(similar, " or ") + "?"
	}
	return row{}, fmt.Errorf("there is no target %q.%s\n`make help` lists the targets, `make suites` the suites and benchmarks", name, hint)
}

// isPart reports whether another row runs w.
func (r runner) isPart(w row) bool {
	return slices.ContainsFunc(r.table, func(whole row) bool { return slices.Contains(whole.parts, w.name) })
}

// chooser says which names the patterns ONLY and SKIP choose.
func (r runner) chooser() (func(name string) bool, error) {
	only, err := regexp.Compile(r.getenv("ONLY"))
	if err != nil {
		return nil, fmt.Errorf("read ONLY: %w", err)
	}
	skip, err := regexp.Compile(r.getenv("SKIP"))
	if err != nil {
		return nil, fmt.Errorf("read SKIP: %w", err)
	}
	return func(name string) bool {
		return only.MatchString(name) && (skip.String() == "" || !skip.MatchString(name))
	}, nil
}

// all is the row of test-all.
func (r runner) all() (row, error) {
	chosen, err := r.chooser()
	if err != nil {
		return row{}, err
	}
	all := row{name: "test-all", about: "All suites in turn"}
	for _, w := range r.table {
		if !isBenchmark(w) && !r.isPart(w) && chosen(w.name) {
			all.parts = append(all.parts, w.name)
		}
	}
	if len(all.parts) == 0 {
		return row{}, errors.New("ONLY and SKIP leave no suite to run; `make suites` lists the names")
	}
	return all, nil
}

// run runs all steps or parts of a row, also after one has failed.
func (r runner) run(ctx context.Context, w row) (o outcome) {
	o.row = w
	if ctx.Err() != nil {
		o.err = errNotRun
		return o
	}
	start := time.Now()
	defer func() { o.took = time.Since(start) }()
	fmt.Fprintf(r.errs, "== %s: %s\n", w.name, w.about)
	j, err := r.newJob(w)
	if err == nil {
		err = j.setUp(ctx, w)
	}
	if o.err = err; err != nil {
		return o
	}
	for _, s := range w.steps {
		o.err = errors.Join(o.err, s.run(ctx, j))
	}
	o.tests = j.tests
	for _, name := range w.parts {
		part, err := r.find(name)
		if err == nil {
			result := r.run(ctx, part)
			o.parts = append(o.parts, result)
			err = result.err
		}
		o.err = errors.Join(o.err, err)
	}
	return o
}

// newJob gives the variables of a row their values. Every row has CURDIR and RESULTS.
func (r runner) newJob(w row) (*job, error) {
	here, err := os.Getwd()
	if err != nil {
		return nil, err
	}
	j := &job{runner: r, vars: map[string]string{"CURDIR": here}}
	for _, v := range append([]variable{{name: "RESULTS", preset: "dist/tests"}}, w.vars...) {
		value := r.getenv(v.name)
		if value == "" {
			value = v.preset
		}
		if r.dry && v.about != "" {
			fmt.Fprintf(r.out, "# %s=%s: %s\n", v.name, quote(value), v.about)
		}
		// These go to tests, which run in the folders of their packages.
		if (v.name == "RESULTS" || v.name == "CLEAVE") && !filepath.IsAbs(value) {
			value = filepath.Join(here, value)
		}
		j.vars[v.name] = value
	}
	return j, nil
}

// setUp installs and builds what a row needs.
func (j *job) setUp(ctx context.Context, w row) error {
	var commands []process
	if w.root {
		if os.Geteuid() != 0 && !j.dry {
			fmt.Fprintf(j.errs, "%s: not root, so what needs mounts, containerd or cgroups is skipped\n", w.name)
		}
		commands = append(commands, process{args: slices.Concat(j.toolchain, []string{"check"})})
		commands = append(commands, process{args: slices.Concat(j.toolchain, []string{"deps"})})
	}
	if w.distro != "" {
		commands = append(commands, process{args: slices.Concat(j.toolchain, []string{"deps", w.distro})})
	}
	if w.build {
		commands = append(commands, process{args: []string{"make", "-s", "build"}})
	}
	if len(w.peers) > 0 {
		commands = append(commands, process{args: slices.Concat(j.toolchain, []string{"get"}, w.peers), out: io.Discard})
	}
	for _, p := range commands {
		if err := j.exec(ctx, p); err != nil {
			return err
		}
	}
	if w.prepare != nil {
		return w.prepare.run(ctx, j)
	}
	return nil
}
