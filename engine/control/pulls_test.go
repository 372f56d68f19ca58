package control

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/engine"
)

// pullDisk has so many MiB available. Deleting begins at 110 and makes room down to 120; pulls are stopped at 100.
func pullDisk(available int64) PullDisk {
	return PullDisk{Signal: engine.ImageFSAvailable, Layers: true, Guarded: true, Available: available << 20, Hard: 100 << 20, Highest: 100 << 20, Margin: 20 << 20}
}

func TestWatchPulls(t *testing.T) {
	t.Parallel()
	now := time.Unix(1e9, 0)
	wrote := func(image string, n int64) Pull {
		return Pull{Image: image, Written: PullSize{UnpackBytes: n << 20}}.Saw(pullDisk(409))
	}
	large := wrote("a", 300)
	// last is a pull for which nothing more can be deleted.
	last := func(image string, n, likely int64) Pull {
		p := wrote(image, n).Exhausted(pullDisk(0), now)
		p.Likely.UnpackBytes = likely << 20
		return p
	}
	exempt, important, holder, download := last("a", 300, 0), last("b", 200, 250), last("a", 300, 400), last("a", 300, 0)
	exempt.Exempt, important.Priority, download.Written.DownloadBytes = true, 1, 50<<20
	holder.Held = map[engine.Signal]int64{engine.ImageFSAvailable: 50 << 20}
	retry := holder
	retry.Earlier.On = pullDisk(0)
	movable := last("a", 200, 0)
	movable.Movable = true
	for name, tc := range map[string]struct {
		pulls     []Pull
		available int64
		want      string
	}{
		"at the line":                 {[]Pull{large}, 110, "not due"},
		"below the line":              {[]Pull{large}, 109, "free 11 for 0"},
		"garbage unknown":             {[]Pull{large}, 10, "free 110 for 0"},
		"at the threshold":            {[]Pull{last("a", 300, 999)}, 100, "go on"},
		"below the threshold":         {[]Pull{last("a", 300, 0)}, 99, "cancel [0]"},
		"nothing left 10 s ago":       {[]Pull{large.Exhausted(pullDisk(0), now.Add(-10*time.Second))}, 99, "free 21 for 0"},
		"others have taken its room":  {[]Pull{last("a", 200, 309)}, 50, "go on"},
		"which was too little anyway": {[]Pull{last("a", 200, 310)}, 99, "cancel [0]"},
		"the one that can move goes":  {[]Pull{movable, last("b", 200, 0)}, 99, "cancel [0]"},
		"exempt":                      {[]Pull{exempt}, 54, "go on"},
		"a third of the loss":         {[]Pull{wrote("a", 100)}, 109, "free 11 for 0"},
		"less than a third":           {[]Pull{wrote("a", 99)}, 109, "go on"},
		"after another has ended":     {[]Pull{last("a", 20, 0).StartOver(pullDisk(95))}, 90, "cancel [0]"},
		"two images add up":           {[]Pull{wrote("a", 40), wrote("b", 60)}, 109, "free 11 for 1"},
		"one image counts once":       {[]Pull{wrote("a", 60), wrote("a", 60)}, 109, "go on"},
		"room for two of four":        {[]Pull{last("a", 75, 140), last("b", 75, 140), last("c", 75, 140), last("d", 75, 140)}, 99, "cancel [2 3]"},
		"the smaller stays":           {[]Pull{last("a", 200, 250), last("b", 100, 140)}, 99, "cancel [0]"},
		"the more important stays":    {[]Pull{last("a", 100, 140), important}, 99, "cancel [0]"},
		"pods hold the room":          {[]Pull{holder}, 50, "go on"},
		"pods hold too little":        {[]Pull{holder}, 49, "cancel [0]"},
		"a retry that hardly fits":    {[]Pull{retry}, 99, "cancel [0]"},
		"its download will go":        {[]Pull{download}, 50, "go on"},
		"short without its download":  {[]Pull{download}, 49, "cancel [0]"},
	} {
		d := pullDisk(tc.available)
		d.Downloads, d.DiscardsDownloads = true, true
		v := WatchPulls(now, tc.pulls, d, nil)
		got := "go on"
		switch {
		case !d.Due(tc.pulls, false):
			got = "not due"
		case v.Cancel != nil:
			got = fmt.Sprint("cancel ", slices.Sorted(maps.Keys(v.Cancels)))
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

// Each of two cancelled pulls had written 100.
func TestRetriesAddUp(t *testing.T) {
	t.Parallel()
	retry := func(image string) Pull {
		return Pull{Image: image, Likely: PullSize{UnpackBytes: 140 << 20}, Earlier: PullRefusal{On: pullDisk(0), Written: 100 << 20}}
	}
	for available, refused := range map[int64]bool{300: false, 299: true, 99: true} {
		if r, _ := JudgePull(retry("a"), []Pull{retry("a"), retry("b"), retry("b")}, []PullDisk{pullDisk(available)}); (r != nil) != refused {
			t.Errorf("with %d available: %+v", available, r)
		}
	}
}
