package peaks

import (
	"maps"
	"time"

	"github.com/cleave-cri/cleave/internal/assessment/sizing"
)

const (
	// longestGap is the longest time between two samples that counts as observed.
	longestGap = time.Minute
	// keepPodsFor is how long a pod is remembered after its last sample: its status tells of an eviction only later.
	keepPodsFor = 2 * time.Minute
	// A rise is at least riseBytes, and risePercent of the usage.
	riseBytes, risePercent = 1 << 20, 1
)

// detail is what [DetailFile] has of a workload.
type detail struct {
	// EmptyDirs are their peaks, by name.
	EmptyDirs map[string]uint64 `json:"emptyDirs,omitempty"`
	// Observed is for how long any of its pods was measured.
	Observed time.Duration `json:"observed"`
	// Unread says that the spec of its newest pod was not read.
	Unread bool `json:"unread,omitempty"`
	// EvictedAt is the last sample of the last pod that is known to have been evicted for storage.
	EvictedAt time.Time `json:"evictedAt,omitzero"`
	// Recent are the pods that run or have just ended, by UID.
	Recent map[string]growth `json:"recent,omitempty"`
	// Runs follows the peaks of a CronJob's pods, each at its end.
	Runs growth `json:"runs,omitzero"`
}

// growth follows the high-water mark of a usage.
type growth struct {
	First time.Time `json:"first"`
	Last  time.Time `json:"last"`
	// Bytes is the usage at the last rise. Rose is the time of that, and RoseBefore that of the one before.
	Bytes      uint64    `json:"bytes"`
	Rose       time.Time `json:"rose,omitzero"`
	RoseBefore time.Time `json:"roseBefore,omitzero"`
}

func (g growth) with(bytes uint64, now time.Time) growth {
	switch {
	case g.First.IsZero() || now.Before(g.First):
		g = growth{First: now, Bytes: bytes}
	case bytes >= g.Bytes+max(riseBytes, g.Bytes/100*risePercent):
		g.Bytes, g.Rose, g.RoseBefore = bytes, now, g.Rose
	}
	g.Last = now
	return g
}

// goesOn says that there were two rises after the first third of the time, one of them in the last quarter. Neither a start
// nor a single step is growth.
func (g growth) goesOn() bool {
	span := g.Last.Sub(g.First)
	return g.RoseBefore.After(g.First.Add(span/3)) && g.Rose.After(g.Last.Add(-span/4))
}

// observe follows a pod. Its logs are left out, since they grow until they are rotated.
func (w *record) observe(u Use, now time.Time) {
	pod, seen := w.Recent[u.UID]
	if gap := now.Sub(w.LastSeen); seen && gap <= longestGap {
		w.Observed += gap
	}
	w.Recent[u.UID] = pod.with(u.Bytes-min(u.Bytes, u.LogBytes), now)
}

// forgetPods drops the pods that have ended.
func (w *record) forgetPods(now time.Time) {
	var run growth
	for uid, pod := range w.Recent {
		if now.Sub(pod.Last).Abs() > keepPodsFor {
			if delete(w.Recent, uid); pod.Bytes >= run.Bytes {
				run = pod
			}
		}
	}
	if !run.Last.IsZero() && w.is("CronJob") {
		w.Runs = w.Runs.with(run.Bytes, run.Last)
	}
}

// growing says whether a running pod grows, or a CronJob from run to run. Each run grows at first, which counts only beyond
// the earlier ones.
func (w *record) growing() bool {
	reached := w.Runs.Bytes
	for _, pod := range w.Recent {
		if w.is("CronJob") && !pod.Last.Equal(w.LastSeen) {
			reached = max(reached, pod.Bytes)
		}
	}
	for _, pod := range w.Recent {
		if w.Pods > 0 && pod.Last.Equal(w.LastSeen) && pod.goesOn() && pod.Bytes > reached {
			return true
		}
	}
	return w.Runs.goesOn()
}

// noteEvictions notes that the pods with these UIDs were evicted.
func (s *Store) noteEvictions(uids []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, uid := range uids {
		for _, w := range s.workloads {
			if last := w.Recent[uid].Last; last.After(w.EvictedAt) {
				w.EvictedAt, s.changed = last, true
			}
		}
	}
}

// Usage returns the usage of all workloads, by name.
func (s *Store) Usage() map[string]sizing.Usage {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := map[string]sizing.Usage{}
	for name, w := range s.workloads {
		out[name] = sizing.Usage{
			PeakBytes: w.PeakBytes, Containers: maps.Clone(w.Containers), EmptyDirs: maps.Clone(w.EmptyDirs),
			FirstSeen: w.FirstSeen, LastSeen: w.LastSeen, ObservedSeconds: int64(w.Observed / time.Second),
			Growing: w.growing(), EvictedAt: w.EvictedAt,
		}
	}
	return out
}
