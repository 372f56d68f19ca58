package view

import (
	"strings"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// TestWriteStep: a step says what it is to free and, once it has run, what it has freed.
func TestWriteStep(t *testing.T) {
	t.Parallel()
	size := int64(3 << 29)
	for actual, want := range map[*int64]string{
		nil:   "  sha256:1  unused  1.5Gi\nunused images: 1 to delete, to free 1.5Gi\n",
		&size: "  sha256:1  unused  1.5Gi  freed 1.5Gi\nunused images: 1 to delete, to free 1.5Gi, freed 1.5Gi\n",
	} {
		var out strings.Builder
		step := record.Step{Kind: engine.UnusedImages, Items: []record.Item{{ID: "sha256:1", Rule: "GAP-25", ExpectedBytes: &size, ActualBytes: actual}}}
		if writeStep(termtext.NewWriter(&out), step, nil); out.String() != want {
			t.Errorf("got %q, want %q", &out, want)
		}
	}
}

// TestPlanSaysWhatStays: what goes has its name, and what stays the reason, or when it can go.
func TestPlanSaysWhatStays(t *testing.T) {
	t.Parallel()
	now, gain := time.Unix(1_000_000, 0), int64(1<<20)
	image := func(id string, age time.Duration) garbage.Image {
		return garbage.Image{ID: id, FirstSeen: now.Add(-age)}
	}
	plan := Plan{{
		Signal: engine.ImageFSAvailable, Names: map[string]string{"sha256:1": "build:41", "sha256:2": "web:2"},
		Steps: []record.Step{
			{Kind: engine.DeadContainers, Containers: &record.ContainerChoice{Containers: []garbage.Container{{ID: "c", State: garbage.Running}}}},
			{Kind: engine.UnusedImages, Items: []record.Item{{ID: "sha256:1", Rule: "GAP-25", ExpectedBytes: &gain}}, Images: &record.ImageChoice{
				Policy: garbage.ImagePolicy{MinAge: 2 * time.Minute},
				Known:  garbage.Images{"sha256:1": image("sha256:1", time.Hour), "sha256:2": image("sha256:2", time.Minute), "sha256:3": image("sha256:3", time.Hour), "sha256:4": image("sha256:4", time.Hour)},
				InUse:  map[string]bool{"sha256:3": true, "sha256:4": true}, Kept: map[string]string{"sha256:4": "it can't be pulled again"},
			}},
		},
	}}
	var out strings.Builder
	if err := plan.WriteText(&out, now); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"no container has ended", "  build:41  unused  1.0Mi\n", "web:2 can be deleted in 1m0s, when it is 2m0s old", "sha256:4 stays: it can't be pulled again", "kept: 1 in use",
	} {
		if !strings.Contains(out.String(), want) {
			t.Errorf("%q is not in\n%s", want, out.String())
		}
	}
}
