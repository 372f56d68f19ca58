package detect

import (
	"regexp"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/internal/assessment/episode"
)

func TestRepeatedImage(t *testing.T) {
	t.Parallel()
	now := time.Now()
	for _, tc := range []struct {
		name, unit string
		image      episode.RepeatedImage
		want       string
	}{
		{"it is there", "containerd", episode.RepeatedImage{Last: now, Present: true}, `image suite:1 .* 3 times in .*\nctr -n k8s.io images label sha256:aa `},
		{"it is gone", "containerd", episode.RepeatedImage{Last: now}, `\n# .*imageGCHighThresholdPercent.*\n# .*after its next pull`},
		{"it makes the disk short", "containerd", episode.RepeatedImage{Last: now, Present: true, InShortage: true}, `^.*\n# .*a larger disk.*evicted$`},
		{"another runtime", "crio", episode.RepeatedImage{Last: now, Present: true}, `^.*\n# .*imageGCHighThresholdPercent.*$`},
		{"it is pinned by now", "containerd", episode.RepeatedImage{Last: now, Present: true, Pinned: true}, `^$`},
		{"it has stopped", "containerd", episode.RepeatedImage{Last: now.Add(-7 * time.Hour)}, `^$`},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			image := tc.image
			image.ID, image.Name, image.Times, image.First = "sha256:aa", "suite:1", 3, image.Last.Add(-time.Hour)
			facts := Facts{Now: now, RepeatedImages: []episode.RepeatedImage{image}}
			facts.Health.Runtime.Unit = tc.unit
			got := ""
			for _, f := range All(facts).Of(RepeatedImage) {
				got += f.Summary
				for _, step := range f.Steps {
					got += "\n" + step.Command + "# " + step.Text
				}
			}
			if !regexp.MustCompile(tc.want).MatchString(got) {
				t.Errorf("want %s in:\n%s", tc.want, got)
			}
		})
	}
}
