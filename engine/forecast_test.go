package engine

import (
	"testing"
	"time"
)

// The margin is 2 GiB. A fill that has lasted is reclaimed for 30 s ahead, but from half a margin at the earliest.
// One that has just begun may end as soon, and has only the horizon.
func TestReclaimBeginsEarlierForASteadyFill(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct{ mibPerSecond, seconds, wantSeconds int64 }{{10, 100, 30}, {100, 100, 10}, {100, 6, 2}} {
		n := newNode(t, "nodefs.available<10Gi").with(Cleave())
		n.Horizon = 2 * time.Second
		got := int64(0)
		for left := int64(200); left > 0 && got == 0; left-- {
			above := min(left, tc.seconds) * tc.mibPerSecond * mib
			written := tc.seconds*tc.mibPerSecond*mib - above
			if d := n.unattributed(time.Duration(200-left)*time.Second, 10*gib+above, written, usage("pod", 40*gib)); len(d.Reclaim) > 0 {
				got = left
			}
		}
		if got != tc.wantSeconds {
			t.Errorf("%+v: reclaim begins %d s before the threshold", tc, got)
		}
	}
}
