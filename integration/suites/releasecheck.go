package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"text/tabwriter"
	"time"
)

// A check is a row that has to pass before a release.
type check struct {
	row string
	// part names the checks that `make release-check PART=name` runs. Each part is a job of the release workflow.
	part   string
	vars   map[string]string
	covers string // a promise or a guide
}

// releaseChecks are ordered so that what fails fast comes first.
func releaseChecks() []check {
	type vars = map[string]string
	return []check{
		{"lint", "quick", nil, "the house rules"},
		{"test-api", "quick", nil, "programs that import a release go on compiling"},
		{"test-demo", "quick", nil, "the README's demo"},
		{"test-alerts", "quick", nil, "each alert"},
		{"test-oracle", "quick", nil, "the rules are the kubelet's"},
		{"test-long", "long", nil, "released commands and data, all upgrades, and the guide Test split filesystems"},
		{"test-release", "quick", nil, "the release's files, and go install"},
		{"test-systemd-vm", "guest", nil, "install, reboot, rollback, and the upgrade by apt"},
		{"test-runtimes", "node", nil, "older runtimes: a missing fact means do nothing"},
		{"test-fills", "node", vars{"SEEDS": "20"}, "all is never called well while a pod can't write"},
		{"test-prunes", "node", nil, "a prune harms no pod"},
		{"test-cluster-first-answer", "cluster", nil, "the guide A node is full"},
		{"test-broken", "node", nil, "all is never called well on a broken node"},
		{"test-cluster-large", "cluster", nil, "looking costs no pod"},
		{"test-cluster-evicted", "cluster", nil, "the guide My pod was evicted"},
		{"test-cluster-requests", "install", nil, "following its advice costs no pod"},
		{"test-fleet", "install", nil, "the guide Watch a fleet"},
		{"test-two-disks", "install", nil, "the guide Two disks: as good as a plain mount"},
		{"test-torture-snapshotter", "node", vars{"CRASHES": "60"}, "a crash loses no layer"},
		{"test-cluster-apps", "cluster", vars{"RUNS": "1"}, "a node that would have had no incident has none"},
		{"test-cluster-random", "cluster", vars{"COUNT": "6", "NOPROXY": "3", "CASES": "random-.*"}, "the guide Reclaim and evict: no bystander is worse off"},
		{"test-e2e-node", "node", vars{"SETUPS": "crio", "SPECS": "KubeletSeparateDiskGC|Summary"}, "Kubernetes' own tests of two disks"},
		{"test-fresh-machine", "guest", nil, "the README's commands and an install, on Debian 13 and in a container"},
		{"test-guest-cgroup-v2", "guest", nil, "owners and evictions on cgroup v2"},
	}
}

// An attempt is a line of the record: a check that has run to its end.
type attempt struct {
	Row     string    `json:"row"`
	Commit  string    `json:"commit"`
	Passed  bool      `json:"passed"`
	Ended   time.Time `json:"ended"`
	Seconds float64   `json:"seconds"`
	Tests   string    `json:"tests,omitempty"`
}

// A releaseCheck runs the checks on the checkout's commit, and keeps their results in a folder.
type releaseCheck struct {
	runner
	dir    string
	commit string
	part   string // empty for the whole release check
	mu     sync.Mutex
	record []attempt // guarded by mu while checks run
	// sameCode says of each commit in the record whether it differs from this one only in documents.
	sameCode map[string]bool
}

// code selects the files whose change outdates a result. Tests take commands from the README, a suite
// writes outcomes.jsonl, and performance.md is the template of a page.
func code() []string {
	return []string{"--", ".", ":!CONTRIBUTING.md", ":!docs/*.md", ":!docs/*.png", ":!*/outcomes.jsonl", ":!integration/bench/performance.md"}
}

// checkRelease runs each check that has no result for this code yet. One that ONLY names runs in any case.
// With PART, only the checks of that part are run and judged.
func (r runner) checkRelease(ctx context.Context, checks []check) error {
	chosen, err := r.chooser()
	if err != nil {
		return err
	}
	c := releaseCheck{runner: r, dir: cmp.Or(r.getenv("RECORD"), "dist/release-check"), part: r.getenv("PART")}
	checks, err = checksOfPart(checks, c.part)
	if err != nil {
		return err
	}
	checks, err = r.expand(checks)
	if err != nil {
		return err
	}
	if r.dry {
		for _, one := range checks {
			fmt.Fprintf(r.out, "%s # part %s: %s\n", one.command(), one.part, one.covers)
		}
		return nil
	}
	if err := c.open(ctx); err != nil {
		return err
	}
	due := slices.DeleteFunc(slices.Clone(checks), func(one check) bool {
		return !chosen(one.row) || r.getenv("ONLY") == "" && len(c.attempts(one, true)) > 0
	})
	if err := c.runAll(ctx, due); err != nil {
		return err
	}
	var summary bytes.Buffer
	err = c.summarize(io.MultiWriter(r.out, &summary), checks)
	return errors.Join(err, os.WriteFile(filepath.Join(c.dir, "summary.txt"), summary.Bytes(), 0o644))
}

// partNames returns the name of each part once, in the order of the checks.
func partNames(checks []check) []string {
	var names []string
	for _, c := range checks {
		if !slices.Contains(names, c.part) {
			names = append(names, c.part)
		}
	}
	return names
}

// checksOfPart returns the checks of the named part, or all checks if the name is empty.
func checksOfPart(checks []check, name string) ([]check, error) {
	if name == "" {
		return checks, nil
	}
	names := partNames(checks)
	if !slices.Contains(names, name) {
		return nil, fmt.Errorf("the release check has no part %q: set PART to one of %s", name, strings.Join(names, ", "))
	}
	inAnotherPart := func(c check) bool { return c.part != name }
	return slices.DeleteFunc(slices.Clone(checks), inAnotherPart), nil
}

// expand replaces a row that runs other rows by those rows, so that a stop loses only one of them.
func (r runner) expand(checks []check) (all []check, _ error) {
	for _, c := range checks {
		w, err := r.find(c.row)
		if err != nil {
			return nil, err
		}
		if len(w.parts) == 0 {
			all = append(all, c)
		}
		for _, name := range w.parts {
			all = append(all, check{name, c.part, c.vars, c.covers})
		}
	}
	return all, nil
}

func (c check) command() string {
	var vars []string
	for name, value := range c.vars {
		vars = append(vars, name+"="+quote(value))
	}
	slices.Sort(vars)
	return strings.Join(append([]string{"make", c.row}, vars...), " ")
}

func (c *releaseCheck) recordFile() string { return filepath.Join(c.dir, "record.jsonl") }

func (c *releaseCheck) git(ctx context.Context, args ...string) (string, error) {
	quiet := c.runner
	quiet.errs = io.Discard
	return (&job{runner: quiet}).ask(ctx, "", append([]string{"git"}, args...)...)
}

// head is the checkout's commit, if its code is that commit's.
func (c *releaseCheck) head(ctx context.Context) (string, error) {
	changed, err := c.git(ctx, append([]string{"status", "--porcelain"}, code()...)...)
	if err != nil || changed != "" {
		return "", errors.Join(errors.New("the release check needs a checkout without changes: commit them first\n"+changed), err)
	}
	return c.git(ctx, "rev-parse", "--short=12", "HEAD")
}

func (c *releaseCheck) open(ctx context.Context) (err error) {
	if c.commit, err = c.head(ctx); err != nil {
		return err
	}
	text, err := os.ReadFile(c.recordFile())
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	c.sameCode = map[string]bool{c.commit: true}
	for line := range bytes.Lines(text) {
		var a attempt
		if err := json.Unmarshal(line, &a); err != nil {
			return fmt.Errorf("read %s: %w; delete that line", c.recordFile(), err)
		}
		if c.record = append(c.record, a); !c.sameCode[a.Commit] {
			_, differs := c.git(ctx, append([]string{"diff", "--quiet", a.Commit, c.commit}, code()...)...)
			c.sameCode[a.Commit] = differs == nil
		}
	}
	return os.MkdirAll(c.dir, 0o755)
}

// attempts are those at a check, either with this code or with other code.
func (c *releaseCheck) attempts(one check, sameCode bool) []attempt {
	return slices.DeleteFunc(slices.Clone(c.record), func(a attempt) bool { return a.Row != one.row || c.sameCode[a.Commit] != sameCode })
}

// runAll starts the checks in order: each alone, but two at a time of those that mostly wait.
func (c *releaseCheck) runAll(ctx context.Context, checks []check) (failed error) {
	ended := make(chan error)
	running, allWait := 0, false
	for _, one := range checks {
		w, err := c.find(one.row)
		for failed = errors.Join(failed, err); running > 1 || running == 1 && (!allWait || !w.waits); running-- {
			failed = errors.Join(failed, <-ended)
		}
		if failed != nil || ctx.Err() != nil {
			break
		}
		running, allWait = running+1, w.waits
		go func() { ended <- c.run(ctx, one, w) }()
	}
	for range running {
		failed = errors.Join(failed, <-ended)
	}
	return failed
}

// run records a check's result, unless it is interrupted. The error is not the check's.
func (c *releaseCheck) run(ctx context.Context, one check, w row) error {
	log, err := os.Create(filepath.Join(c.dir, one.row+".log"))
	if err != nil {
		return err
	}
	r := c.runner
	r.out, r.errs = io.MultiWriter(r.out, log), io.MultiWriter(r.errs, log)
	// A variable of the caller's must not make a check smaller.
	r.getenv = func(name string) string {
		if slices.ContainsFunc(w.vars, func(v variable) bool { return v.name == name }) {
			return one.vars[name]
		}
		return c.getenv(name)
	}
	result := r.run(ctx, w)
	interrupted := ctx.Err() != nil
	r.diagnose(ctx, result)
	result.summarize(r.out)
	if err := log.Close(); err != nil || interrupted {
		return err
	}
	if now, err := c.head(context.WithoutCancel(ctx)); err != nil || now != c.commit {
		return errors.Join(fmt.Errorf("the checkout has changed during %s, so its result does not count: run this again", one.row), err)
	}
	a := attempt{
		Row: one.row, Commit: c.commit, Passed: result.err == nil && !result.tests.onlySkipped(),
		Ended: time.Now().UTC(), Seconds: result.took.Round(time.Second).Seconds(), Tests: result.tests.String(),
	}
	line, err := json.Marshal(a)
	if err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.record = append(c.record, a)
	return appendTo(c.recordFile(), append(line, '\n'))
}

// summarize writes a line for each check, and fails unless all have passed with this code at their first attempt.
func (c *releaseCheck) summarize(w io.Writer, checks []check) error {
	title := "release check of " + c.commit
	if c.part != "" {
		title += ", only the part " + c.part
	}
	fmt.Fprintf(w, "\n== %s\n", title)
	out := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	passed, total := 0, time.Duration(0)
	for _, one := range checks {
		verdict, last := c.verdict(one)
		took := time.Duration(last.Seconds) * time.Second
		if total += took; verdict == "ok" {
			passed++
		}
		fmt.Fprintf(out, "%s\t%s\t%s\t%v\t%s\n", one.row, verdict, last.Commit, took, last.Tests)
	}
	out.Flush() //nolint:errcheck // lines for a terminal
	fmt.Fprintf(w, "%d of %d checks have passed with this code; the times add up to %v\n", passed, len(checks), total)
	if passed < len(checks) {
		return fmt.Errorf("the release check is not green. Its logs are in %s; run it again for those that have not run with this code", c.dir)
	}
	return nil
}

func (c *releaseCheck) verdict(one check) (string, attempt) {
	now, earlier := c.attempts(one, true), c.attempts(one, false)
	switch failed := func(a attempt) bool { return !a.Passed }; {
	case len(now) > 0 && failed(now[len(now)-1]):
		return "FAILED", now[len(now)-1]
	case slices.ContainsFunc(now, failed):
		return "FAILED at first", now[len(now)-1]
	case len(now) > 0:
		return "ok", now[len(now)-1]
	case len(earlier) == 0:
		return "not run", attempt{}
	case failed(earlier[len(earlier)-1]):
		return "failed with other code", earlier[len(earlier)-1]
	}
	return "ok with other code", earlier[len(earlier)-1]
}
