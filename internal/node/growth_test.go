package node

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// TestGrowth: a holder's growth is told over at least half of ten minutes once that long is known;
// what was not measured is not zero.
func TestGrowth(t *testing.T) {
	t.Parallel()
	var b growth
	start := time.Unix(1_000_000, 0)
	holder := func(name string, bytes uint64, atLeast bool) Holder {
		return Holder{Name: name, Device: "8:1", Bytes: bytes, AtLeast: atLeast}
	}
	if !b.due(start) || b.of(holder("old", 5, false)) != nil {
		t.Error("growth is known before anything was noted")
	}
	b = b.with(start, []Holder{holder("old", 5, false), holder("vague", 5, true)})
	if b.due(start.Add(4*time.Minute)) || !b.due(start.Add(5*time.Minute)) {
		t.Error("it is not noted every 5 minutes")
	}
	second, third := start.Add(5*time.Minute), start.Add(10*time.Minute)
	b = b.with(second, []Holder{holder("old", 7, false), holder("vague", 6, false)})
	for _, tc := range []struct {
		name  string
		now   uint64
		grew  int64
		since time.Time
	}{{"old", 9, 4, start}, {"vague", 9, 3, second}, {"new", 9, 9, start}, {"old", 1, -4, start}} {
		if diff := cmp.Diff(&Growth{Bytes: tc.grew, Since: tc.since}, b.of(holder(tc.name, tc.now, false))); diff != "" {
			t.Errorf("%s (-want +got):\n%s", tc.name, diff)
		}
	}
	b = b.with(third, []Holder{holder("old", 8, false)})
	if got := b.of(holder("old", 9, false)); got == nil || !got.Since.Equal(second) {
		t.Errorf("after 10 minutes: %+v", got)
	}
}
