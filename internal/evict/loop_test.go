package evict

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/internal/policy"
)

// gibs are the sizes of images or pods, by name.
type gibs = map[string]int64

// takes is a deletion that takes some time.
func takes(d time.Duration) func(context.Context) error {
	return func(ctx context.Context) error { wait.For(ctx, d, nil); return ctx.Err() }
}

// A pod is being evicted when another loop takes over. The first does not wait for the pod, the second
// does, and evicts no other.
func TestAnEvictionIsAwaitedAfterARestart(t *testing.T) {
	t.Parallel()
	n := &loopNode{available: 2, images: gibs{"a": 1}, pods: gibs{"greedy": 30, "modest": 1}, holds: true}
	n.play(t, func() {
		n.after(policy.PassWithin+5*time.Second, "image a", "pod greedy")
		n.is(engine.Pressure, "greedy")
		if c := n.loop.Status().Counts; c.Deleted != 1 || c.GainedBytes != 1<<30 || c.ExpectedBytes != 1<<30 || c.Evicted != 0 || c.Acted != 2 {
			t.Errorf("counted %+v", c)
		}
		n.stop()
		n.start()
		n.after(5*time.Second, "image a", "pod greedy", "await greedy")
		n.is(engine.Pressure, "greedy")
		n.with(func() { n.holds = false })
		n.after(time.Minute, "image a", "pod greedy", "await greedy")
		n.is(engine.Calm)
		if c := n.loop.Status().Counts; c.Evicted != 1 || len(c.Causes) != 1 {
			t.Errorf("in the end it counted %+v", c)
		}
	})
}

// Only a pod that stays counts as a failed eviction, and not one that has ended by itself or that its budget keeps.
// None of them counts as evicted.
func TestFailedEvictionsAreCounted(t *testing.T) {
	t.Parallel()
	for err, want := range map[error]int64{errors.New("not allowed to"): 1, control.ErrGone: 0, control.ErrBudget: 0} {
		n := &loopNode{available: 2, pods: gibs{"greedy": 30}, evictError: err}
		n.play(t, func() {
			n.after(0, "pod greedy")
			if s := n.loop.Status(); s.Counts.EvictionsFailed != want || s.Counts.Evicted > 0 || len(s.Leaving) > 0 {
				t.Errorf("%v: counted %+v, leaving %q", err, s.Counts, s.Leaving)
			}
		})
	}
}

// A pause stops everything at once: an image deletion and an eviction that is just beginning. The
// loop still decides, and continues when the pause is over.
func TestAPauseStopsAllAtOnce(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		images                  gibs
		victim                  string
		before, during, resumed []string
	}{
		{gibs{"a": 20}, "greedy", nil, nil, []string{"image a"}},
		{nil, "untouched", []string{"pod untouched"}, []string{"pod untouched"}, []string{"pod untouched", "pod untouched"}},
		{nil, "greedy", []string{"pod greedy"}, []string{"pod greedy", "await greedy"}, []string{"pod greedy", "await greedy"}},
	} {
		n := &loopNode{available: 2, images: tc.images, pods: gibs{tc.victim: 30, "modest": 1}, holds: true, deleting: takes(5 * time.Second)}
		n.play(t, func() {
			if tc.images == nil {
				n.after(policy.PassWithin - time.Millisecond) // the kubelet has a pass first
			}
			n.after(time.Second, tc.before...)
			n.pause(true)
			n.after(time.Minute, tc.during...)
			if s := n.loop.Status(); s.Pass.Decision.Outcome != engine.Pressure || s.Counts.EvictionsFailed > 0 {
				t.Errorf("status %+v", s)
			}
			n.with(func() { n.holds = false })
			n.after(time.Second, tc.during...)
			n.pause(false)
			n.after(time.Minute, tc.resumed...)
			n.is(engine.Calm)
		})
	}
}

// A second pod at once uses the space that the first one freed: it is evicted as soon as the first
// one's files are deleted, or, where that is unknown, when the wait for that space ends.
func TestGAP17_WhatCameAndWasTakenIsNotAwaited(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		remains Remains
		want    time.Duration
	}{
		{func(ctx context.Context) bool { return wait.For(ctx, 20*time.Second, nil) }, 20 * time.Second},
		{func(ctx context.Context) bool { return !wait.For(ctx, 3*time.Second, nil) }, 30 * time.Second},
		{nil, 30 * time.Second},
	} {
		n := &loopNode{available: 5, pods: gibs{"first": 60, "second": 20}, taken: 60, remains: tc.remains}
		n.play(t, func() {
			n.after(policy.PassWithin+tc.want-time.Millisecond, "pod first")
			n.after(2*time.Second, "pod first", "pod second")
		})
	}
}

// A reclaim that keeps failing is in the status, and is logged once: the log is on the disk that is full.
func TestAFailureIsLoggedOnce(t *testing.T) {
	t.Parallel()
	away := fmt.Errorf("%w: containerd is away", control.ErrUnknown)
	for _, errs := range [][2]error{{away, nil}, {nil, away}} {
		core, logged := observer.New(zap.WarnLevel)
		n := &loopNode{available: 9, images: gibs{"a": 5}, pods: gibs{"greedy": 30}, planError: errs[0], deleteError: errs[1], log: zap.New(core)}
		n.play(t, func() {
			if n.after(time.Minute); !strings.Contains(n.loop.Status().Held, "containerd is away") || logged.Len() != 1 {
				t.Errorf("held by %q, logged %d times", n.loop.Status().Held, logged.Len())
			}
			n.with(func() { n.planError, n.deleteError = nil, nil })
			if n.after(2*time.Second, "image a"); n.loop.Status().Held != "" {
				t.Errorf("held by %q", n.loop.Status().Held)
			}
		})
	}
}

// While the node can't be observed the status says so, and the saved state is left as it is.
func TestAProblemIsInTheStatus(t *testing.T) {
	t.Parallel()
	n := &loopNode{available: 2, pods: gibs{"greedy": 30}, observeError: errors.New("no layout")}
	n.play(t, func() {
		n.after(time.Minute)
		n.with(func() {
			if s := n.loop.Status(); s.Problem != "no layout" || s.Pass != nil || n.saved != nil {
				t.Errorf("status %+v, saved %s", s, n.saved)
			}
			n.observeError = nil
		})
		if n.after(2*time.Second, "pod greedy"); n.loop.Status().Problem != "" {
			t.Errorf("status %+v", n.loop.Status())
		}
	})
}

// A panic in a pass reaches the caller of Run, although leftovers are collected in the background.
func TestAPanicEndsTheLoop(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := &loopNode{t: t, available: 2, images: gibs{"a": 20}, leftovers: map[engine.Reclaim]time.Duration{"orphans": time.Hour}}
		n.deleting = func(context.Context) error { panic("a bug") }
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		defer func() {
			if p := recover(); p == nil || ctx.Err() != nil {
				t.Errorf("panic %v, context %v", p, ctx.Err())
			}
		}()
		n.newLoop().Run(ctx)
	})
}
