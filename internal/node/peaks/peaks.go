// Package peaks remembers the highest usage of local storage of each workload's pods on this node,
// over restarts of cleave, and suggests requests: a pod that uses more than it requests is evicted
// first when a disk is short (RANK-9), which always applies to a pod without a request.
//
// Its files are its only I/O.
package peaks

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	// maxWorkloads bounds the number of workloads; the one not seen for the longest time is dropped
	// first. maxContainers bounds the containers of each, and its emptyDirs.
	maxWorkloads, maxContainers = 500, 20
	// keepFor is how long a workload is remembered after its last pod was seen.
	keepFor = 30 * 24 * time.Hour
	// seenEvery is how often the file is written if only the times have changed.
	seenEvery = 10 * time.Minute
)

// Use is the present usage of one pod.
type Use struct {
	// Workload is the owner that outlasts the pod's versions and runs, such as "Deployment shop/web";
	// otherwise "Pod shop/web".
	Workload string
	UID      string
	// SpecUnknown says that the pod's spec was not read.
	SpecUnknown bool
	// RequestBytes and LimitBytes are the pod's request and limit of ephemeral storage; nil if it
	// has none.
	RequestBytes, LimitBytes *int64
	// ExtraRequestBytes is the part of RequestBytes that the pod's devices add (RANK-20).
	ExtraRequestBytes int64
	// Bytes is the pod's local ephemeral storage as the kubelet counts it (ACC-1), LogBytes the logs in it.
	Bytes, LogBytes uint64
	// Containers are the writable layers and logs, by container, and EmptyDirs those on disk, by name.
	Containers, EmptyDirs map[string]uint64
}

// Workload is what is remembered of a workload.
type Workload struct {
	Name string `json:"name"`
	// RequestBytes and LimitBytes are those of the newest pod; nil if it has none.
	RequestBytes *int64 `json:"requestBytes,omitempty"`
	LimitBytes   *int64 `json:"limitBytes,omitempty"`
	// SpecUnknown says that they were not read.
	SpecUnknown bool `json:"-"`
	// ExtraRequestBytes is the part of RequestBytes that devices add. It is not stored.
	ExtraRequestBytes int64 `json:"-"`
	// PeakBytes is the most that one pod used, at PeakAt.
	PeakBytes uint64    `json:"peakBytes"`
	PeakAt    time.Time `json:"peakAt"`
	// FirstSeen and LastSeen are the times between which its pods were watched. Pods is how many
	// there are now.
	FirstSeen time.Time `json:"firstSeen"`
	LastSeen  time.Time `json:"lastSeen"`
	Pods      int       `json:"pods"`
	// Containers are the peaks of writable layers and logs, by container; the rest of a peak is in
	// volumes.
	Containers map[string]uint64 `json:"containers,omitempty"`
}

// record is a workload with the facts of both files.
type record struct {
	Workload
	detail
}

// Store remembers workloads. Its methods may be called from several goroutines.
type Store struct {
	mu        sync.Mutex
	workloads map[string]*record // guarded by mu
	changed   bool               // guarded by mu
	saved     time.Time          // guarded by mu

	files files
}

func newStore() *Store { return &Store{workloads: map[string]*record{}} }

// Add adds the usage of all pods at a time, the newest pod last.
func (s *Store) Add(uses []Use, now time.Time) {
	now = now.UTC()
	s.mu.Lock()
	defer s.mu.Unlock()
	if now.Sub(s.saved) >= seenEvery {
		s.changed = true // so that LastSeen is saved
	}
	recordedAs := map[string]string{} // by UID
	for name, w := range s.workloads {
		w.Pods = 0
		w.notAfter(now)
		if now.Sub(w.LastSeen) > keepFor {
			delete(s.workloads, name)
			s.changed = true
		}
		for uid := range w.Recent {
			recordedAs[uid] = name
		}
	}
	for _, u := range uses {
		// A custom controller is known only while the API server is watched.
		if earlier := s.workloads[recordedAs[u.UID]]; earlier != nil && earlier.Name != u.Workload && u.UID != "" {
			if u.SpecUnknown {
				u.Workload = earlier.Name
			} else if earlier.is("Pod") {
				delete(s.workloads, earlier.Name)
				s.recordLocked(u.Workload, now).merge(earlier)
			}
		}
		s.changed = s.recordLocked(u.Workload, now).add(u, now) || s.changed
	}
	for _, w := range s.workloads {
		w.forgetPods(now)
	}
}

// recordLocked returns a workload's record, which begins now if there was none.
func (s *Store) recordLocked(name string, now time.Time) *record {
	if s.workloads[name] == nil {
		s.makeRoomLocked(now)
		s.workloads[name] = &record{Workload{Name: name, FirstSeen: now, LastSeen: now, PeakAt: now}, detail{Recent: map[string]growth{}}}
		s.changed = true
	}
	return s.workloads[name]
}

// add adds the usage of a pod, and says whether that is a new peak.
func (w *record) add(u Use, now time.Time) (risen bool) {
	if _, seen := w.Recent[u.UID]; !seen || !u.SpecUnknown {
		w.RequestBytes, w.LimitBytes, w.Unread = u.RequestBytes, u.LimitBytes, u.SpecUnknown
		w.ExtraRequestBytes = u.ExtraRequestBytes
	}
	w.observe(u, now)
	w.Pods++
	w.LastSeen = now
	w.Containers, w.EmptyDirs = highest(w.Containers, u.Containers), highest(w.EmptyDirs, u.EmptyDirs)
	if risen = u.Bytes > w.PeakBytes; risen {
		w.PeakBytes, w.PeakAt = u.Bytes, now
	}
	return risen
}

// merge adds another record of the same workload.
func (w *record) merge(o *record) {
	if !o.LastSeen.Before(w.LastSeen) {
		w.LastSeen, w.RequestBytes, w.LimitBytes, w.Unread, w.Runs = o.LastSeen, o.RequestBytes, o.LimitBytes, o.Unread, o.Runs
		w.ExtraRequestBytes = o.ExtraRequestBytes
	}
	if o.FirstSeen.Before(w.FirstSeen) {
		w.FirstSeen = o.FirstSeen
	}
	if o.PeakBytes >= w.PeakBytes {
		w.PeakBytes, w.PeakAt = o.PeakBytes, o.PeakAt
	}
	if o.EvictedAt.After(w.EvictedAt) {
		w.EvictedAt = o.EvictedAt
	}
	w.Observed = min(w.Observed+o.Observed, w.LastSeen.Sub(w.FirstSeen))
	w.Containers, w.EmptyDirs = highest(w.Containers, o.Containers), highest(w.EmptyDirs, o.EmptyDirs)
	maps.Copy(w.Recent, o.Recent)
}

// highest raises peaks to the figures of the same names, and keeps the maxContainers largest.
func highest(peaks, figures map[string]uint64) map[string]uint64 {
	for name, bytes := range figures {
		if peaks == nil {
			peaks = map[string]uint64{}
		}
		if peaks[name] = max(peaks[name], bytes); len(peaks) > maxContainers {
			delete(peaks, slices.MinFunc(slices.Sorted(maps.Keys(peaks)), func(a, b string) int { return cmp.Compare(peaks[a], peaks[b]) }))
		}
	}
	return peaks
}

// is says whether the workload is of one of these kinds.
func (w Workload) is(kinds ...string) bool {
	kind, _, _ := strings.Cut(w.Name, " ")
	return slices.Contains(kinds, kind)
}

// notAfter replaces times in the future, left from before the clock was set back, by now: otherwise
// a workload would be remembered, and saved as the one last seen, until that time comes.
func (w *record) notAfter(now time.Time) {
	for _, t := range []*time.Time{&w.FirstSeen, &w.LastSeen, &w.PeakAt, &w.EvictedAt} {
		if t.After(now) {
			*t = now
		}
	}
}

// makeRoomLocked drops the workload not seen for the longest time, if there are too many. Ended pods and Jobs go first: a
// day of CI must not displace a nightly CronJob.
func (s *Store) makeRoomLocked(now time.Time) {
	if len(s.workloads) < maxWorkloads {
		return
	}
	candidates := slices.Collect(maps.Values(s.workloads))
	if ended := slices.DeleteFunc(slices.Clone(candidates), func(w *record) bool { return !w.is("Pod", "Job") || now.Sub(w.LastSeen) < longestGap }); len(ended) > 0 {
		candidates = ended
	}
	oldest := slices.MinFunc(candidates, func(a, b *record) int {
		return cmp.Or(a.LastSeen.Compare(b.LastSeen), cmp.Compare(a.Name, b.Name))
	})
	delete(s.workloads, oldest.Name)
}

// List returns the workloads, the most urgent first: by how far the peak is above the request, then
// by name.
func (s *Store) List() []Workload {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := make([]Workload, 0, len(s.workloads))
	for _, w := range s.workloads {
		c := w.Workload
		c.SpecUnknown = w.Unread
		c.Containers = make(map[string]uint64, len(w.Containers))
		maps.Copy(c.Containers, w.Containers)
		out = append(out, c)
	}
	slices.SortFunc(out, func(a, b Workload) int { return cmp.Or(cmp.Compare(b.over(), a.over()), cmp.Compare(a.Name, b.Name)) })
	return out
}

// over is by how much the peak is above the request; without a request the kubelet uses 0.
func (w Workload) over() int64 {
	var request int64
	if w.RequestBytes != nil {
		request = *w.RequestBytes
	}
	return int64(min(w.PeakBytes, 1<<62)) - request
}
