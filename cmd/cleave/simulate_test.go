package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/simulate"
)

// TestSimulateRecordExplainReplay tests the whole sequence: simulate, record, explain, decide
// again.
func TestSimulateRecordExplainReplay(t *testing.T) {
	t.Parallel()
	const example = "../../docs/examples/inodes.yaml"
	records := filepath.Join(t.TempDir(), "records.jsonl")
	out, err := run(t, "simulate", example, "--profile", "kubelet", "--record", records)
	if err != nil || !strings.Contains(out, "evicts database because of nodefs.inodesFree") || !strings.Contains(out, "as expected (kubelet)") {
		t.Errorf("%v\n%s", err, out)
	}
	if out, err = run(t, "explain", records, "--pod", "cache"); err != nil || !strings.Contains(out, "the kubelet subtracts its request") {
		t.Errorf("%v\n%s", err, out)
	}
	if out, err = run(t, "replay", records); err != nil || !strings.Contains(out, " 0 otherwise") {
		t.Errorf("%v\n%s", err, out)
	}
	if _, err := run(t, "simulate", example, "--record", records); !errors.Is(err, fs.ErrExist) {
		t.Errorf("records are written over: %v", err)
	}
	whole, err := os.ReadFile(records)
	if err != nil {
		t.Fatal(err)
	}
	damaged := filepath.Join(t.TempDir(), "damaged.jsonl")
	write(t, damaged, "%s<<<<<<<\n%[1]s", whole)
	if out, err = run(t, "timeline", damaged); err == nil || out != "" {
		t.Errorf("the timeline shows a part of a damaged file: %v\n%s", err, out)
	}
	if out, err = run(t, "simulate", example, "--json", "--compare"); err != nil {
		t.Error(err)
	}
	var outcomes []simulate.Outcome
	if err := json.Unmarshal([]byte(out), &outcomes); err != nil || len(outcomes) != 2 || len(outcomes[0].Result.Evicted) != 2 || len(outcomes[1].Result.Evicted) != 1 {
		t.Errorf("%v, %s", err, out)
	}
}

func TestSimulateFails(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "scenario.yaml")
	text := "version: 1\nlasts: 1m\nfilesystems: {disk: {size: 1Gi}}\nexpect: {cleave: {evictionsAtLeast: 1}}\n"
	write(t, file, "%s", text)
	out, err := run(t, "simulate", file)
	if !errors.Is(err, simulate.ErrUnexpected) || !strings.Contains(out, "NOT AS EXPECTED (cleave): 0 evictions, expected at least 1") {
		t.Errorf("%v\n%s", err, out)
	}
	if _, err := run(t, "simulate", file, "--profile", "other"); err == nil || !strings.Contains(err.Error(), "choose kubelet or cleave") {
		t.Error(err)
	}
	records := filepath.Join(t.TempDir(), "records.jsonl")
	if _, err := run(t, "simulate", filepath.Join(t.TempDir(), "missing.yaml"), "--record", records); !errors.Is(err, fs.ErrNotExist) {
		t.Error(err)
	}
	if _, err := os.Stat(records); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a file without records is left: %v", err)
	}
	if _, err := run(t, "simulate", "--record", records); err == nil || !strings.Contains(err.Error(), "`cleave simulate` lists") {
		t.Errorf("--record without a scenario: %v", err)
	}
}

func TestSimulateListsTheFirstDifferences(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "scenario.yaml")
	rules := make([]string, 50)
	for i := range rules {
		rules[i] = fmt.Sprint("rule", i)
	}
	write(t, file, "version: 1\nlasts: 1m\nfilesystems: {disk: {size: 1Gi}}\nexpect: {cleave: {heldBackBy: [%s]}}\n", strings.Join(rules, ", "))
	out, err := run(t, "simulate", file)
	if err == nil || !strings.HasSuffix(err.Error(), "rule19; and 30 more") || !strings.HasSuffix(out, "and 30 more\n") {
		t.Errorf("%v\n%s", err, out)
	}
}

// TestBuiltInExamples: someone who has only the program can list the examples and play them.
func TestBuiltInExamples(t *testing.T) {
	t.Chdir(t.TempDir())
	write(t, "storm", "version: 1\ntitle: My own storm\nlasts: 1m\nfilesystems: {disk: {size: 1Gi}}\n")
	if err := os.Mkdir("inodes", 0o700); err != nil {
		t.Fatal(err)
	}
	const title = "Inodes run out, and the pod with the fewest files is evicted"
	for _, tc := range []struct{ args, out, err string }{
		{args: "simulate", out: title},
		{args: "simulate -o json", out: `"Name": "host-process"`},
		{args: "simulate --json", out: `"Title": "` + title},
		{args: "simulate inodes", out: title},
		{args: "simulate inodes.yaml", out: title},
		{args: "simulate ./docs/examples/inodes.yaml", out: title},
		{args: "simulate docs/lab/greedy-split.yaml", out: "as expected"},
		{args: "simulate storm", out: "My own storm"},
		{args: "simulate inodes -o json", out: `"Expected": true`},
		{args: "simulate inodes -o yaml", out: "Expected: true"},
		{args: "simulate inodes -o xml", err: "choose text, json or yaml"},
		{args: "simulate indoes", err: `did you mean "inodes"?`},
		{args: "simulate other/inodes.yaml", err: "`cleave simulate` lists"},
		{args: "lab run", out: "greedy-split"},
		{args: "lab run -o json", out: `"Name": "greedy-split"`},
		{args: "lab run --keep", err: "`cleave lab run` lists"},
		{args: "lab run --kubelet unheard-of", err: "`cleave lab run` lists"},
		{args: "lab run unheard-of -o json", err: "--output is for the list"},
	} {
		t.Run(tc.args, func(t *testing.T) {
			out, err := run(t, strings.Fields(tc.args)...)
			if (err != nil) != (tc.err != "") || !strings.Contains(fmt.Sprint(err), tc.err) || !strings.Contains(out, tc.out) {
				t.Errorf("%v, want %q and the error %q\n%.1000s", err, tc.out, tc.err, out)
			}
		})
	}
}

func TestLabListAsJSON(t *testing.T) {
	t.Setenv("TMPDIR", t.TempDir())
	if out := mustRun(t, "lab", "ls", "-o", "json"); out != "[]\n" {
		t.Errorf("without a lab: %s", out)
	}
	dir := filepath.Join(os.TempDir(), "cleave-lab", "0a1b2c3d")
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{"keep": "", "lock": "", "lab.json": `{"Layout": "split", "Pids": {"containerd": -1}}`} {
		write(t, filepath.Join(dir, name), "%s", text)
	}
	var labs []struct {
		Layout string
		Ended  []string
	}
	out := mustRun(t, "lab", "ls", "-o", "json")
	if err := json.Unmarshal([]byte(out), &labs); err != nil || fmt.Sprint(labs) != "[{split [containerd]}]" {
		t.Errorf("%v\n%s", err, out)
	}
}
