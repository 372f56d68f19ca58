package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// A step is something that a row does. Its texts are split at spaces, and ${NAME} is a variable. No
// shell reads them, so nothing is quoted.
type step interface {
	run(ctx context.Context, j *job) error
}

// A command is a program with its arguments.
type command string

func (c command) run(ctx context.Context, j *job) error { return j.each(ctx, string(c)) }

// A function is a step that is more than one command.
type function func(ctx context.Context, j *job) error

func (f function) run(ctx context.Context, j *job) error { return f(ctx, j) }

// together runs steps side by side, which suits tests that mostly wait.
type together []step

func (t together) run(ctx context.Context, j *job) error {
	errs := make([]error, len(t))
	var wg sync.WaitGroup
	for i, s := range t {
		if j.dry {
			errs[i] = s.run(ctx, j)
			continue
		}
		wg.Go(func() { errs[i] = s.run(ctx, j) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

// goTest runs tests through gotestsum, which shows each failure in full and keeps every event.
type goTest struct {
	name     string // the events are in ${RESULTS}/NAME.json
	env      string
	packages string
	except   string // packages that are left out
	flags    string // of go test
	args     string // of the test program
	brief    bool   // a line for each package, instead of all that the tests say
	noRace   bool
	// module is the folder of a module of its own. Its requirements follow those of our go.mod. It is
	// built without cgo, and so without the race detector, to share compiled packages with the peers.
	module string
}

func (g goTest) run(ctx context.Context, j *job) error {
	gotestsum, err := j.tool(ctx, "gotestsum")
	if err != nil {
		return err
	}
	packages, err := g.list(ctx, j)
	if err != nil {
		return err
	}
	events := filepath.Join(j.vars["RESULTS"], g.name+".json")
	for _, args := range [][]string{{"mkdir", "-p", filepath.Dir(events)}, {"rm", "-f", events}} {
		if err := j.exec(ctx, process{args: args}); err != nil {
			return err
		}
	}
	format := "standard-verbose"
	if g.brief {
		format = "pkgname"
	}
	p := process{dir: g.module, env: j.words(g.env), args: []string{gotestsum, "--format", format, "--format-hide-empty-pkg", "--jsonfile", events, "--"}}
	switch {
	case g.module != "":
		p.env = append(p.env, "CGO_ENABLED=0")
		p.args = slices.Concat([]string{"nice"}, p.args, []string{"-mod=mod"})
	case g.noRace:
		p.env = append(p.env, j.anyPath(), "CGO_ENABLED=0")
	default:
		// By default each program with the race detector sleeps for a second before it exits.
		p.env = append(p.env, j.anyPath(), strings.TrimSpace("GORACE=atexit_sleep_ms=0 "+j.getenv("GORACE")))
		p.args = append(p.args, "-race")
	}
	// No result comes from Go's cache. The linter does what vet would.
	p.args = slices.Concat(p.args, []string{"-count=1", "-vet=off"}, j.words(g.flags), packages, j.words(g.args))
	err = j.exec(ctx, p)
	if j.dry {
		return err
	}
	tests, readErr := readEvents(events)
	for i := range tests.failures {
		tests.failures[i].step = g
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.tests.add(tests)
	if err == nil && readErr == nil && !tests.matched {
		return fmt.Errorf("no test matches %s", process{args: j.words(g.flags)})
	}
	if err == nil && readErr == nil && tests.passed == 0 && j.getenv("CLEAVE_REQUIRE_ROOT_TESTS") == "1" {
		return fmt.Errorf("all tests of %s were skipped; their output says what they need", g.name)
	}
	return errors.Join(err, readErr)
}

// list returns the packages to test.
func (g goTest) list(ctx context.Context, j *job) ([]string, error) {
	if g.except == "" {
		return j.words(g.packages), nil
	}
	all, err := j.ask(ctx, g.packages+" without "+g.except, j.words("go list -find "+g.packages)...)
	if err != nil || j.dry {
		return []string{all}, err
	}
	others, err := j.ask(ctx, "", j.words("go list -find "+g.except)...)
	return slices.DeleteFunc(strings.Fields(all), func(p string) bool { return slices.Contains(strings.Fields(others), p) }), err
}

// anyPath is the setting with which Go's build cache also serves a checkout at another path. It
// reaches the builds that tests start, too.
func (j *job) anyPath() string {
	return "GOFLAGS=" + strings.TrimSpace(j.getenv("GOFLAGS")+" -trimpath")
}

// benchTest is a benchmark that is written as a test. It shows the figures, and all output only if
// the test fails or prints none.
type benchTest struct {
	env, packages, flags string
}

func (b benchTest) run(ctx context.Context, j *job) error {
	var out bytes.Buffer
	err := j.exec(ctx, process{env: j.words(b.env), args: j.words("go test -count=1 -v " + b.flags + " " + b.packages), out: &out})
	if j.dry {
		return err
	}
	figures := 0
	for line := range strings.Lines(out.String()) {
		if strings.HasPrefix(line, "BENCH ") || strings.HasPrefix(line, "largest: ") {
			fmt.Fprint(j.out, line)
			figures++
		} else if _, worse, ok := strings.Cut(line, "worse: "); ok {
			fmt.Fprint(j.out, "worse: ", worse)
		}
	}
	if err == nil && figures == 0 {
		err = errors.New("the benchmark printed no figures")
	}
	if err != nil {
		fmt.Fprint(j.errs, &out)
	}
	return err
}

// goBench runs Go benchmarks and prints some of their results as figures.
type goBench struct {
	packages, flags string
	figures         []figure
}

// A figure is one result of a Go benchmark.
type figure struct {
	benchmark, unit string
	format          string // NAME %f UNIT
}

func (b goBench) run(ctx context.Context, j *job) error {
	var out bytes.Buffer
	err := j.exec(ctx, process{args: j.words("go test -run ^$ " + b.flags + " " + b.packages), out: &out})
	if j.dry {
		return err
	}
	for _, f := range b.figures {
		line, missing := f.line(out.String())
		fmt.Fprint(j.out, line)
		err = errors.Join(err, missing)
	}
	if err != nil {
		fmt.Fprint(j.errs, &out)
	}
	return err
}

// line picks the figure from the output of go test.
func (f figure) line(output string) (string, error) {
	m := regexp.MustCompile(`(?m)^` + f.benchmark + `(?:-\d+)?[ \t].*[ \t](\S+) ` + regexp.QuoteMeta(f.unit) + `(?:[ \t]|$)`).FindStringSubmatch(output)
	if m == nil {
		return "", fmt.Errorf("%s reported no %s", f.benchmark, f.unit)
	}
	value, err := strconv.ParseFloat(m[1], 64)
	if err != nil {
		return "", fmt.Errorf("read %s of %s: %w", f.unit, f.benchmark, err)
	}
	return fmt.Sprintf("BENCH "+f.format+"\n", value), nil
}
