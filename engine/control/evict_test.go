package control

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/internal/policy"
)

func TestSYN29_APodGoesIfReclaimWasNotEnough(t *testing.T) {
	t.Parallel()
	w := begin(t, world{available: 2 * gib, images: sizes{"a": gib}, pods: sizes{"greedy": 30 * gib, "modest": gib}, holds: true})
	w.run(policy.PassWithin + 5*time.Second)
	w.did("image a", "pod greedy") // and no other pod meanwhile
	w.is(engine.Pressure, "greedy")
	w.holds = false
	w.run(time.Minute)
	w.did("image a", "pod greedy")
	w.is(engine.Calm)
}

// With the kubelet's defaults a soft threshold gives no more grace than a hard one, but it respects
// disruption budgets.
func TestSYN29_ASoftEvictionIsRequestedAsOne(t *testing.T) {
	t.Parallel()
	for grace, hard := range map[time.Duration]bool{0: true, time.Second: false} {
		w := begin(t, world{available: 2 * gib, pods: sizes{"greedy": 30 * gib}, observed: func(o *Observed) { o.Config.Thresholds[0].Grace = grace }})
		w.run(time.Minute)
		if w.did("pod greedy"); w.evictions[0].Hard != hard {
			t.Errorf("with a grace of %s: %+v", grace, w.evictions)
		}
	}
}

// A reclaim takes minutes, and the ranking is from before it.
func TestNoPodIsEvictedByAnOldRanking(t *testing.T) {
	t.Parallel()
	w := begin(t, world{available: 2 * gib, images: sizes{"a": gib}, pods: sizes{"greedy": 30 * gib, "modest": gib}, slow: time.Minute})
	w.run(time.Second)
	w.pods = sizes{"greedy": gib, "modest": 30 * gib}
	w.run(time.Minute)
	w.did("image a", "pod modest")
}

func TestAPodThatStaysIsEvictedAgain(t *testing.T) {
	t.Parallel()
	w := begin(t, world{available: 2 * gib, pods: sizes{"greedy": 30 * gib}, evictError: errors.New("the API server is away")})
	w.observed = func(o *Observed) { o.Config.Options.BreakStorms = false }
	if w.run(3 * time.Second); len(w.done) < 2 {
		t.Errorf("done %q", w.done)
	}
	w.evictError = nil
	if w.run(time.Minute); len(w.pods) != 0 {
		t.Error("the pod is still there")
	}
	var ends []record.Departure
	for _, r := range w.departures() {
		d := *r.Departure
		if r.Pass() || r.Input.Now.Before(d.Told) || d.Told.IsZero() || d.UID != "greedy" || d.Namespace != "shop" || d.ExpectedBytes == nil || *d.ExpectedBytes != 30*gib {
			t.Errorf("recorded %+v", r)
		}
		ends = append(ends, d)
	}
	if n := len(ends); n < 3 || ends[0].Error != "the API server is away" || ends[0].ActualBytes != nil || ends[n-1].Error != "" || *ends[n-1].ActualBytes != 30*gib {
		t.Errorf("recorded %+v", ends)
	}
}

// Failed evictions are retried less and less often, and don't count towards the limits: otherwise
// thirty of them, within moments, would forbid all evictions of the next hour.
func TestEvictionsThatFailDontUseUpTheBounds(t *testing.T) {
	t.Parallel()
	w := begin(t, world{available: 2 * gib, pods: sizes{"greedy": 30 * gib, "modest": gib}, evictError: errors.New("not allowed to")})
	if w.run(30 * time.Minute); len(w.done) < 20 || len(w.done) > 45 || slices.Contains(w.done, "pod modest") {
		t.Errorf("%d evictions were tried in 30 min: %q", len(w.done), w.done)
	}
	w.evictError = nil
	if w.run(2 * time.Minute); len(w.pods) != 1 || w.pods["modest"] == 0 {
		t.Errorf("pods that stay: %v", w.pods)
	}
}

// A budget or a grace period keeps a pod from soft evictions, which are tried less and less often.
// The hard threshold does not wait for the next try.
func TestAHardEvictionDoesNotWaitForSoftOnes(t *testing.T) {
	t.Parallel()
	w := begin(t, world{available: 2 * gib, pods: sizes{"greedy": 30 * gib}, evictError: errors.New("a disruption budget refuses")})
	w.observed = func(o *Observed) {
		o.Config.Thresholds[0].Grace = time.Second
		o.Config.Thresholds = append(o.Config.Thresholds, threshold(engine.NodeFSAvailable, gib))
	}
	w.run(5 * time.Minute)
	for tries := len(w.done); len(w.done) == tries; {
		w.run(time.Second)
	}
	w.available, w.pods["greedy"], w.evictError = gib/2, 30*gib+3*gib/2, nil
	if w.run(16 * time.Second); len(w.pods) > 0 || !w.evictions[len(w.evictions)-1].Hard {
		t.Errorf("pods that stay: %v; evictions: %+v", w.pods, w.evictions)
	}
}

// A pod that ended by itself counts neither as a failed nor as a successful eviction, and its space
// is awaited like any other's.
func TestGAP17_APodThatWentByItself(t *testing.T) {
	t.Parallel()
	w := begin(t, world{available: 5 * gib, pods: sizes{"first": 60 * gib, "second": 20 * gib}, evictError: fmt.Errorf("evict it: %w", ErrGone)})
	w.run(policy.PassWithin + time.Second)
	delete(w.pods, "first")
	w.run(20 * time.Second)
	w.did("pod first")
	if ends := w.departures(); len(ends) != 1 || ends[0].Departure.Error != "" || ends[0].Departure.Evicted() || ends[0].Departure.UID != "first" {
		t.Errorf("recorded %+v", ends)
	}
}

// The list of pods lags, so a pod that was just evicted is chosen once more and found gone. Its
// eviction still counts towards the limits on evictions.
func TestASecondAttemptDoesNotEraseAnEviction(t *testing.T) {
	t.Parallel()
	w := begin(t, world{available: gib, pods: sizes{"greedy": 30 * gib}})
	w.run(time.Second)
	w.did("pod greedy")
	w.available, w.pods["greedy"], w.evictError = gib, 30*gib, ErrGone
	if w.run(time.Minute); len(w.done) < 2 {
		t.Error("it was not chosen again")
	}
	w.available, w.pods = 50*gib, nil
	if w.run(time.Minute); len(w.state.Saved().State.Gone) != 1 {
		t.Errorf("the evictions of the last hour are %+v, want one", w.state.Saved().State.Gone)
	}
}

// While a necessary fact is missing, images are deleted but no pods evicted.
func TestNoPodGoesWhileAFactIsMissing(t *testing.T) {
	t.Parallel()
	const why = "not measured yet"
	w := begin(t, world{available: 2 * gib, images: sizes{"a": gib}, pods: sizes{"greedy": 30 * gib}, observed: func(o *Observed) { o.Incomplete = why }})
	w.run(time.Minute)
	if w.did("image a"); w.last.Held != why || w.observations < 50 || w.observations > 200 {
		t.Errorf("held by %q, %d observations in a minute", w.last.Held, w.observations)
	}
	w.observed = nil
	w.run(2 * time.Second)
	w.did("image a", "pod greedy")
}

// A calm node is observed again as soon as its usage may be measured: a pod that fills the disk before the
// first sample has not grown.
func TestTheHistoryBeginsAtOnce(t *testing.T) {
	t.Parallel()
	w := &world{t: t, now: start, available: 50 * gib, pods: sizes{"greedy": gib}}
	w.resume(Saved{})
	w.observed = func(o *Observed) { o.Incomplete, o.Input.Unattributed = "not measured yet", nil }
	w.run(time.Second)
	w.observed = nil
	w.run(2 * time.Second)
	w.restart()
	w.available, w.pods["greedy"] = 2*gib, 49*gib
	w.run(time.Minute)
	w.did("pod greedy")
}

// Deleting them may be enough.
func TestNoPodGoesBeforeImagesMayBeDeleted(t *testing.T) {
	t.Parallel()
	w := begin(t, world{available: 9 * gib, images: sizes{"a": 5 * gib}, pods: sizes{"greedy": 30 * gib}, planError: errors.Join(ErrUnknown, ErrTooEarly)})
	w.run(time.Minute)
	w.planError = nil
	w.run(2 * time.Second)
	w.did("image a")
}

// The disk lacks a gibibyte.
func TestImagesLeftToTheKubeletSpareAPodOnlyIfTheyAreEnough(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		frees      int64
		minReclaim bool
		want       []string
	}{{gib * 9 / 10, false, []string{"pod greedy"}}, {gib * 11 / 10, false, nil}, {gib * 11 / 10, true, []string{"pod greedy"}}} {
		left := errors.Join(ErrUnknown, LeftToKubeletError{Why: ErrTooEarly, Frees: tc.frees})
		w := begin(t, world{available: short - gib, pods: sizes{"greedy": 30 * gib}, planError: left, observed: func(o *Observed) {
			if first := o.Config.Thresholds[0]; tc.minReclaim {
				first.MinReclaim = new(first.Value)
				o.Config.Thresholds = append([]engine.Threshold{first}, o.Config.Thresholds[1:]...)
			}
		}})
		w.run(2 * time.Second)
		w.did(tc.want...)
	}
}

// The kubelet has a threshold only for inodes, so it would delete nothing before the disk is full.
func TestImagesAreNotLeftToAKubeletThatDoesNotWatch(t *testing.T) {
	t.Parallel()
	left := LeftToKubeletError{Why: ErrTooEarly, Frees: 20 * gib}
	w := begin(t, world{available: 2 * gib, pods: sizes{"greedy": 30 * gib}, planError: left, observed: func(o *Observed) {
		o.Config.Options.Forecast = true
		o.Config.Thresholds = []engine.Threshold{{Signal: engine.NodeFSInodesFree, Value: engine.Value{Share: 0.01}}}
	}})
	for w.pods["greedy"] > 0 && w.available > gib/10 {
		w.available, w.pods["greedy"] = w.available-gib/200, w.pods["greedy"]+gib/200
		w.run(PollPeriod)
	}
	w.did("pod greedy")
}

// A pod writes 18 MiB a second, until it has taken 20 MiB more than there was room for.
func TestALittleGarbageSavesAWriter(t *testing.T) {
	t.Parallel()
	const mib = 1 << 20
	for size, want := range map[int64][]string{10 * mib: {"image a", "pod writer"}, 40 * mib: {"image a"}} {
		w := begin(t, world{available: short + gib, images: sizes{"a": size}, pods: sizes{"writer": gib}, observed: func(o *Observed) { o.Config.Options.Forecast = true }})
		for w.pods["writer"] > 0 && w.pods["writer"] < 2*gib+20*mib {
			w.available, w.pods["writer"] = w.available-18*mib/10, w.pods["writer"]+18*mib/10
			w.run(PollPeriod)
		}
		w.run(time.Minute)
		w.did(want...)
	}
}

// The owner of a pod that has left its data is held back, also after a restart, unless its budget has refused.
func TestAHoldSurvivesARestart(t *testing.T) {
	t.Parallel()
	for _, failure := range []error{nil, ErrBudget} {
		w := begin(t, world{available: short + 3*gib, pods: sizes{"db": 0}, holds: true})
		written := uint64(0)
		w.observed = func(o *Observed) {
			o.Config.Options.Forecast = true
			for i := range o.Input.Pods {
				o.Input.Pods[i].Owner, o.Input.Pods[i].Pinned = "StatefulSet db", true
				o.Input.Summary.Pods[i].Volumes = []engine.VolumeStats{{Name: engine.LastingData(engine.NodeFSAvailable, engine.Single), FSStats: engine.FSStats{UsedBytes: new(written)}}}
			}
		}
		for i := 0; i < 1000 && len(w.leaving) == 0; i++ {
			w.available, written = w.available-1<<22, written+1<<22
			w.run(PollPeriod)
		}
		w.available = short
		w.endEviction(failure)
		w.restart()
		w.run(time.Minute)
		w.did("pod db")
		if bar := w.state.config.TurnedAway(w.state.Engine(), "StatefulSet db", w.now); (bar == nil) != (failure != nil) {
			t.Errorf("after the error %v: %+v", failure, bar)
		}
	}
}
