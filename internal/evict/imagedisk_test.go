package evict

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/record"
)

// imageNode is a loopNode whose loop only collects images. Its disk has 100 inodes, 50 of them free.
type imageNode struct {
	loopNode
	high       int
	thresholds []engine.Threshold
	watched    bool
	rulesError error
	targets    []control.Target
}

func (n *imageNode) Unwatched() (is bool) {
	n.with(func() { is = !n.watched })
	return is
}

func (n *imageNode) Rules() (garbage.ImagePolicy, []engine.Threshold, error) {
	return garbage.ImagePolicy{HighPercent: n.high, LowPercent: n.high - 5}, n.thresholds, n.rulesError
}

func (n *imageNode) Poll() (*engine.Summary, error) {
	s, err := n.loopNode.Poll()
	s.ImageFS.Inodes, s.ImageFS.InodesFree = new(uint64(100)), new(uint64(50))
	return s, err
}

func (n *imageNode) Plan(ctx context.Context, t control.Target) (record.Step, error) {
	n.with(func() { n.targets = append(n.targets, t) })
	return n.loopNode.Plan(ctx, t)
}

// play has three unused images of 1 GiB, and a pod that would be evicted.
func (n *imageNode) play(t *testing.T, paused bool, story func()) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		n.t, n.images, n.pods = t, gibs{"a": 1, "b": 1, "c": 1}, gibs{"greedy": 30}
		n.loop = n.newLoop()
		n.loop.Node, n.loop.Reclaimer = n, n
		n.pause(paused)
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		defer running.Wait()
		defer cancel()
		running.Go(func() { n.loop.RunImages(ctx, n) })
		story()
	})
}

func below(signal engine.Signal, amount int64, grace time.Duration) []engine.Threshold {
	return []engine.Threshold{{Signal: signal, Value: engine.Value{Quantity: resource.NewQuantity(amount, resource.BinarySI)}, Grace: grace}}
}

func TestImagesAreCollectedForTheKubelet(t *testing.T) {
	t.Parallel()
	enough, everything := []string{"image a", "image b"}, []string{"image a", "image b", "image c"}
	for _, tc := range []struct {
		name            string
		available       int64
		high            int
		thresholds      []engine.Threshold
		watched, paused bool
		rulesError      error
		want            []string
	}{
		{name: "IGC-14: at the high threshold", available: 15, high: 85, want: enough},
		{name: "just before it", available: 16, high: 85},
		{name: "IGC-9: the collection is off", available: 0, high: 100},
		{name: "the kubelet watches the disk", available: 15, high: 85, watched: true},
		{name: "paused", available: 15, high: 85, paused: true},
		{name: "the kubelet's settings are unknown", available: 15, high: 85, rulesError: errors.New("no kubelet")},
		{name: "IGC-20: below the threshold of imagefs", available: 4, high: 100, thresholds: below(engine.ImageFSAvailable, 5<<30, 0), want: everything},
		{name: "at that threshold", available: 5, high: 100, thresholds: below(engine.ImageFSAvailable, 5<<30, 0)},
		{name: "below it, but watched", available: 4, high: 100, thresholds: below(engine.ImageFSAvailable, 5<<30, 0), watched: true},
		{name: "below it, but paused", available: 4, high: 100, thresholds: below(engine.ImageFSAvailable, 5<<30, 0), paused: true},
		{name: "below that of nodefs", available: 4, high: 100, thresholds: below(engine.NodeFSAvailable, 5<<30, 0)},
		{name: "too few inodes", available: 50, high: 85, thresholds: below(engine.ImageFSInodesFree, 51, 0), want: everything},
		{name: "just enough inodes", available: 50, high: 85, thresholds: below(engine.ImageFSInodesFree, 50, 0)},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			n := &imageNode{high: tc.high, thresholds: tc.thresholds, watched: tc.watched, rulesError: tc.rulesError}
			n.available = tc.available
			n.play(t, tc.paused, func() {
				n.after(10*time.Minute, tc.want...)
				if recorded := len(n.records) == 1 && n.records[0].Steps[0].Deleted() == len(tc.want); recorded != (tc.want != nil) {
					t.Errorf("recorded %+v", n.records)
				}
				if problem := n.loop.Status().Uncollected; (problem != "") != (tc.rulesError != nil) {
					t.Errorf("problem %q", problem)
				}
				for _, target := range n.targets {
					if target.Kind != engine.UnusedImages && target.Kind != engine.RemainingImages {
						t.Errorf("planned %+v", target)
					}
				}
			})
		})
	}
}

func TestImagesWaitForASoftThreshold(t *testing.T) {
	t.Parallel()
	n := &imageNode{high: 100, thresholds: below(engine.ImageFSAvailable, 5<<30, time.Minute)}
	n.available = 4
	n.play(t, false, func() {
		n.after(55 * time.Second)
		n.with(func() { n.available = 5 })
		n.after(10 * time.Second)
		n.with(func() { n.available = 4 }) // the grace period begins anew
		n.after(60 * time.Second)
		n.after(10*time.Second, "image a", "image b", "image c")
	})
}

func TestACollectionEndsWhenTheKubeletWatchesAgain(t *testing.T) {
	t.Parallel()
	n := &imageNode{high: 100, thresholds: below(engine.ImageFSAvailable, 5<<30, 0)}
	n.deleting = func(context.Context) error { n.with(func() { n.watched = true }); return nil }
	n.play(t, false, func() { n.after(time.Minute, "image a") })
}

// The minimum age counts from when an image is first listed, so that must not wait until the disk is full.
func TestImagesAreListedWhileThereIsRoom(t *testing.T) {
	t.Parallel()
	n := &imageNode{high: 85}
	n.available = 90
	n.play(t, false, func() {
		if n.after(routineImagesEvery); len(n.targets) != 2 || n.targets[1].ByAge == nil || n.targets[1].ByAge.Before(time.Now()) {
			t.Errorf("planned %+v", n.targets)
		}
	})
}
