package view

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/internal/node/peaks"
)

func TestRequestsForPeople(t *testing.T) {
	t.Parallel()
	const mib = int64(1) << 20
	number := func(n int64) *int64 { return &n }
	start := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	var r Requests
	for _, w := range []peaks.Workload{
		{Name: "ReplicaSet shop/web", Pods: 2, PeakBytes: 300 << 20, Containers: map[string]uint64{"main": 200 << 20, "log": 1 << 20}, FirstSeen: start, LastSeen: start.Add(3 * time.Hour)},
		{Name: "DaemonSet sys/agent", Pods: 1, PeakBytes: 100 << 20, RequestBytes: number(100 * mib), LimitBytes: number(105 * mib), FirstSeen: start, LastSeen: start.Add(50 * time.Hour)},
		{Name: "Pod shop/quiet", PeakBytes: 10, RequestBytes: number(mib), FirstSeen: start, LastSeen: start.Add(30 * time.Second)},
		// A name that the API server accepts from any controller, and a clock that was set back a
		// day.
		{Name: "X\x1b[2J shop/odd", PeakBytes: 10, RequestBytes: number(mib), FirstSeen: start, LastSeen: start.Add(-24 * time.Hour)},
	} {
		r = append(r, Request{Workload: w, Suggestion: w.Suggest()})
	}
	var text strings.Builder
	if err := r.WriteText(&text, start); err != nil {
		t.Fatal(err)
	}
	const want = `WORKLOAD             PODS  REQUEST  LIMIT    PEAK     SEEN FOR  SUGGESTION
ReplicaSet shop/web  2     -        -        300.0Mi  3h        request 368.0Mi: without one it is among the first to go
  container log                              1.0Mi
  container main                             200.0Mi
DaemonSet sys/agent  1     100.0Mi  105.0Mi  100.0Mi  2d        request 100.0Mi, limit 208.0Mi: it came near its limit
Pod shop/quiet       0     1.0Mi    -        10       30s       fits
X\x1b[2J shop/odd    0     1.0Mi    -        10       0s        fits
`
	if diff := cmp.Diff(want, text.String()); diff != "" {
		t.Error(diff)
	}
	text.Reset()
	if err := (Requests{}).WriteText(&text, start); err != nil || !strings.Contains(text.String(), "No workload") {
		t.Errorf("%q, %v", text.String(), err)
	}
}
