package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"go.yaml.in/yaml/v3"
)

const (
	// hostedLimit is the time after which a hosted runner ends a job.
	hostedLimit = 6 * time.Hour
	// coldStart is an upper estimate of what a new machine adds on two cores: packages, all peers, and Go's empty caches.
	coldStart = time.Hour
	// slowdown is how many times slower than the estimates a runner may be.
	slowdown = 2
)

// A workflowJob has the keys of a job in .github/workflows that the tests look at.
type workflowJob struct {
	Needs    string
	Strategy struct {
		Matrix map[string][]string
	}
	Container struct {
		Options string
	}
	TimeoutMinutes int `yaml:"timeout-minutes"`
	Steps          []struct {
		Run  string
		Uses string
		With map[string]string
	}
}

func readJob(t *testing.T, file, name string) workflowJob {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(checkout, ".github", "workflows", file))
	if err != nil {
		t.Fatal(err)
	}
	var workflow struct {
		Jobs map[string]workflowJob
	}
	if err := yaml.Unmarshal(text, &workflow); err != nil {
		t.Fatal(err)
	}
	found, ok := workflow.Jobs[name]
	if !ok {
		t.Fatalf("%s has no job %s", file, name)
	}
	return found
}

func TestEachCheckIsInOnePart(t *testing.T) {
	t.Parallel()
	checks, err := runner{table: table()}.expand(releaseChecks())
	if err != nil {
		t.Fatal(err)
	}
	partOf := map[string]string{}
	for _, c := range checks {
		if c.part == "" {
			t.Errorf("%s is in no part", c.row)
		}
		if other, listed := partOf[c.row]; listed {
			t.Errorf("%s runs twice: in the parts %s and %s", c.row, other, c.part)
		}
		partOf[c.row] = c.part
	}
}

func TestTheReleaseWorkflowRunsEachPartOnce(t *testing.T) {
	t.Parallel()
	const part = "${{ matrix.part }}"
	checkJob := readJob(t, "release.yaml", "check")
	want := map[string][]string{"part": partNames(releaseChecks())}
	if diff := cmp.Diff(want, checkJob.Strategy.Matrix, cmpopts.SortSlices(strings.Compare)); diff != "" {
		t.Errorf("the matrix in release.yaml (-parts of releaseChecks +workflow):\n%s", diff)
	}
	// Jobs with the same key would share the first job's peers, and a second upload under the same name fails.
	uniqueInput := map[string]string{"actions/cache": "key", "actions/upload-artifact": "name"}
	var commands []string
	for _, s := range checkJob.Steps {
		if strings.HasPrefix(s.Run, "make") {
			commands = append(commands, s.Run)
		}
		action, _, _ := strings.Cut(s.Uses, "@")
		input, hasOne := uniqueInput[action]
		if hasOne && !strings.Contains(s.With[input], part) {
			t.Errorf("the %s of %s is the same for all parts: %q", input, action, s.With[input])
		}
	}
	if diff := cmp.Diff([]string{"make release-check PART=" + part}, commands); diff != "" {
		t.Errorf("what the job makes (-want +got):\n%s", diff)
	}
	if needs := readJob(t, "release.yaml", "files").Needs; needs != "check" {
		t.Errorf("the release's files wait for %q, want the job check", needs)
	}
}

// estimate adds up the times of the checks' rows. That errs on the long side: some checks run a smaller version of
// their row, and some run in pairs.
func estimate(t *testing.T, checks []check) time.Duration {
	t.Helper()
	r := runner{table: table()}
	checks, err := r.expand(checks)
	if err != nil {
		t.Fatal(err)
	}
	asDuration := strings.NewReplacer(" min", "m", " h", "h", "seconds", "1m")
	var total time.Duration
	for _, c := range checks {
		w, err := r.find(c.row)
		if err != nil {
			t.Fatal(err)
		}
		takes, err := time.ParseDuration(asDuration.Replace(w.takes))
		if err != nil {
			t.Fatalf("%s takes %q, want a time such as \"5 min\" or \"1 h\"", w.name, w.takes)
		}
		total += takes
	}
	return total
}

func fitsFromAColdStart(t *testing.T, checks []check, j workflowJob) {
	t.Helper()
	limit := min(time.Duration(j.TimeoutMinutes)*time.Minute, hostedLimit)
	cold := coldStart + estimate(t, checks)
	t.Logf("%v from a cold start, in a job of %v", cold, limit)
	if slowdown*cold > limit {
		t.Errorf("want at most %v, so that a slow runner ends in time too: move a check to another part", limit/slowdown)
	}
}

func TestEachJobEndsInTime(t *testing.T) {
	t.Parallel()
	t.Run("make test", func(t *testing.T) {
		t.Parallel()
		fitsFromAColdStart(t, []check{{row: "test"}}, readJob(t, "test.yaml", "test"))
	})
	for _, name := range partNames(releaseChecks()) {
		t.Run("part "+name, func(t *testing.T) {
			t.Parallel()
			checks, err := checksOfPart(releaseChecks(), name)
			if err != nil {
				t.Fatal(err)
			}
			fitsFromAColdStart(t, checks, readJob(t, "release.yaml", "check"))
		})
	}
}

func TestBothWorkflowsTestInTheSameKindOfContainer(t *testing.T) {
	t.Parallel()
	test := readJob(t, "test.yaml", "test").Container.Options
	release := readJob(t, "release.yaml", "check").Container.Options
	if test != release {
		t.Errorf("test.yaml has the options %q, and release.yaml %q", test, release)
	}
	if !slices.Contains(strings.Fields(test), "--init") {
		t.Errorf("without --init nothing reaps orphans, and tests that wait for the end of a process fail: %q", test)
	}
}
