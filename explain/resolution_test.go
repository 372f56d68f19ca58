package explain

import (
	"slices"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
)

// A pass that evicts no pod says what has spared it.
func TestWhatHasResolvedAShortage(t *testing.T) {
	t.Parallel()
	now := time.Now()
	threshold := engine.Threshold{Signal: engine.NodeFSAvailable, Value: engine.Value{Quantity: new(resource.MustParse("1Gi"))}}
	after := func(available uint64) *engine.Summary {
		return &engine.Summary{NodeFS: &engine.FSStats{AvailableBytes: &available, CapacityBytes: new(uint64(10 << 30))}}
	}
	evicted := func(ago time.Duration) func(*record.Record) {
		return func(r *record.Record) { r.State.Gone = []engine.Departure{{UID: "u1", At: now.Add(-ago)}} }
	}
	for name, tc := range map[string]struct {
		change func(*record.Record)
		want   resolution
	}{
		"a deletion":                  {func(*record.Record) {}, byDeleting},
		"long after an eviction":      {evicted(10 * time.Minute), byDeleting},
		"just after an eviction":      {evicted(5 * time.Second), byOthers},
		"just after the kubelet's":    {func(r *record.Record) { r.Verdict.Freed = []engine.Freed{{Of: "u1"}} }, byOthers},
		"nothing was deleted":         {func(r *record.Record) { r.Steps = nil }, byOthers},
		"the space has not come back": {func(r *record.Record) { r.After = after(1 << 20) }, byAwaiting},
	} {
		r := record.Record{
			Input:    engine.Input{Now: now},
			Decision: engine.Decision{Outcome: engine.Pressure, Threshold: threshold},
			Steps:    []record.Step{{Kind: engine.OldLogs, Items: []record.Item{{ID: "old", ActualBytes: new(int64(1 << 30))}}}},
			After:    after(2 << 30),
			Verdict:  &record.Verdict{Resolved: true},
		}
		tc.change(&r)
		events := Events(r)
		e := newExplainer(r)
		e.reclaimed()
		if got := events[len(events)-1].Text; got != tc.want.event || !slices.Contains(e.out, tc.want.sentence) {
			t.Errorf("%s: the timeline says %q, and the explanation %q", name, got, e.out)
		}
	}
}
