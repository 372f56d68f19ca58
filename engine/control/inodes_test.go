package control

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/engine"
)

// Each image has 3 000 inodes. The threshold is 5 000, and the margin 2 000.
func TestOnlyAsManyImagesAsTheInodesTake(t *testing.T) {
	t.Parallel()
	for free, want := range map[uint64][]string{4000: {"image a"}, 1000: {"image a", "image b"}} {
		w := begin(t, world{available: 50 * gib, images: sizes{"a": gib, "b": gib, "c": gib, "d": gib}})
		w.observed = func(o *Observed) {
			o.Config.Thresholds = append(o.Config.Thresholds, threshold(engine.NodeFSInodesFree, 5000))
			o.Input.Summary.NodeFS.Inodes, o.Input.Summary.NodeFS.InodesFree = new(uint64(100_000)), new(free+3000*uint64(len(w.done)))
		}
		w.run(time.Minute)
		if w.did(want...); len(w.records[0].Steps[0].Items) != 4 || w.records[0].Steps[0].Deleted() != len(want) {
			t.Errorf("recorded %+v", w.records[0].Steps)
		}
	}
}

// A pod makes 500 files a second, and each image takes a second to free 100 inodes.
func TestNoEvictionWaitsForAReclaimThatLosesInodes(t *testing.T) {
	t.Parallel()
	w := begin(t, world{available: 50 * gib, images: sizes{}, pods: sizes{"writer": gib}})
	for i := range 50 {
		w.images[fmt.Sprint(i)] = gib
	}
	began := w.now
	w.observed = func(o *Observed) {
		made := uint64(500 * (int(w.now.Sub(began).Seconds()) + len(w.done)))
		o.Config.Thresholds = append(o.Config.Thresholds, threshold(engine.NodeFSInodesFree, 50_000))
		o.Input.Summary.NodeFS.Inodes, o.Input.Summary.NodeFS.InodesFree = new(uint64(200_000)), new(100_000-made+100*uint64(len(w.done)))
		for i := range o.Input.Summary.Pods {
			o.Input.Summary.Pods[i].Containers[0].RootFS.InodesUsed = new(made)
		}
		o.Input.Unattributed = append(o.Input.Unattributed, engine.Unattributed{Signal: engine.NodeFSInodesFree})
	}
	for range 180 {
		if w.run(time.Second); len(w.evictions) > 0 {
			break
		}
	}
	if at := slices.Index(w.done, "pod writer"); at < 1 || at > 20 { // one image in each pass of the first seconds
		t.Errorf("done %q", w.done)
	}
}

// A pod makes 200 files a second, and each image takes 6 s to free 100 inodes. Deleting begins half a margin, or
// 10 s, before the threshold. The eviction is decided within one deletion of its time, and does not wait for all images.
func TestAnEarlyReclaimThatLosesInodesDelaysNoEviction(t *testing.T) {
	t.Parallel()
	w := begin(t, world{available: 50 * gib, images: sizes{"a": gib, "b": gib, "c": gib, "d": gib, "e": gib}, pods: sizes{"writer": gib}, slow: 6 * time.Second})
	began := w.now
	made := func() uint64 { return uint64(w.now.Sub(began).Milliseconds() / 5) }
	w.observed = func(o *Observed) {
		forecast(firstHorizon)(o)
		o.Config.Thresholds = append(o.Config.Thresholds, threshold(engine.NodeFSInodesFree, 50_000))
		o.Input.Summary.NodeFS.Inodes, o.Input.Summary.NodeFS.InodesFree = new(uint64(200_000)), new(90_000-made()+100*uint64(len(w.done)))
		for i := range o.Input.Summary.Pods {
			o.Input.Summary.Pods[i].Containers[0].RootFS.InodesUsed = new(made())
		}
		o.Input.Unattributed = append(o.Input.Unattributed, engine.Unattributed{Signal: engine.NodeFSInodesFree})
	}
	for i := 0; i < 300 && len(w.evictions) == 0; i++ {
		w.run(time.Second)
	}
	if len(w.evictions) == 0 || w.evictions[0].Eviction.Available < 50_000-(5+6)*200 || w.done[0] != "image a" || len(w.images) == 0 {
		t.Errorf("done %q, evictions %+v", w.done, w.evictions)
	}
}
