package simulate

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"go.yaml.in/yaml/v3"

	"github.com/cleave-cri/cleave/engine/sim"
	"github.com/cleave-cri/cleave/lab/scenario"
)

const predictionsFolder = "testdata/predictions"

// prediction is what happens in a scenario with cleave.
type prediction struct {
	// Deleted are the images of the scenario's start that no pod uses, and that are deleted.
	Deleted []string `yaml:"deleted"`
	// Evicted are the pods that cleave or the kubelet evicts once they run.
	Evicted []string `yaml:"evicted"`
	// Pressure is "none", "brief" for less than two minutes of DiskPressure, or "long".
	Pressure string `yaml:"pressure"`
}

// TestThePolicyIsPredictable plays scenarios whose outcomes were predicted from docs/policy.md alone. The predictions
// are model-labelled. A change of the policy that fails here needs a new page, new scenarios and new predictions.
func TestThePolicyIsPredictable(t *testing.T) {
	t.Parallel()
	const scenarios, leastRight = 20, 18
	text, err := os.ReadFile(filepath.Join(predictionsFolder, "predicted.txt"))
	if err != nil {
		t.Fatal(err)
	}
	var predicted map[string]prediction
	if err := yaml.Unmarshal(text, &predicted); err != nil || len(predicted) != scenarios {
		t.Fatalf("%d predictions, want %d: %v", len(predicted), scenarios, err)
	}
	right := 0
	for file, want := range predicted {
		got := outcomeOf(t, filepath.Join(predictionsFolder, file))
		anyOrder := cmpopts.SortSlices(func(a, b string) bool { return a < b })
		if diff := cmp.Diff(want, got, anyOrder, cmpopts.EquateEmpty()); diff != "" {
			t.Logf("%s (-predicted +played):\n%s", file, diff)
			continue
		}
		right++
	}
	t.Logf("%d of %d predictions are right", right, scenarios)
	if right < leastRight {
		t.Errorf("want at least %d", leastRight)
	}
}

func outcomeOf(t *testing.T, file string) (p prediction) {
	t.Helper()
	s, err := scenario.Load(file)
	if err != nil {
		t.Fatal(err)
	}
	w := World(s)
	r, err := sim.Play(w, sim.CleaveProfile)
	if err != nil {
		t.Fatal(err)
	}
	for i, image := range w.Images {
		used := slices.ContainsFunc(w.Pods, func(pod sim.Pod) bool {
			return slices.ContainsFunc(pod.Containers, func(c sim.Container) bool { return c.Image == i })
		})
		if !used && slices.Contains(r.ImagesRemoved, image.Name) {
			p.Deleted = append(p.Deleted, image.Name)
		}
	}
	p.Evicted = slices.Compact(slices.Sorted(slices.Values(r.Evicted)))
	switch {
	case r.DiskPressure == 0:
		p.Pressure = "none"
	case r.DiskPressure < 2*time.Minute:
		p.Pressure = "brief"
	default:
		p.Pressure = "long"
	}
	return p
}

func TestThePolicyFitsOnOnePage(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../docs/policy.md")
	if err != nil || len(page) > 5000 {
		t.Errorf("it has %d bytes, want at most 5000: %v", len(page), err)
	}
}
