package evict

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
)

var oneImage = control.Target{Kind: engine.UnusedImages, NeedBytes: 1, Urgency: control.Pressure}

// The routine and the requested collection are counted and recorded, a dry run is not. Each ends when
// enough has come free.
func TestCollections(t *testing.T) {
	t.Parallel()
	n := &loopNode{available: 50, images: gibs{"a": 1, "b": 1, "c": 1, "d": 1, "e": 1}, collectAbove: 40}
	n.play(t, func() {
		n.after(control.CollectPeriod+time.Second, "image a", "image b")
		if steps, err := n.loop.Collect(n.t.Context(), true); err != nil || len(steps) != 1 || len(steps[0].Items) != 3 || steps[0].Items[0].ID != "c" {
			t.Errorf("it would do %+v, %v", steps, err)
		}
		n.after(0, "image a", "image b")
		if steps, err := n.loop.Collect(n.t.Context(), false); err != nil || len(steps) != 1 || len(steps[0].Items) != 3 || steps[0].Deleted() != 2 {
			t.Errorf("it did %+v, %v", steps, err)
		}
		n.after(0, "image a", "image b", "image c", "image d")
		if s := n.loop.Status(); s.Counts.Deleted != 4 || s.Counts.GainedBytes != 4<<30 || s.Counts.ExpectedBytes != 4<<30 || len(s.Notes) != keptNotes || s.Notes[0].ID != "b" {
			t.Errorf("counted %+v, noted %+v", s.Counts, s.Notes)
		}
	})
	var recorded []string
	for _, r := range n.records {
		recorded = append(recorded, fmt.Sprintf("%v %s %d %d", *r.Collection, r.Steps[0].Items[0].ID, r.Steps[0].FreedBytes()>>30, r.Input.Now.Second()))
	}
	if want := []string{"{unused images false} a 2 10", "{unused images true} c 2 11"}; !slices.Equal(recorded, want) {
		t.Errorf("recorded %q, want %q", recorded, want)
	}
}

// A requested collection lets a pass that has to act in between, and keeps routine ones from beginning.
func TestPressureDoesNotWaitForARequestedCollection(t *testing.T) {
	t.Parallel()
	n := &loopNode{available: 50, images: gibs{"a": 0, "b": 1}, pods: gibs{"greedy": 30}, collectAbove: 40, deleting: takes(15 * time.Second)}
	n.play(t, func() {
		ended := make(chan error)
		go func() { _, err := n.loop.Collect(n.t.Context(), false); ended <- err }()
		n.after(12 * time.Second)
		n.with(func() { n.available, n.pods["greedy"] = 0, 80; delete(n.images, "b") }) // the pass finds no image, and can't wait
		n.after(4*time.Second, "image a", "pod greedy")
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
}

// A loop that ends reports what its routine collection has deleted so far.
func TestAnInterruptedCollectionIsRecorded(t *testing.T) {
	t.Parallel()
	n := &loopNode{available: 50, images: gibs{"a": 1, "b": 1}, collectAbove: 40, deleting: takes(time.Minute)}
	n.play(t, func() { n.after(90*time.Second, "image a") })
	if len(n.records) != 1 || n.records[0].Steps[0].Deleted() != 1 {
		t.Errorf("recorded %+v", n.records)
	}
}

// Nothing is deleted on request, or as a leftover, unless this process may act. A dry run is always allowed.
func TestCollectionsNeedPermission(t *testing.T) {
	t.Parallel()
	for _, want := range []error{ErrObserves, ErrPaused, ErrNotActing} {
		n := &loopNode{available: 50, images: gibs{"a": 1}, collectAbove: 40, dryRun: errors.Is(want, ErrObserves), leftovers: map[engine.Reclaim]time.Duration{"orphans": time.Hour}}
		n.play(t, func() {
			if n.pause(errors.Is(want, ErrPaused)); errors.Is(want, ErrNotActing) {
				n.stop()
			}
			_, ahead := n.loop.ReclaimNow(n.t.Context(), oneImage, "")
			if _, err := n.loop.Collect(n.t.Context(), false); !errors.Is(err, want) || !errors.Is(ahead, want) {
				t.Errorf("%v and %v, want %v", err, ahead, want)
			}
			if steps, err := n.loop.Collect(n.t.Context(), true); err != nil || len(steps) != 2 || len(steps[0].Items) != 1 {
				t.Errorf("a dry run: %+v, %v", steps, err)
			}
			n.after(time.Minute)
		})
		if len(n.records) > 0 {
			t.Errorf("recorded %+v", n.records)
		}
	}
}

// Those who ask for a collection recover from its panic. Later ones and passes are not locked out.
func TestAPanicInACollectionLeavesNoLock(t *testing.T) {
	t.Parallel()
	n := &loopNode{available: 50, images: gibs{"a": 1, "b": 1}, deleting: func(context.Context) error { panic("a bug") }}
	n.play(t, func() {
		ctx, cancel := context.WithTimeout(n.t.Context(), time.Second)
		defer cancel()
		func() {
			defer func() { n.deleting = nil; t.Log(recover()) }()
			t.Error(n.loop.ReclaimNow(ctx, oneImage, ""))
		}()
		if _, err := n.loop.ReclaimNow(ctx, oneImage, "(before a pull)"); err != nil {
			t.Error(err)
		}
		n.after(0, "image a")
	})
	if len(n.records) != 1 || n.records[0].Collection.Name != "unused images (before a pull)" {
		t.Errorf("recorded %+v", n.records)
	}
}
