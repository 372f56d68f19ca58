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
	type texts struct{ timeline, explanation string }
	enough := texts{"no pod had to be evicted", "Reclaim was enough, so no pod was evicted."}
	ended := texts{"the shortage has ended, so this pass evicts no pod", "The shortage had ended by the second look, so this pass evicted no pod."}
	awaited := texts{
		"counting freed space that has not come back yet; the disk is still short",
		"The disk is still short, but enough freed space is yet to come back.",
	}
	for name, tc := range map[string]struct {
		change func(*record.Record)
		want   texts
	}{
		"a deletion":                  {func(*record.Record) {}, enough},
		"long after an eviction":      {evicted(10 * time.Minute), enough},
		"just after an eviction":      {evicted(5 * time.Second), ended},
		"just after the kubelet's":    {func(r *record.Record) { r.Verdict.Freed = []engine.Freed{{Of: "u1"}} }, ended},
		"nothing was deleted":         {func(r *record.Record) { r.Steps = nil }, ended},
		"the space has not come back": {func(r *record.Record) { r.After = after(1 << 20) }, awaited},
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
		if got := events[len(events)-1].Text; got != tc.want.timeline || !slices.Contains(e.out, tc.want.explanation) {
			t.Errorf("%s: the timeline says %q, and the explanation %q", name, got, e.out)
		}
	}
}
