package loop

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
)

const (
	gib      = int64(1) << 30
	capacity = 100 * gib
	// short is the threshold for deletions and evictions.
	short = 10 * gib
)

func TestREC6_ReclaimThatIsEnoughSparesThePod(t *testing.T) {
	t.Parallel()
	w := &world{available: 9 * gib, images: map[string]int64{"a": 5 * gib, "b": 5 * gib}, pods: map[string]int64{"greedy": 30 * gib}}
	run(t, w, w.parts(), func(t *testing.T, k *Loop) {
		time.Sleep(time.Minute) //nolint:forbidigo // in synctest
		equal(t, "done", w.done(), "image a")
		w.with(func() {
			if len(w.records) == 0 {
				t.Fatal("nothing is recorded")
			}
			if w.wanted.Forecast {
				t.Error("the threshold is met, and the request says that it is for a forecast")
			}
			r := w.records[0]
			if r.Verdict == nil || !r.Verdict.Resolved || len(r.Steps) != 3 || r.Decision.Victim == nil {
				t.Errorf("recorded %+v, verdict %+v", r.Steps, r.Verdict)
			}
		})
		s := k.Status()
		if s.Counts.Deleted != 1 || s.Counts.GainedBytes != 5*gib || s.Counts.ExpectedBytes != 5*gib || s.Counts.Evicted != 0 || s.Outcome != engine.Calm {
			t.Errorf("status %+v", s)
		}
	})
}

func TestSYN29_APodGoesIfReclaimWasNotEnough(t *testing.T) {
	t.Parallel()
	w := &world{available: 2 * gib, images: map[string]int64{"a": gib}, pods: map[string]int64{"greedy": 30 * gib, "modest": gib}, holds: true}
	run(t, w, w.parts(), func(t *testing.T, k *Loop) {
		time.Sleep(5 * time.Second) //nolint:forbidigo // in synctest
		// It is being evicted: no other pod is meanwhile.
		equal(t, "done", w.done(), "image a", "pod greedy")
		if s := k.Status(); len(s.Leaving) != 1 || s.Leaving[0] != "greedy" {
			t.Errorf("status %+v", s)
		}
		close(w.stays)
		time.Sleep(time.Minute) //nolint:forbidigo // in synctest
		equal(t, "done", w.done(), "image a", "pod greedy")
		if s := k.Status(); len(s.Leaving) != 0 || s.Counts.Evicted != 1 || s.Outcome != engine.Calm {
			t.Errorf("status %+v", s)
		}
	})
}

// With the kubelet's defaults a soft threshold gives no more grace than a hard one, but it respects
// disruption budgets.
func TestSYN29_ASoftEvictionIsToldAsOne(t *testing.T) {
	t.Parallel()
	for grace, hard := range map[time.Duration]bool{0: true, time.Second: false} {
		w := &world{available: 2 * gib, pods: map[string]int64{"greedy": 30 * gib}}
		p := w.parts()
		p.Config = func(in engine.Input) (Setup, error) {
			s, err := setup(in)
			s.Config.Thresholds[0].Grace = grace
			return s, err
		}
		run(t, w, p, func(t *testing.T, _ *Loop) {
			time.Sleep(time.Minute) //nolint:forbidigo // in synctest
			equal(t, "done", w.done(), "pod greedy")
			w.with(func() {
				if !slices.Equal(w.hard, []bool{hard}) {
					t.Errorf("with a grace of %s hard was %v", grace, w.hard)
				}
			})
		})
	}
}

// A reclaim takes minutes, and the ranking is from before it.
func TestNoPodIsEvictedByAnOldRanking(t *testing.T) {
	t.Parallel()
	w := &world{available: 2 * gib, images: map[string]int64{"a": gib}, pods: map[string]int64{"greedy": 30 * gib, "modest": gib}, slow: time.Minute}
	run(t, w, w.parts(), func(t *testing.T, _ *Loop) {
		time.Sleep(2 * time.Minute) //nolint:forbidigo // in synctest
		equal(t, "done", w.done(), "image a", "pod modest")
	})
}

func TestAPodThatStaysIsToldAgain(t *testing.T) {
	t.Parallel()
	w := &world{available: 2 * gib, pods: map[string]int64{"greedy": 30 * gib}, evictError: errors.New("the API server is away")}
	p := w.parts()
	p.Config = func(in engine.Input) (Setup, error) {
		s, err := setup(in)
		s.Config.Options.BreakStorms = false
		return s, err
	}
	run(t, w, p, func(t *testing.T, _ *Loop) {
		time.Sleep(3 * time.Second) //nolint:forbidigo // in synctest
		if got := w.done(); len(got) < 2 {
			t.Errorf("done: %q", got)
		}
		w.with(func() { w.evictError = nil })
		time.Sleep(time.Minute) //nolint:forbidigo // in synctest
		w.with(func() {
			if len(w.pods) != 0 {
				t.Error("the pod is still there")
			}
			// The end of each eviction is recorded with its outcome.
			var ends []record.Departure
			for _, r := range w.records {
				if d := r.Departure; d != nil {
					ends = append(ends, *d)
					if r.Pass() || r.Input.Now.Before(d.Told) || d.Told.IsZero() || d.UID != "greedy" || d.Namespace != "shop" || d.ExpectedBytes == nil || *d.ExpectedBytes != 30*gib {
						t.Errorf("recorded %+v", r)
					}
				}
			}
			if n := len(ends); n < 3 || ends[0].Error != "the API server is away" || ends[0].ActualBytes != nil || ends[n-1].Error != "" || *ends[n-1].ActualBytes != 30*gib {
				t.Errorf("recorded %+v", ends)
			}
		})
	})
}

// A pod that ended by itself counts neither as a failed nor as a successful eviction, and its space
// is awaited like any other's.
func TestGAP17_APodThatWentByItself(t *testing.T) {
	t.Parallel()
	w := &world{available: 5 * gib, pods: map[string]int64{"first": 60 * gib, "second": 20 * gib}, evictError: fmt.Errorf("evict it: %w", ErrGone)}
	run(t, w, w.parts(), func(t *testing.T, k *Loop) {
		time.Sleep(time.Second) //nolint:forbidigo // in synctest
		w.with(func() { delete(w.pods, "first") })
		time.Sleep(20 * time.Second) //nolint:forbidigo // in synctest
		equal(t, "done", w.done(), "pod first")
		w.with(func() {
			i := slices.IndexFunc(w.records, func(r record.Record) bool { return r.Departure != nil })
			if i < 0 || w.records[i].Departure.Error != "" || w.records[i].Departure.UID != "first" {
				t.Errorf("recorded %+v", w.records)
			}
		})
		if c := k.Status().Counts; c.EvictionsFailed != 0 {
			t.Errorf("counted %+v", c)
		}
	})
}

// Failed evictions are retried less and less often, and don't count towards the limits: otherwise
// thirty of them, within moments, would forbid all evictions of the next hour.
func TestEvictionsThatFailDontUseUpTheBounds(t *testing.T) {
	t.Parallel()
	w := &world{available: 2 * gib, pods: map[string]int64{"greedy": 30 * gib, "modest": gib}, evictError: errors.New("not allowed to")}
	run(t, w, w.parts(), func(t *testing.T, _ *Loop) {
		time.Sleep(30 * time.Minute) //nolint:forbidigo // in synctest
		got := w.done()
		if len(got) < 20 || len(got) > 45 || slices.Contains(got, "pod modest") {
			t.Errorf("%d evictions were tried in 30 min: %q", len(got), got)
		}
		w.with(func() { w.evictError = nil })
		time.Sleep(2 * time.Minute) //nolint:forbidigo // in synctest
		w.with(func() {
			if _, there := w.pods["greedy"]; there || len(w.pods) != 1 {
				t.Errorf("pods that stay: %v", w.pods)
			}
		})
	})
}

// A fast fill is noticed at once, not after the pause between passes.
func TestAGlanceSeesAFastFill(t *testing.T) {
	t.Parallel()
	w := &world{available: 60 * gib, images: map[string]int64{"a": 20 * gib}, pods: map[string]int64{"greedy": 30 * gib}}
	run(t, w, w.parts(), func(t *testing.T, _ *Loop) {
		time.Sleep(30 * time.Second) //nolint:forbidigo // in synctest
		w.with(func() {
			if len(w.passes) > 10 {
				t.Errorf("%d passes in 30 s in which nothing happened", len(w.passes))
			}
			w.available = 9 * gib
		})
		time.Sleep(glancePeriod + time.Millisecond) //nolint:forbidigo // in synctest
		equal(t, "done", w.done(), "image a")
	})
}

// Glances predict a fast fill, as long before as a deletion takes.
func TestAFastFillIsSeenComing(t *testing.T) {
	t.Parallel()
	const step, every = 16 << 20, 50 * time.Millisecond // 320 MiB a second
	for _, tc := range []struct {
		name string
		lead time.Duration
		want []string
	}{
		{"ten seconds before", 10 * time.Second, []string{"image a"}},
		{"a millisecond before", time.Millisecond, nil},
	} {
		w := &world{available: short + 3*gib, images: map[string]int64{"a": 50 * gib, "b": 25 * gib}, pods: map[string]int64{"greedy": 30 * gib}}
		p := w.parts()
		p.Config = func(in engine.Input) (Setup, error) {
			s, err := setup(in)
			s.Config.Options.Forecast, s.Config.Horizon = true, tc.lead
			return s, err
		}
		run(t, w, p, func(t *testing.T, k *Loop) {
			time.Sleep(time.Second) //nolint:forbidigo // in synctest
			for range 32 {          // a sixth of the way: 8 s are left, more than an eviction needs
				w.with(func() { w.available -= step })
				time.Sleep(every) //nolint:forbidigo // in synctest
			}
			equal(t, tc.name, w.done(), tc.want...)
			w.with(func() {
				if tc.want != nil && !w.wanted.Forecast {
					t.Errorf("%s: the request does not say that it is for a forecast: %+v", tc.name, w.wanted)
				}
				for _, r := range w.records {
					if r.Decision.Outcome == engine.Foreseen && (len(r.Decision.Coming) != 1 || r.Decision.Coming[0].In > tc.lead) {
						t.Errorf("%s: %+v", tc.name, r.Decision)
					}
					if differences, err := record.Replay(r); err != nil || len(differences) > 0 {
						t.Errorf("made again: %v, %v", differences, err)
					}
				}
			})
		})
	}
}

// A pod's writes would meet the threshold within the lead of an eviction. While there are images
// enough, none is deleted for writes that may never come.
func TestReclaimDoesNotNeedTheLeadOfAnEviction(t *testing.T) {
	t.Parallel()
	const step, every = 32 << 20, 50 * time.Millisecond // 640 MiB a second
	for _, tc := range []struct {
		name   string
		images map[string]int64
		writes int64
		want   []string
	}{
		{"stops 2 GiB above the threshold", map[string]int64{"a": 3 * gib, "b": 3 * gib, "c": 3 * gib}, 6 * gib, nil},
		{"stops 1 GiB below it", map[string]int64{"a": 3 * gib, "b": 3 * gib, "c": 3 * gib}, 9 * gib, []string{"image a"}},
		{"no images", nil, 6 * gib, []string{"pod greedy"}},
	} {
		w := &world{available: short + 8*gib, images: tc.images, pods: map[string]int64{"greedy": 30 * gib}}
		p := w.parts()
		p.Config = func(in engine.Input) (Setup, error) {
			s, err := setup(in)
			s.Config.Options.Forecast, s.Config.Horizon = true, time.Second
			return s, err
		}
		p.Look = func(ctx context.Context) (engine.Input, error) {
			in, err := w.look(ctx)
			in.Unattributed = []engine.Unattributed{{Signal: engine.NodeFSAvailable}} // all usage is measured
			return in, err
		}
		run(t, w, p, func(t *testing.T, _ *Loop) {
			for range tc.writes / step {
				w.with(func() { w.available, w.pods["greedy"] = w.available-step, w.pods["greedy"]+step })
				time.Sleep(every) //nolint:forbidigo // in synctest
			}
			time.Sleep(time.Minute) //nolint:forbidigo // in synctest
			equal(t, tc.name, w.done(), tc.want...)
			w.with(func() {
				for _, r := range w.records {
					if differences, err := record.Replay(r); err != nil || len(differences) > 0 {
						t.Errorf("%s: replay: %v, %v", tc.name, differences, err)
					}
				}
			})
		})
	}
}

// After a deletion that took long, the next one begins earlier by that time, if it follows soon.
func TestTheLeadIsWhatADeletionTook(t *testing.T) {
	t.Parallel()
	const unknown = 2 * time.Second
	for _, tc := range []struct{ took, ago, want time.Duration }{
		{time.Millisecond, time.Second, leastLead}, {4 * time.Second, time.Second, 4 * time.Second}, {time.Minute, time.Second, mostLead},
		{time.Millisecond, leadFor, unknown}, {time.Minute, leadFor, unknown},
	} {
		k := New(Parts{})
		if c := k.leading(engine.Config{Horizon: unknown}); c.Horizon != unknown {
			t.Errorf("before the first: horizon %s", c.Horizon)
		}
		k.lasted, k.measured = tc.took, time.Now().Add(-tc.ago)
		if c := k.leading(engine.Config{Horizon: unknown}); c.Horizon != tc.want {
			t.Errorf("%s after one that took %s: horizon %s, want %s", tc.ago, tc.took, c.Horizon, tc.want)
		}
	}
}

// The closer a threshold, the smaller the changes that trigger a pass.
func TestNear(t *testing.T) {
	t.Parallel()
	lines := []line{{engine.NodeFSAvailable, 10, 50}}
	for available, want := range map[int64]bool{50: false, 41: false, 39: true, 10: true, 9: true, 60: false} {
		if got := near(lines, engine.Observations{engine.NodeFSAvailable: {Available: available}}); got != want {
			t.Errorf("%d available: %v, want %v", available, got, want)
		}
	}
	if near(lines, engine.Observations{}) || near(nil, engine.Observations{engine.NodeFSAvailable: {}}) {
		t.Error("what is not seen is near")
	}
}

func TestObserveDoesNothing(t *testing.T) {
	t.Parallel()
	w := &world{available: 2 * gib, images: map[string]int64{"a": gib}, pods: map[string]int64{"greedy": 30 * gib}}
	p := w.parts()
	p.Observe = true
	run(t, w, p, func(t *testing.T, k *Loop) {
		time.Sleep(time.Minute) //nolint:forbidigo // in synctest
		equal(t, "done", w.done())
		w.with(func() {
			if len(w.records) == 0 || len(w.records[0].Steps) == 0 || len(w.records[0].Evicted) != 0 {
				t.Errorf("records %+v", w.records)
			}
			if len(w.records) > 3 {
				t.Errorf("%d records of one and the same", len(w.records))
			}
		})
		if s := k.Status(); s.Outcome != engine.Pressure || s.Counts.Acted != 0 || s.Threshold == "" {
			t.Errorf("status %+v", s)
		}
	})
}

// `cleave gc` also reaches a loop that observes.
func TestObserveDoesNothingWhenAsked(t *testing.T) {
	t.Parallel()
	w := &world{available: 50 * gib, images: map[string]int64{"a": gib}}
	p := w.parts()
	p.Observe, p.Collectors = true, []Collector{tidy{w}}
	run(t, w, p, func(t *testing.T, k *Loop) {
		if _, err := k.Collect(t.Context(), false); !errors.Is(err, ErrObserves) {
			t.Errorf("asked to tidy up: %v, want ErrObserves", err)
		}
		steps, err := k.Collect(t.Context(), true)
		if err != nil || len(steps) != 1 || len(steps[0].Items) != 1 {
			t.Errorf("a dry run: %+v, %v", steps, err)
		}
		equal(t, "done", w.done())
	})
}

// A plan that fails is repeated some times; no pod is evicted before that.
func TestNoPodIsEvictedForAPlanThatDidNotHold(t *testing.T) {
	t.Parallel()
	w := &world{available: 9 * gib, images: map[string]int64{"a": 5 * gib}, pods: map[string]int64{"greedy": 30 * gib}, runError: errors.New("it is in use now")}
	run(t, w, w.parts(), func(t *testing.T, _ *Loop) {
		time.Sleep(glancePeriod) //nolint:forbidigo // in synctest
		w.with(func() { w.runError = nil })
		time.Sleep(time.Minute) //nolint:forbidigo // in synctest
		equal(t, "done", w.done(), "image a")
	})
	w = &world{available: 9 * gib, images: map[string]int64{"a": 5 * gib}, pods: map[string]int64{"greedy": 30 * gib}, runError: errors.New("it can't be deleted")}
	run(t, w, w.parts(), func(t *testing.T, _ *Loop) {
		time.Sleep(time.Minute) //nolint:forbidigo // in synctest
		equal(t, "done", w.done(), "pod greedy")
	})
}

// While it can't be determined what may be deleted, because the runtime does not answer, no pod is
// evicted, however long that takes, and the reason is reported.
func TestNoPodIsEvictedWhileNothingIsKnown(t *testing.T) {
	t.Parallel()
	away := fmt.Errorf("%w: containerd is away", ErrUnknown)
	for _, when := range []string{"planned", "carried out"} {
		w := &world{available: 9 * gib, images: map[string]int64{"a": 5 * gib}, pods: map[string]int64{"greedy": 30 * gib}}
		if w.runError = away; when == "planned" {
			w.runError, w.planError = nil, away
		}
		p := w.parts()
		core, logged := observer.New(zap.WarnLevel)
		p.Log = zap.New(core)
		run(t, w, p, func(t *testing.T, k *Loop) {
			time.Sleep(time.Minute) //nolint:forbidigo // in synctest
			equal(t, when, w.done())
			if s := k.Status(); !strings.Contains(s.Held, "containerd is away") || s.Outcome != engine.Pressure {
				t.Errorf("status %+v", s)
			}
			if n := logged.Len(); n != 1 {
				t.Errorf("%s: the same was logged %d times in a minute: the log is on the disk that is full", when, n)
			}
			w.with(func() {
				if n := len(w.passes); n > 75 {
					t.Errorf("%d passes in a minute in which nothing could be done", n)
				}
				w.runError, w.planError = nil, nil
			})
			time.Sleep(2 * time.Second) //nolint:forbidigo // in synctest
			equal(t, when, w.done(), "image a")
			if s := k.Status(); s.Held != "" {
				t.Errorf("status %+v", s)
			}
		})
	}
}

// A plan that fails for another reason than a missing fact, such as a log folder that can't be
// read, does not block evictions for ever.
func TestAPlanThatCantBeMadeDoesNotBlockForEver(t *testing.T) {
	t.Parallel()
	w := &world{available: 9 * gib, planError: errors.New("the folder of logs is a symlink"), pods: map[string]int64{"greedy": 30 * gib}}
	run(t, w, w.parts(), func(t *testing.T, k *Loop) {
		time.Sleep(glancePeriod) //nolint:forbidigo // in synctest
		equal(t, "done at once", w.done())
		time.Sleep(time.Minute) //nolint:forbidigo // in synctest
		equal(t, "done", w.done(), "pod greedy")
		if s := k.Status(); s.Held != "" {
			t.Errorf("status %+v", s)
		}
	})
}

// While a pod is evicted for one disk, which takes minutes, images are deleted on another disk that
// is short, too; evictions for that one wait.
func TestTwoDisksAreShortAtOnce(t *testing.T) {
	t.Parallel()
	w := &world{available: gib, pods: map[string]int64{"greedy": 30 * gib}, holds: true}
	other := &world{available: 50 * gib, images: map[string]int64{"a": 5 * gib, "b": 5 * gib}, pods: map[string]int64{}}
	p := w.parts()
	p.Reclaimers[engine.UnusedImages] = images{other}
	p.Glance = func(ctx context.Context) (engine.Observations, error) {
		seen, err := w.glance(ctx)
		images, err2 := other.glance(ctx)
		seen[engine.ImageFSAvailable] = images[engine.NodeFSAvailable]
		return seen, errors.Join(err, err2)
	}
	p.Look = func(ctx context.Context) (engine.Input, error) {
		in, err := w.look(ctx)
		images, err2 := other.look(ctx)
		in.Layout = &engine.Detected{ImageApart: true, ContainerOffNode: true}
		in.Summary.ImageFS, in.Summary.ContainerFS = images.Summary.NodeFS, images.Summary.NodeFS
		for i := range in.Summary.Pods {
			c := &in.Summary.Pods[i].Containers[0]
			c.Logs, c.RootFS = c.RootFS, nil
		}
		return in, errors.Join(err, err2)
	}
	p.Config = func(in engine.Input) (Setup, error) {
		s, err := setup(in)
		of := s.Config.Thresholds[0]
		of.Signal = engine.ImageFSAvailable
		s.Config.Thresholds = append(s.Config.Thresholds, of)
		return s, err
	}
	run(t, w, p, func(t *testing.T, k *Loop) {
		time.Sleep(5 * time.Second) //nolint:forbidigo // in synctest
		equal(t, "done on the first disk", w.done(), "pod greedy")
		equal(t, "done on the other", other.done())
		other.with(func() { other.available = 8 * gib })
		time.Sleep(2 * time.Second) //nolint:forbidigo // in synctest
		equal(t, "done on the first disk", w.done(), "pod greedy")
		equal(t, "done on the other", other.done(), "image a")
		if c := k.Status().Counts; c.Deleted != 1 || c.GainedBytes != 5*gib || c.Evicted != 1 {
			t.Errorf("counted %+v", c)
		}
		w.with(func() {
			var recorded int
			for _, r := range w.records {
				if len(r.Steps) > 0 && r.Decision.Threshold.Signal != engine.NodeFSAvailable { // imagefs or containerfs, which are one filesystem here
					recorded++
					if len(r.Evicted) > 0 || r.Decision.Victim != nil {
						t.Errorf("recorded %+v", r)
					}
				}
				if differences, err := record.Replay(r); err != nil || len(differences) > 0 {
					t.Errorf("made again: %v, %v", differences, err)
				}
			}
			if recorded != 1 {
				t.Errorf("%d records of the other disk", recorded)
			}
		})
		close(w.stays)
	})
}

// While freed space is used again at once, images are deleted one after the other without a pause,
// and no pod is evicted before the last of them.
func TestADiskThatFillsUpFasterThanItIsFreed(t *testing.T) {
	t.Parallel()
	w := &world{available: 9 * gib, images: map[string]int64{}, pods: map[string]int64{"greedy": 90 * gib}, eats: 4 * gib}
	for _, id := range []string{"a", "b", "c", "d", "e", "f"} {
		w.images[id] = 4 * gib
	}
	began := time.Now()
	run(t, w, w.parts(), func(t *testing.T, _ *Loop) {
		began = time.Now()
		time.Sleep(2 * time.Second) //nolint:forbidigo // in synctest
		w.with(func() {
			if n := len(w.calls); n != 7 || w.calls[6] != "pod greedy" {
				t.Errorf("done %q", w.calls)
			}
			if took := w.evicted.Sub(began); took > time.Second {
				t.Errorf("the pod went after %s", took)
			}
		})
	})
}

// A second pod at once uses the space that the first one freed: it is evicted as soon as the first
// one's files are deleted, or, where that is unknown, when the wait for that space ends.
func TestGAP17_WhatCameAndWasTakenIsNotAwaited(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		remains func(engine.Eviction) Remains
		want    time.Duration
	}{
		"nothing is left":    {func(engine.Eviction) Remains { return func(context.Context) bool { return rests(3 * time.Second) } }, 3 * time.Second},
		"it stays":           {func(engine.Eviction) Remains { return func(context.Context) bool { return !rests(3 * time.Second) } }, 30 * time.Second},
		"always not known":   {nil, 30 * time.Second},
		"unknown of the pod": {func(engine.Eviction) Remains { return nil }, 30 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := &world{available: 5 * gib, pods: map[string]int64{"first": 60 * gib, "second": 20 * gib}, taken: 60 * gib}
			parts := w.parts()
			parts.Remains = tc.remains
			run(t, w, parts, func(t *testing.T, _ *Loop) {
				began := time.Now()
				rests(time.Second)
				equal(t, "done", w.done(), "pod first")
				w.with(func() { w.taken = 0 })
				rests(time.Minute)
				equal(t, "done", w.done(), "pod first", "pod second")
				w.with(func() {
					if took := w.evicted.Sub(began); took < tc.want || took > tc.want+2*time.Second {
						t.Errorf("the second went after %s, want %s", took, tc.want)
					}
				})
			})
		})
	}
}

// rests lets virtual time pass.
func rests(d time.Duration) bool {
	time.Sleep(d) //nolint:forbidigo // in synctest
	return true
}

// The sooner a line is met at the present speed, the sooner the next glance.
func TestSoon(t *testing.T) {
	t.Parallel()
	lines := []line{{engine.NodeFSAvailable, 1000, 9000}}
	at := func(available int64) engine.Observations {
		return engine.Observations{engine.NodeFSAvailable: {Available: available}}
	}
	now := time.Now()
	for _, tc := range []struct {
		name          string
		before, after int64
		want          time.Duration
	}{
		{"nothing moves", 9000, 9000, glancePeriod},
		{"it gets more", 5000, 9000, glancePeriod},
		{"far away", 9000, 8999, glancePeriod},
		{"in 40 ms", 3000, 1800, 20 * time.Millisecond},
		{"at any moment", 3000, 1001, glanceLeast},
		{"it is met", 3000, 900, glancePeriod},
	} {
		if got := soon(lines, glimpse{now, at(tc.before)}, glimpse{now.Add(60 * time.Millisecond), at(tc.after)}); got != tc.want {
			t.Errorf("%s: %s, want %s", tc.name, got, tc.want)
		}
	}
	if got := soon(lines, glimpse{}, glimpse{now, at(1001)}); got != glancePeriod {
		t.Errorf("after the first glance: %s", got)
	}
}

// After pressure has ended, a plan that failed in the last pass is no reason for frequent passes,
// and neither is an old line.
func TestTheHurryEnds(t *testing.T) {
	t.Parallel()
	count := func(w *world) (n int) {
		w.with(func() { n = len(w.passes) })
		return n
	}
	w := &world{available: 9 * gib, images: map[string]int64{"a": 5 * gib}, runError: errors.New("it is in use now")}
	run(t, w, w.parts(), func(t *testing.T, _ *Loop) {
		time.Sleep(glancePeriod / 2) //nolint:forbidigo // in synctest
		w.with(func() { w.available = 50 * gib })
		time.Sleep(time.Second) //nolint:forbidigo // in synctest
		before := count(w)
		time.Sleep(time.Minute) //nolint:forbidigo // in synctest
		if n := count(w) - before; n > 10 {
			t.Errorf("%d passes in a calm minute after a surprise", n)
		}
	})
	w = &world{available: 50 * gib}
	run(t, w, w.parts(), func(t *testing.T, _ *Loop) {
		time.Sleep(time.Second) //nolint:forbidigo // in synctest
		w.with(func() { w.available, w.lookError = gib, errors.New("no layout") })
		time.Sleep(time.Minute) //nolint:forbidigo // in synctest
		if n := count(w); n < 50 || n > 70 {
			t.Errorf("%d passes in a minute in which nothing could be seen", n)
		}
	})
}

func TestBlindnessDecidesNothing(t *testing.T) {
	t.Parallel()
	w := &world{available: 2 * gib, pods: map[string]int64{"greedy": 30 * gib}, lookError: errors.New("no layout")}
	run(t, w, w.parts(), func(t *testing.T, k *Loop) {
		time.Sleep(time.Minute) //nolint:forbidigo // in synctest
		equal(t, "done", w.done())
		if s := k.Status(); s.Problem == "" || s.LookedAt != nil {
			t.Errorf("status %+v", s)
		}
		w.with(func() { w.lookError = nil })
		time.Sleep(engine.LongestRest + time.Second) //nolint:forbidigo // in synctest
		equal(t, "done", w.done(), "pod greedy")
		if s := k.Status(); s.Problem != "" {
			t.Errorf("status %+v", s)
		}
	})
}

// counting counts how often a kind is planned.
type counting struct {
	Reclaimer
	plans *int
}

func (c counting) Plan(ctx context.Context, want Want) (record.Step, error) {
	*c.plans++
	return c.Reclaimer.Plan(ctx, want)
}

// REC-9: while nothing helps against a shortage, containerd is not asked about all images each
// second. Before an eviction it is.
func TestREC9_AReclaimThatHadNothingRests(t *testing.T) {
	t.Parallel()
	w, plans := &world{available: 2 * gib}, 0
	p := w.parts()
	p.Reclaimers[engine.UnusedImages] = counting{images{w}, &plans}
	run(t, w, p, func(t *testing.T, _ *Loop) {
		time.Sleep(time.Minute) //nolint:forbidigo // in synctest
		w.with(func() {
			if plans < 5 || plans > 8 {
				t.Errorf("images were looked for %d times in a minute of %d passes", plans, len(w.passes))
			}
			w.images, w.pods = map[string]int64{"a": 20 * gib}, map[string]int64{"greedy": 30 * gib}
		})
		time.Sleep(2 * time.Second) //nolint:forbidigo // in synctest
		equal(t, "done", w.done(), "image a")
	})
}

// The end of the loop ends what it does, and does not wait for ever for an eviction in progress.
func TestTheEndEndsAll(t *testing.T) {
	t.Parallel()
	w := &world{available: 2 * gib, pods: map[string]int64{"greedy": 30 * gib}, holds: true}
	run(t, w, w.parts(), func(t *testing.T, _ *Loop) {
		time.Sleep(time.Second) //nolint:forbidigo // in synctest
		equal(t, "done", w.done(), "pod greedy")
	})
}

// A budget or a grace period keeps a pod from soft evictions, which are tried less and less often.
// The hard threshold does not wait for the next try.
func TestAHardEvictionDoesNotWaitForSoftOnes(t *testing.T) {
	t.Parallel()
	w := &world{available: 2 * gib, pods: map[string]int64{"greedy": 30 * gib}, evictError: errors.New("a disruption budget refuses")}
	p := w.parts()
	p.Config = func(in engine.Input) (Setup, error) {
		s, err := setup(in)
		s.Config.Thresholds[0].Grace = time.Second
		s.Config.Thresholds = append(s.Config.Thresholds, engine.Threshold{Signal: engine.NodeFSAvailable, Value: engine.Value{Quantity: resource.NewQuantity(gib, resource.BinarySI)}})
		return s, err
	}
	run(t, w, p, func(t *testing.T, _ *Loop) {
		time.Sleep(5 * time.Minute) //nolint:forbidigo // in synctest
		for tries := len(w.done()); len(w.done()) == tries; {
			time.Sleep(time.Second) //nolint:forbidigo // in synctest
		}
		w.with(func() { w.available, w.evictError = gib/2, nil })
		time.Sleep(10 * time.Second) //nolint:forbidigo // in synctest
		w.with(func() {
			if len(w.pods) > 0 || !w.hard[len(w.hard)-1] {
				t.Errorf("pods that stay: %v; hard: %v", w.pods, w.hard)
			}
		})
	})
}
