package cluster_test

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
)

// counts are those of some runs of TestWriters.
type counts struct {
	runs int
	// evicted and failed count bystanders: failed those with a write that failed.
	evicted, failed int
	// byCleave and byKubelet count the runs in which that stopped the writer, and pressure those in which the
	// kubelet saw a threshold met.
	byCleave, byKubelet, pressure int
}

func (c counts) String() string {
	return fmt.Sprintf("%d bystanders evicted, %d with a failed write; writer stopped by cleave %d, by the kubelet %d; DiskPressure %d",
		c.evicted, c.failed, c.byCleave, c.byKubelet, c.pressure)
}

// A tally sums up the runs of each setup.
type tally struct {
	mu   sync.Mutex
	rows map[setup]counts // guarded by mu
}

func (t *tally) add(s setup, c counts) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.rows == nil {
		t.rows = map[setup]counts{}
	}
	r := t.rows[s]
	t.rows[s] = counts{r.runs + c.runs, r.evicted + c.evicted, r.failed + c.failed, r.byCleave + c.byCleave, r.byKubelet + c.byKubelet, r.pressure + c.pressure}
}

// String is a table in Markdown.
func (t *tally) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	var out strings.Builder
	out.WriteString("| writer | speed | cleave | runs | bystanders evicted | with a failed write | writer stopped by cleave | by the kubelet | DiskPressure |\n")
	out.WriteString(strings.Repeat("| --- ", 9) + "|\n")
	for _, s := range slices.SortedFunc(maps.Keys(t.rows), func(a, b setup) int {
		return cmp.Or(cmp.Compare(a.place, b.place), cmp.Compare(a.speed.name, b.speed.name), cmp.Compare(a.side, b.side))
	}) {
		c := t.rows[s]
		fmt.Fprintf(&out, "| %s | %s | %s | %d | %d of %d | %d | %d | %d | %d |\n",
			s.place, s.speed.name, s.side, c.runs, c.evicted, c.runs*bystanderCount, c.failed, c.byCleave, c.byKubelet, c.pressure)
	}
	return out.String()
}
