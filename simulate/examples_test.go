package simulate

import (
	"bytes"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/engine/sim"
	"github.com/cleave-cri/cleave/lab/scenario"
)

var update = flag.Bool("update", false, "write the outcomes in docs/examples/README.md again")

const folder = "../docs/examples"

func examples(t testing.TB) []string {
	t.Helper()
	files, err := filepath.Glob(folder + "/*.yaml")
	if err != nil || len(files) < 12 {
		t.Fatalf("%d examples, %v", len(files), err)
	}
	return files
}

// unhelped are the examples that show a limit of cleave: the same pods are evicted as without it.
var unhelped = []string{"container-limit.yaml", "host-process.yaml"}

// TestExamples plays each example under both profiles, with the same settings. Each has expectations
// for both, and the outcomes must differ unless the example is listed as unhelped.
func TestExamples(t *testing.T) {
	t.Parallel()
	for _, file := range examples(t) {
		t.Run(filepath.Base(file), func(t *testing.T) {
			t.Parallel()
			s, err := scenario.Load(file)
			if err != nil {
				t.Fatal(err)
			}
			var shown []string
			results := map[sim.Profile]*sim.Result{}
			for _, profile := range []sim.Profile{sim.KubeletProfile, sim.CleaveProfile} {
				o, err := Play(s, profile)
				if err != nil {
					t.Fatal(err)
				}
				if !o.Expected || len(o.Unexpected) > 0 {
					t.Errorf("%s: expects anything: %t; not as expected: %q", profile, o.Expected, o.Unexpected)
				}
				if len(o.Settings) > 0 {
					t.Errorf("set for %s alone: %q", profile, o.Settings)
				}
				results[profile] = o.Result
				shown = append(shown, fmt.Sprint(Summary(o.Result)))
			}
			if slices.Contains(unhelped, filepath.Base(file)) {
				if diff := cmp.Diff(results[sim.KubeletProfile].Evicted, results[sim.CleaveProfile].Evicted); diff != "" {
					t.Errorf("evicted (-kubelet +cleave):\n%s", diff)
				}
				return
			}
			if shown[0] == shown[1] {
				t.Error("both profiles come to the same")
			}
			// The expectations for one profile must not hold for the other: otherwise they would
			// not cover the difference.
			kubelet, cleave := s.Expect["kubelet"], s.Expect["cleave"]
			swapped := 0
			for profile, expect := range map[sim.Profile]scenario.Expect{sim.KubeletProfile: cleave, sim.CleaveProfile: kubelet} {
				if len(Check(expect, results[profile])) > 0 {
					swapped++
				}
			}
			if swapped == 0 {
				t.Error("what is expected does not tell the profiles apart")
			}
		})
	}
}

// TestExamplesReadme compares docs/examples/README.md with the real output: each example has a
// section that ends with the output of `--compare`.
func TestExamplesReadme(t *testing.T) {
	t.Parallel()
	readme := folder + "/README.md"
	text, err := os.ReadFile(readme)
	if err != nil {
		t.Fatal(err)
	}
	got := string(text)
	for _, file := range examples(t) {
		name := filepath.Base(file)
		_, section, ok := strings.Cut(got, "\n## "+name+"\n")
		if !ok {
			t.Errorf("README.md has no section %s", name)
			continue
		}
		section, _, _ = strings.Cut(section, "\n## ")
		explanation, _, _ := strings.Cut(section, "\n```\n")
		var out bytes.Buffer
		if err := Run(&out, file, Options{Compare: true}); err != nil {
			t.Error(err)
		}
		want := explanation + "\n```\n" + strings.TrimRight(out.String(), "\n") + "\n```\n"
		if strings.TrimRight(section, "\n") != strings.TrimRight(want, "\n") {
			if !*update {
				t.Errorf("README.md, %s (-README +real): %s", name, cmp.Diff(section, want))
			}
			got = strings.Replace(got, section, strings.TrimRight(want, "\n")+"\n", 1)
		}
	}
	if *update {
		if err := os.WriteFile(readme, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	for line := range strings.Lines(got) {
		if name, ok := strings.CutPrefix(strings.TrimSpace(line), "## "); ok && !slices.Contains(examples(t), filepath.Join(folder, name)) {
			t.Errorf("README.md has a section %s, and there is no such file", name)
		}
	}
}

// TestExamplesCanBeReplayed replays all decisions of all examples from their records.
func TestExamplesCanBeReplayed(t *testing.T) {
	t.Parallel()
	for _, file := range examples(t) {
		if filepath.Base(file) == "container-limit.yaml" { // nothing is decided in it
			file = "testdata/whole-container-limit.yaml"
		}
		t.Run(filepath.Base(file), func(t *testing.T) {
			t.Parallel()
			var written bytes.Buffer
			if err := Run(new(bytes.Buffer), file, Options{Compare: true, Record: &written}); err != nil {
				t.Fatal(err)
			}
			reader, n := record.NewReader(&written), 0
			for {
				r, err := reader.Next()
				if err != nil {
					break
				}
				differences, err := record.Replay(r)
				if err != nil || len(differences) > 0 {
					t.Fatalf("record %d: %v, %v", reader.Line(), differences, err)
				}
				n++
			}
			if n == 0 {
				t.Error("nothing was recorded")
			}
		})
	}
}
