package cluster_test

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
)

// A result is how a trial has ended on one node.
type result struct {
	fates []fate
	// leastRoomBytes is below 0 if the threshold was met.
	leastRoomBytes int64
	// pressure says that the kubelet had DiskPressure, and kubeletFailed that its unit failed.
	pressure, kubeletFailed bool
	// waits is by how much waitsMetric has grown, and waiting says that waitingMetric was seen at 1.
	waits       int
	waiting     bool
	longestPass time.Duration
	// lead is how long before the pass that it was aimed at the disk was seen short.
	lead time.Duration
	// memoryTook is how long the kubelet needed to act on a shortage of memory.
	memoryTook time.Duration
}

// A fate is what has become of a workload.
type fate struct {
	workload

	// harm is empty if it has done its work undisturbed.
	harm string
	// byCleave says that cleave ended one of its pods, and held that it kept one from starting.
	byCleave, held bool
}

func (f fate) String() string {
	text := strings.TrimSpace(f.name + " " + f.harm)
	if f.byCleave {
		text += " by cleave"
	}
	if f.held {
		text += " (held)"
	}
	return text
}

func (r result) String() string {
	var harmed []string
	for _, f := range r.fates {
		if f.harm != "" || f.held {
			harmed = append(harmed, f.String())
		}
	}
	text := fmt.Sprintf("least room %d MiB; %s", r.leastRoomBytes>>20, cmp.Or(strings.Join(harmed, ", "), "no harm"))
	if r.pressure {
		text += "; DiskPressure"
	}
	if r.lead != 0 {
		text += fmt.Sprintf("; short %.2f s before the pass", r.lead.Seconds())
	}
	if r.waited() {
		text += fmt.Sprintf("; the kubelet waited, longest pass %.1f s", r.longestPass.Seconds())
	}
	if r.memoryTook != 0 {
		text += fmt.Sprintf("; acted for memory after %.1f s", r.memoryTook.Seconds())
	}
	return text
}

func (r result) waited() bool { return r.waits > 0 || r.waiting }

func (r result) count(is func(fate) bool) (n int) {
	for _, f := range r.fates {
		n += oneIf(is(f))
	}
	return n
}

func oneIf(b bool) int {
	if b {
		return 1
	}
	return 0
}

func harmedBystander(f fate) bool { return f.harm != "" && !f.cause }
func stoppedCause(f fate) bool    { return f.byCleave && f.cause }

// scores sum up the runs of each trial and variant.
type scores struct {
	mu   sync.Mutex
	rows map[string][]int // guarded by mu
}

func (s *scores) add(name string, with, without result, failed bool) {
	row := []int{1, oneIf(failed), with.count(stoppedCause), oneIf(with.waited()), with.count(harmedBystander), oneIf(with.pressure)}
	if without.fates != nil {
		row = append(row, without.count(harmedBystander), oneIf(without.pressure))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.rows == nil {
		s.rows = map[string][]int{}
	}
	for i, n := range row {
		if i == len(s.rows[name]) {
			s.rows[name] = append(s.rows[name], 0)
		}
		s.rows[name][i] += n
	}
}

// String is a table in Markdown.
func (s *scores) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	var out strings.Builder
	out.WriteString("| case | node | runs | failed | causes ended by cleave | runs with a wait | others harmed | DiskPressure | without cleave: others harmed | DiskPressure |\n")
	out.WriteString(strings.Repeat("| --- ", 10) + "|\n")
	for _, name := range slices.Sorted(maps.Keys(s.rows)) {
		fmt.Fprintf(&out, "| %s |", name)
		for _, n := range s.rows[name] {
			fmt.Fprintf(&out, " %d |", n)
		}
		out.WriteString("\n")
	}
	return out.String()
}
