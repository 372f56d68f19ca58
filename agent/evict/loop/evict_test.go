package loop

import (
	"testing"
	"time"

	"github.com/cleave-cri/cleave/engine"
)

// The list of pods lags, so a pod that was just evicted is chosen once more and found gone. Its
// eviction still counts towards the limits on evictions.
func TestASecondAttemptDoesNotEraseAnEviction(t *testing.T) {
	t.Parallel()
	w := &world{available: gib, pods: map[string]int64{"greedy": 30 * gib}}
	p := w.parts()
	var gone []engine.Departure
	p.Keep = func(c Carried) { w.with(func() { gone = c.State.Gone }) }
	run(t, w, p, func(t *testing.T, _ *Loop) {
		time.Sleep(time.Second) //nolint:forbidigo // in synctest
		equal(t, "done", w.done(), "pod greedy")
		w.with(func() { w.available, w.pods["greedy"], w.evictError = gib, 30*gib, ErrGone })
		time.Sleep(time.Minute) //nolint:forbidigo // in synctest
		if len(w.done()) < 2 {
			t.Error("it was not chosen again")
		}
		w.with(func() { w.available = 50 * gib; delete(w.pods, "greedy") })
		time.Sleep(time.Minute) //nolint:forbidigo // in synctest
		w.with(func() {
			if len(gone) != 1 {
				t.Errorf("the evictions of the last hour are %+v, want one", gone)
			}
		})
	})
}
