package control

import (
	"fmt"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/engine"
)

// pullDisk has so many MiB available. Pulls are stopped at 110, and room is made down to 120.
func pullDisk(available int64) PullDisk {
	return PullDisk{Signal: engine.ImageFSAvailable, Layers: true, Guarded: true, Available: available << 20, Hard: 100 << 20, Highest: 100 << 20, Margin: 20 << 20}
}

func TestWatchPulls(t *testing.T) {
	t.Parallel()
	now := time.Unix(1e9, 0)
	wrote := func(image string, n int64) Pull {
		return Pull{Image: image, Written: PullSize{UnpackBytes: n << 20}}.Saw(pullDisk(409))
	}
	large, exempt := wrote("a", 300), wrote("a", 300)
	exempt.Exempt = true
	for name, tc := range map[string]struct {
		pulls     []Pull
		available int64
		busy      bool
		want      string
	}{
		"at the line":              {[]Pull{large}, 110, false, "not due"},
		"below the line":           {[]Pull{large}, 109, false, "free 11 for 0"},
		"while deleting":           {[]Pull{large}, 55, true, "not due"},
		"below half of the line":   {[]Pull{large}, 54, true, "cancel 0"},
		"nothing left to delete":   {[]Pull{large.Exhausted(pullDisk(0), now)}, 109, false, "cancel 0"},
		"nothing left 10 s ago":    {[]Pull{large.Exhausted(pullDisk(0), now.Add(-10*time.Second))}, 109, false, "free 11 for 0"},
		"exempt":                   {[]Pull{exempt}, 54, false, "start over [0]"},
		"a third of the loss":      {[]Pull{wrote("a", 100)}, 109, false, "free 11 for 0"},
		"less than a third":        {[]Pull{wrote("a", 99)}, 109, false, "start over [0]"},
		"two images add up":        {[]Pull{wrote("a", 40), wrote("b", 60)}, 109, false, "free 11 for 1"},
		"one image counts once":    {[]Pull{wrote("a", 60), wrote("a", 60)}, 109, false, "start over [0 1]"},
		"idle since its new start": {[]Pull{large.StartOver(pullDisk(200))}, 109, false, "start over [0]"},
	} {
		d := pullDisk(tc.available)
		v := WatchPulls(now, tc.pulls, d, nil)
		got := fmt.Sprint("start over ", v.StartOver)
		switch {
		case !d.Due(tc.pulls, tc.busy):
			got = "not due"
		case v.Cancel != nil:
			got = fmt.Sprint("cancel ", v.Cause)
		case v.FreeBytes > 0:
			got = fmt.Sprint("free ", v.FreeBytes>>20, " for ", v.Cause)
		}
		if got != tc.want {
			t.Errorf("%s: %s, want %s", name, got, tc.want)
		}
	}
}

func TestPullTargets(t *testing.T) {
	t.Parallel()
	for layout, want := range map[engine.Layout][]engine.Reclaim{
		engine.Single:    {engine.Orphans, engine.UnusedImages, engine.DeadContainers, engine.UnusedImages, engine.OldLogs, engine.RemainingImages},
		engine.Dedicated: {engine.Orphans, engine.UnusedImages, engine.DeadContainers, engine.UnusedImages, engine.RemainingImages},
		engine.Split:     {engine.Orphans, engine.UnusedImages, engine.RemainingImages},
	} {
		d := NewPullDisk(nil, engine.ImageFSAvailable, layout, nil, layout == engine.Single)
		var got []engine.Reclaim
		for _, target := range d.Targets() {
			got = append(got, target.Kind)
		}
		if diff := cmp.Diff(want, got); diff != "" || d.Guarded == (layout == engine.Split) {
			t.Errorf("%v: guarded: %t; kinds (-want +got):\n%s", layout, d.Guarded, diff)
		}
	}
}
