package checks

import (
	"slices"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/doctor"
	"github.com/cleave-cri/cleave/internal/assessment/finding/detect"
	"github.com/cleave-cri/cleave/internal/view"
)

func TestPodsCanStartPassesOnlyWithTheKubeletsLog(t *testing.T) {
	now := time.Now()
	for _, tc := range []struct {
		name   string
		health detect.Health
		want   doctor.Level
	}{
		{"the log was read", detect.Health{At: now}, doctor.Pass},
		{"the log was not read in time", detect.Health{At: now, KubeletLogUnread: true}, doctor.Warn},
	} {
		t.Run(tc.name, func(t *testing.T) {
			results := findingResults(view.Status{Health: tc.health}, now)
			results = slices.DeleteFunc(results, func(r doctor.Result) bool { return r.Check != startCheck })
			if len(results) != 1 || results[0].Level != tc.want {
				t.Errorf("the results are %+v, want one of level %v", results, tc.want)
			}
		})
	}
}
