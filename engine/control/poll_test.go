package control

import (
	"errors"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/engine"
)

// forecast switches forecasts on, on a node whose usage is all measured.
func forecast(horizon time.Duration) func(*Observed) {
	return func(o *Observed) {
		o.Config.Options.Forecast, o.Config.Horizon = true, horizon
		o.Input.Unattributed = []engine.Unattributed{{Signal: engine.NodeFSAvailable}}
	}
}

// write has the pod "greedy" write some bytes, a part of them every 50 ms, unless it is gone.
func (w *world) write(bytes, part int64) {
	for range bytes / part {
		if w.pods["greedy"] > 0 {
			w.available, w.pods["greedy"] = w.available-part, w.pods["greedy"]+part
		}
		w.run(50 * time.Millisecond)
	}
}

// A fast fill is noticed at once, not after the pause between passes.
func TestAPollSeesAFastFill(t *testing.T) {
	t.Parallel()
	w := begin(t, world{available: 60 * gib, images: sizes{"a": 20 * gib}, pods: sizes{"greedy": 30 * gib}})
	if w.run(30 * time.Second); w.observations > 10 {
		t.Errorf("%d passes in 30 s in which nothing happened", w.observations)
	}
	w.available = 9 * gib // 51 GiB at once: only fallocate does that
	w.run(longestPoll)
	w.did("image a")
}

// Polls are rare only while no writing could meet a threshold between two of them.
func TestPollsFollowTheDanger(t *testing.T) {
	t.Parallel()
	const mib = 1 << 20
	for _, tc := range []struct {
		name            string
		room, perSecond int64
		want            time.Duration
	}{
		{"far and still", 50 * gib, 0, longestPoll},
		{"far, with a slow writer", 50 * gib, mib, longestPoll},
		{"far, with a fast writer", 50 * gib, 500 * mib, PollPeriod},
		{"4 GiB", 4 * gib, 0, 500 * time.Millisecond},
		{"near", 500 * mib, 0, PollPeriod},
	} {
		w := begin(t, world{available: short + tc.room})
		w.run(time.Second)
		longest := time.Duration(0)
		for i := range 20 {
			next := later(w.now, w.state.NextPoll())
			if w.available -= int64(float64(tc.perSecond) * next.Sub(w.now).Seconds()); i > 0 {
				longest = max(longest, next.Sub(w.now))
			}
			w.now = next
			w.handle(Polled{w.summary().Observe()})
		}
		if longest != tc.want {
			t.Errorf("%s: the longest pause is %s, want %s", tc.name, longest, tc.want)
		}
	}
}

// Polls predict a fast fill, as long before as a deletion takes. A pull that room was made for will end.
func TestAFastFillIsSeenComing(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		lead time.Duration
		pull bool
		want []string
	}{{10 * time.Second, false, []string{"image a"}}, {10 * time.Second, true, nil}, {time.Millisecond, false, nil}} {
		w := begin(t, world{available: short + 3*gib, images: sizes{"a": 50 * gib, "b": 25 * gib}, pods: sizes{"greedy": 30 * gib}, fits: tc.pull, observed: forecast(tc.lead)})
		w.run(time.Second)
		w.write(gib/2, 16<<20) // 320 MiB a second: 8 s are left, more than an eviction needs
		if w.did(tc.want...); tc.want != nil && w.deleted.Urgency != Forecast {
			t.Errorf("the target does not say that it is for a forecast: %+v", w.deleted)
		}
		for _, r := range w.records {
			if d := r.Decision; d.Outcome == engine.Foreseen && (len(d.Coming) != 2 || d.Coming[0].In > tc.lead) { // nodefs and containerfs
				t.Errorf("with a lead of %s: %+v", tc.lead, d)
			}
		}
	}
}

// After pressure has ended, a reclaim that failed in the last pass is no reason for frequent passes,
// and neither is an old watermark.
func TestTheHurryEnds(t *testing.T) {
	t.Parallel()
	w := begin(t, world{available: 9 * gib, images: sizes{"a": 5 * gib}, deleteError: errors.New("it is in use now")})
	w.run(PollPeriod / 2)
	w.available = 50 * gib
	w.run(time.Second)
	w.observations = 0
	if w.run(time.Minute); w.observations > 10 {
		t.Errorf("%d passes in a calm minute after a failure", w.observations)
	}
	w.available, w.observeError, w.observations = gib, errors.New("no layout"), 0
	if w.run(time.Minute); w.observations < 50 || w.observations > 70 {
		t.Errorf("%d passes in a minute in which nothing could be seen", w.observations)
	}
}

func availableAt(available int64) engine.Observations {
	return engine.Observations{engine.NodeFSAvailable: {Available: available}}
}

// The closer a threshold, the smaller the changes that trigger a pass.
func TestNear(t *testing.T) {
	t.Parallel()
	watermarks := []watermark{{engine.NodeFSAvailable, 10, 50}}
	for available, want := range map[int64]bool{50: false, 41: false, 39: true, 10: true, 9: true, 60: false} {
		if got := near(watermarks, availableAt(available)); got != want {
			t.Errorf("%d available: %v, want %v", available, got, want)
		}
	}
	if near(watermarks, engine.Observations{}) || near(nil, availableAt(0)) {
		t.Error("what is not seen is near")
	}
}
