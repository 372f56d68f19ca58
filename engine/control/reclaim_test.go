package control

import (
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
)

func TestREC6_ReclaimThatIsEnoughSparesThePod(t *testing.T) {
	t.Parallel()
	w := begin(t, world{available: 9 * gib, images: sizes{"a": 5 * gib, "b": 5 * gib}, pods: sizes{"greedy": 30 * gib}})
	w.run(time.Minute)
	w.did("image a")
	w.is(engine.Calm)
	if w.deleted.Urgency != Pressure {
		t.Errorf("the threshold is met, and the target is %+v", w.deleted)
	}
	if r := w.records[0]; r.Verdict == nil || !r.Verdict.Resolved || len(r.Steps) != 1 || r.Decision.Victim == nil {
		t.Errorf("recorded %+v, verdict %+v", r.Steps, r.Verdict)
	}
}

// A reclaim that fails is repeated some times, and no pod is evicted before that. If it fails for another
// reason than a missing fact, it does not block evictions for ever.
func TestAReclaimThatFailsIsRepeated(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		planError, deleteError error
		recovers               bool
		want                   string
	}{
		{nil, errors.New("it is in use now"), true, "image a"},
		{nil, errors.New("it can't be deleted"), false, "pod greedy"},
		{errors.New("the folder of logs is a symlink"), nil, false, "pod greedy"},
	} {
		w := begin(t, world{available: 9 * gib, images: sizes{"a": 5 * gib}, pods: sizes{"greedy": 30 * gib}, planError: tc.planError, deleteError: tc.deleteError})
		w.run(PollPeriod)
		if w.did(); tc.recovers {
			w.deleteError = nil
		}
		w.run(time.Minute)
		if w.did(tc.want); w.last.Held != "" {
			t.Errorf("held by %q", w.last.Held)
		}
	}
}

// While it can't be determined what may be deleted, because the runtime does not answer, no pod is
// evicted, however long that takes, and the reason is reported.
func TestNoPodIsEvictedWhileNothingIsKnown(t *testing.T) {
	t.Parallel()
	away := fmt.Errorf("%w: containerd is away", ErrUnknown)
	for _, errs := range [][2]error{{away, nil}, {nil, away}} {
		w := begin(t, world{available: 9 * gib, images: sizes{"a": 5 * gib}, pods: sizes{"greedy": 30 * gib}, planError: errs[0], deleteError: errs[1]})
		w.run(time.Minute)
		w.did()
		if w.is(engine.Pressure); !strings.Contains(w.last.Held, "containerd is away") || w.observations > 75 {
			t.Errorf("held by %q, %d passes in a minute in which nothing could be done", w.last.Held, w.observations)
		}
		w.planError, w.deleteError = nil, nil
		w.run(2 * time.Second)
		if w.did("image a"); w.last.Held != "" {
			t.Errorf("held by %q", w.last.Held)
		}
	}
}

// While a pod is evicted for one disk, which takes minutes, images are deleted on another disk that
// is short, too; evictions for that one wait.
func TestTwoDisksAreShortAtOnce(t *testing.T) {
	t.Parallel()
	w := begin(t, world{available: gib, imageFS: new(50 * gib), images: sizes{"a": 5 * gib, "b": 5 * gib}, pods: sizes{"greedy": 30 * gib}, holds: true})
	w.run(5 * time.Second)
	w.did("pod greedy")
	*w.imageFS = 8 * gib
	w.run(2 * time.Second)
	w.did("pod greedy", "image a")
	recorded := 0
	for _, r := range w.records {
		if len(r.Steps) > 0 && r.Decision.Threshold.Signal != engine.NodeFSAvailable { // imagefs or containerfs, which are one filesystem here
			if recorded++; len(r.Evicted) > 0 || r.Decision.Victim != nil {
				t.Errorf("recorded %+v", r)
			}
		}
	}
	if recorded != 1 {
		t.Errorf("%d records of the other disk", recorded)
	}
}

// While freed space is used again at once, images are deleted one after the other without a pause,
// and no pod is evicted before the last of them.
func TestADiskThatFillsUpFasterThanItIsFreed(t *testing.T) {
	t.Parallel()
	images := sizes{"a": 4 * gib, "b": 4 * gib, "c": 4 * gib, "d": 4 * gib, "e": 4 * gib, "f": 4 * gib}
	w := begin(t, world{available: 9 * gib, images: images, pods: sizes{"greedy": 90 * gib}, eats: 4 * gib})
	w.run(time.Second)
	w.did("image a", "image b", "image c", "image d", "image e", "image f", "pod greedy")
}

// REC-9: while nothing helps against a shortage, containerd is not asked about all images each
// second. Before an eviction it is.
func TestREC9_AReclaimThatHadNothingRests(t *testing.T) {
	t.Parallel()
	w := begin(t, world{available: 2 * gib})
	if w.run(time.Minute); w.imagePlans < 5 || w.imagePlans > 8 {
		t.Errorf("images were searched %d times in a minute of %d observations", w.imagePlans, w.observations)
	}
	w.images, w.pods = sizes{"a": 20 * gib}, sizes{"greedy": 30 * gib}
	w.run(2 * time.Second)
	w.did("image a")
}

// A fast writer has 8 GiB of room. Nothing is deleted or evicted for writes that never come.
func TestNothingGoesForWritesThatFit(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		images sizes
		writes int64
		want   []string
	}{
		{sizes{"a": 3 * gib, "b": 3 * gib, "c": 3 * gib}, 6 * gib, nil},
		{sizes{"a": 3 * gib, "b": 3 * gib, "c": 3 * gib}, 9 * gib, []string{"image a"}},
		{nil, 8 * gib, nil},
		{nil, 9 * gib, []string{"pod greedy"}},
	} {
		w := begin(t, world{available: short + 8*gib, images: tc.images, pods: sizes{"greedy": 30 * gib}, observed: forecast(time.Second)})
		w.write(tc.writes, 32<<20) // 640 MiB a second
		w.run(time.Minute)
		w.did(tc.want...)
	}
}

// After a deletion that took long, the next one begins earlier by that time, if it follows soon.
func TestTheLeadIsWhatADeletionTook(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct{ took, ago, want time.Duration }{
		{time.Millisecond, time.Second, shortestLead}, {4 * time.Second, time.Second, 4 * time.Second}, {time.Minute, time.Second, longestLead},
		{time.Millisecond, leadFor, firstHorizon}, {time.Minute, leadFor, firstHorizon},
	} {
		w := begin(t, world{available: 9 * gib, images: sizes{"a": 5 * gib}, slow: tc.took, observed: forecast(firstHorizon)})
		if w.run(0); w.last.Record.Config.Horizon != firstHorizon {
			t.Errorf("before the first: horizon %s", w.last.Record.Config.Horizon)
		}
		if c := w.state.reclaims.withHorizon(engine.Config{Horizon: firstHorizon}, w.now.Add(tc.ago)); c.Horizon != tc.want {
			t.Errorf("%s after one that took %s: horizon %s, want %s", tc.ago, tc.took, c.Horizon, tc.want)
		}
	}
}

func TestTheLeadIsLongWhileSpaceComesBackLate(t *testing.T) {
	t.Parallel()
	w := begin(t, world{available: 9 * gib, images: sizes{"a": 5 * gib}, late: true, observed: forecast(firstHorizon)})
	w.run(0)
	w.available += 5 * gib
	if w.run(time.Hour); w.last.Record.Config.Horizon != lateLead {
		t.Errorf("an hour after a late deletion: horizon %s", w.last.Record.Config.Horizon)
	}
	w.late, w.available, w.images["b"] = false, 9*gib, 5*gib
	if w.run(time.Minute); w.last.Record.Config.Horizon != firstHorizon {
		t.Errorf("after a prompt one: horizon %s", w.last.Record.Config.Horizon)
	}
	w.did("image a", "image b")
}

// The disk lacks a gibibyte, and cleave may not delete images yet.
func TestNoDataGoesIfTheKubeletsImagesAreEnough(t *testing.T) {
	t.Parallel()
	for sure, want := range map[int64]bool{20 * gib: false, gib / 2: true, math.MaxInt64: true} {
		left := LeftToKubeletError{Why: ErrTooEarly, Frees: max(sure, 20*gib), Sure: sure}
		w := begin(t, world{available: short - gib, pods: sizes{"greedy": 30 * gib}, planError: left, dead: &record.ContainerChoice{}, observed: func(o *Observed) {
			o.Config.Options.OldLogs, o.Config.Options.StopAtTarget = true, true
		}})
		if w.run(2 * time.Second); (w.dead == nil) != want {
			t.Errorf("with %d bytes of images, it went on to dead containers: %t", sure, !want)
		}
	}
}
