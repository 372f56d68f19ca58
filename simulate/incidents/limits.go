package incidents

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/engine/sim"
)

// limit is a kind of incident in which cleave may not, or can't, lower a cost.
type limit struct {
	name, unit string
	cost       func(sim.Costs) float64
	holds      func(*Outcome) bool
}

func limits() []limit {
	noSpace := func(c sim.Costs) float64 { return float64(c.NoSpace / time.Second) }
	return []limit{
		{"no_space.none_would_do", "seconds", noSpace, func(o *Outcome) bool { return !o.Possible }},
		// What is full has no threshold of the kubelet's, so no pod may be evicted.
		{"no_space.no_threshold", "seconds", noSpace, func(o *Outcome) bool { return o.Possible && o.Bound == 0 && o.Cleave.Evicted == 0 }},
		// The operator's low mark asks for these deletions.
		{"beyond_need.by_marks", "GiB", func(c sim.Costs) float64 { return float64(c.BeyondNeedBytes) / gib }, func(o *Outcome) bool { return o.byMarks }},
		// Every unused image is deleted before a pod is evicted.
		{"pulled_again.pods_must_go", "images", func(c sim.Costs) float64 { return float64(c.PulledAgain) }, func(o *Outcome) bool { return !o.Possible || o.Bound > 0 }},
	}
}

// byMarks says that images were only deleted by the periodic collection.
func byMarks(r *sim.Result) bool {
	return !slices.ContainsFunc(r.Events, func(e sim.Event) bool { return e.What == sim.ThresholdDue || e.What == sim.ReclaimForeseen })
}

// report writes the cost of the incidents of this kind, and names the largest.
func (l limit) report(w io.Writer, outcomes []Outcome) {
	const named = 5
	var kubelet, cleave float64
	var list []*Outcome
	for i := range outcomes {
		if o := &outcomes[i]; l.holds(o) {
			kubelet, cleave, list = kubelet+l.cost(o.Kubelet), cleave+l.cost(o.Cleave), append(list, o)
		}
	}
	fmt.Fprintf(w, "BENCH incidents.kubelet.%s %.0f %s\nBENCH incidents.cleave.%[1]s %.0[4]f %[3]s\n", l.name, kubelet, l.unit, cleave)
	slices.SortStableFunc(list, func(a, b *Outcome) int { return cmp.Compare(l.cost(b.Cleave), l.cost(a.Cleave)) })
	for _, o := range list[:min(named, len(list))] {
		fmt.Fprintf(w, "largest: %s: %d (%s: %s): %.0f %s with the kubelet alone, %.0f with cleave\n",
			l.name, o.Number, o.Incident.Platform, strings.Join(o.Incident.Kinds, ", "), l.cost(o.Kubelet), l.unit, l.cost(o.Cleave))
	}
}
