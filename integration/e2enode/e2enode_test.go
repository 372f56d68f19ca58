package e2enode

import (
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

const checkout = "../.."

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestJobs(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name, setups, specs string
		want                []string
		fault               string
	}{
		{name: "the longest first", setups: "cri", specs: "^Summary|^LocalStorageEviction", want: []string{"cri/LocalStorageEviction", "cri/Summary"}},
		{name: "specs share a node", setups: "crio", specs: "figures|Summary", want: []string{"crio/Summary"}},
		{name: "only where the disks fit", specs: "figures", want: []string{"crio/Summary", "crio-evict/Summary"}},
		{name: "without cleave", setups: "containerd", specs: "Inode", want: []string{"containerd/InodeEviction"}},
		{name: "an unknown setup", setups: "cri,cri-o", fault: `no setup "cri-o"`},
		{name: "an unknown spec", specs: "MemoryEviction", fault: "no spec"},
		{name: "a spec for other disks", setups: "cri", specs: "imageFs", fault: "no spec"},
		{name: "no regular expression", specs: "(", fault: "choose specs"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			all, err := jobs(tc.setups, tc.specs)
			if (err == nil) != (tc.fault == "") || err != nil && !strings.Contains(err.Error(), tc.fault) {
				t.Fatalf("the error is %v, want %q", err, tc.fault)
			}
			var got []string
			for _, j := range all {
				got = append(got, j.name())
			}
			if diff := cmp.Diff(tc.want, got); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
		})
	}
}

func TestOutcomes(t *testing.T) {
	t.Parallel()
	it := func(container, state, message string) specReport {
		r := specReport{ContainerHierarchyTexts: []string{"[sig-node] " + container}, LeafNodeType: "It", LeafNodeText: "works", State: state, RunTime: 61e9}
		r.Failure.Message = message
		return r
	}
	j := job{setup: setup{name: "cri"}, specs: []spec{{name: "disk", focus: `\] Disk works`}}}
	for _, tc := range []struct {
		name    string
		reports []specReport
		want    []outcome
		fault   string
	}{
		{name: "passed", reports: []specReport{it("Memory", skipped, ""), it("Disk", passed, "")}, want: []outcome{{key{"cri", "disk"}, passed, "", 61, "v1"}}},
		{name: "failed", reports: []specReport{it("Disk", failed, "no\n   room")}, want: []outcome{{key{"cri", "disk"}, failed, "no room", 61, "v1"}}},
		{name: "the focus matches nothing", reports: []specReport{it("Memory", passed, "")}, fault: "matches 0 specs"},
		{name: "the focus matches two", reports: []specReport{it("Disk", passed, ""), it("Disk", failed, "")}, fault: "matches 2 specs"},
		{name: "the suite did not start", reports: []specReport{{LeafNodeType: "SynchronizedBeforeSuite", State: failed}, it("Disk", skipped, "")}, fault: "BeforeSuite failed"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			report, err := json.Marshal([]map[string]any{{"SpecReports": tc.reports}})
			check(t, err)
			got, err := outcomes(j, report, "v1")
			if (err == nil) != (tc.fault == "") || err != nil && !strings.Contains(err.Error(), tc.fault) {
				t.Fatalf("the error is %v, want %q", err, tc.fault)
			}
			if diff := cmp.Diff(tc.want, got, cmp.AllowUnexported(outcome{})); diff != "" {
				t.Errorf("(-want +got):\n%s", diff)
			}
		})
	}
}

func TestSurprise(t *testing.T) {
	t.Parallel()
	holds, listed := key{"cri", "LocalStorageEviction"}, key{"cri-evict", "LocalStorageEviction"}
	const asListed = "NodeCondition: DiskPressure not encountered"
	for _, tc := range []struct {
		name string
		o    outcome
		want bool
	}{
		{"passed", outcome{key: holds, State: passed}, false},
		{"failed", outcome{key: holds, State: failed, Message: asListed}, true},
		{"skipped itself", outcome{key: holds, State: skipped, Message: "too little disk"}, true},
		{"failed as listed", outcome{key: listed, State: failed, Message: asListed}, false},
		{"failed for another reason", outcome{key: listed, State: failed, Message: "priority 0 pod: innocent-pod failed"}, true},
		{"listed, and timed out", outcome{key: listed, State: "timedout", Message: asListed}, true},
		{"listed, and passed", outcome{key: listed, State: passed}, true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			if err := surprise(tc.o); (err != nil) != tc.want {
				t.Errorf("got %v, want a surprise: %t", err, tc.want)
			}
		})
	}
}

func TestCausesNameCellsOnce(t *testing.T) {
	t.Parallel()
	var free []key
	for _, s := range setups() {
		for _, p := range specs() {
			if p.runsOn(s) {
				free = append(free, key{s.name, p.name})
			}
		}
	}
	for _, c := range causes() {
		if says, err := regexp.Compile(c.says); err != nil || says.MatchString("") {
			t.Errorf("%q does not tell one failure from another: %v", c.says, err)
		}
		for _, k := range c.cells {
			i := slices.Index(free, k)
			if i < 0 {
				t.Fatalf("%v is no cell of the table, or is listed twice", k)
			}
			free = slices.Delete(free, i, i+1)
		}
	}
}

// A run of a part replaces its own cells, and leaves the others and the matrix's part of the page.
func TestRunsAddUp(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for _, file := range []string{recordFile, pageFile} {
		check(t, os.MkdirAll(filepath.Join(dir, filepath.Dir(file)), 0o755))
	}
	const matrix = "# The matrix\n\nIts text.\n"
	check(t, os.WriteFile(filepath.Join(dir, pageFile), []byte(matrix), 0o644))
	check(t, publish(dir, []outcome{
		{key: key{"crio", "Summary API"}, State: failed, Message: "at first"},
		{key: key{"cri", "Summary API"}, State: failed, Message: "no `figures`"},
	}))
	check(t, publish(dir, []outcome{{key: key{"crio", "Summary API"}, State: passed}}))
	page, err := os.ReadFile(filepath.Join(dir, pageFile))
	check(t, err)
	for _, want := range []string{
		matrix + "\n## ", "| Summary API | passed | **failed** (1) | not run | not run |\n", "\n1. `no 'figures'`\n", "| ImageGCNoEviction | – | not run | – | not run |\n",
	} {
		if strings.Count(string(page), want) != 1 {
			t.Errorf("want %q once in the page:\n%s", want, page)
		}
	}
}

func TestATableHasOneSetOfVersions(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for _, file := range []string{recordFile, pageFile} {
		check(t, os.MkdirAll(filepath.Join(dir, filepath.Dir(file)), 0o755))
	}
	check(t, os.WriteFile(filepath.Join(dir, pageFile), nil, 0o644))
	for _, step := range []struct {
		with   string
		setups []string
		want   string
	}{
		{"cleave 1", []string{"cri", "crio"}, "\nRun with cleave 1.\n"},
		{"cleave 2", []string{"cri"}, "\nRun with cleave 1.\n"},
		{"cleave 2", []string{"cri", "crio"}, "\nRun with cleave 2.\n"},
	} {
		var run []outcome
		for _, setup := range step.setups {
			run = append(run, outcome{key: key{setup, "Summary API"}, State: passed, With: step.with})
		}
		check(t, publish(dir, run))
		page, err := os.ReadFile(filepath.Join(dir, pageFile))
		check(t, err)
		if !strings.Contains(string(page), step.want) {
			t.Errorf("after %s in %s, want %q in the page:\n%s", step.with, step.setups, step.want, page)
		}
	}
}

// The documentation says what the last runs came to, and that is what the list expects.
func TestThePageIsTheRecord(t *testing.T) {
	t.Parallel()
	r, err := readRecord(filepath.Join(checkout, recordFile))
	check(t, err)
	page, err := os.ReadFile(filepath.Join(checkout, pageFile))
	check(t, err)
	_, ours, _ := strings.Cut(string(page), heading)
	if diff := cmp.Diff(section(r), heading+ours); diff != "" {
		t.Errorf("%s is not the page of the record; run `make test-e2e-node` (-want +got):\n%s", pageFile, diff)
	}
	for _, o := range r.inTable() {
		if err := surprise(o); err != nil {
			t.Errorf("in setup %s: %v", o.Setup, err)
		}
	}
}
