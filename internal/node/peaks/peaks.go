// Package peaks remembers the highest usage of local storage of each workload's pods on this node,
// over restarts of cleave, and suggests requests: a pod that uses more than it requests is evicted
// first when a disk is short (RANK-9), which always applies to a pod without a request.
//
// Its file is its only I/O.
package peaks

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/cleave-cri/cleave/internal/statefile"
)

const (
	// FileName is the file's name in the state folder.
	FileName = "peaks.state"
	// version is the version of the file's content.
	version = 1
	// slotBytes is enough for maxWorkloads with long names. The file has two such slots.
	slotBytes = 512 << 10
	// maxWorkloads bounds the number of workloads; the one not seen for the longest time is dropped
	// first. maxContainers bounds the containers of each.
	maxWorkloads, maxContainers = 500, 20
	// keepFor is how long a workload is remembered after its last pod was seen.
	keepFor = 30 * 24 * time.Hour
	// seenEvery is how often the file is written if only the times have changed.
	seenEvery = 10 * time.Minute
)

// Use is the present usage of one pod.
type Use struct {
	// Workload is the owner that would recreate the pod, such as "ReplicaSet shop/web"; otherwise
	// "Pod shop/web".
	Workload string
	// RequestBytes and LimitBytes are the pod's request and limit of ephemeral storage; nil if it
	// has none.
	RequestBytes, LimitBytes *int64
	// Bytes is the pod's local ephemeral storage as the kubelet counts it (ACC-1).
	Bytes uint64
	// Containers are the writable layers and logs, by container.
	Containers map[string]uint64
}

// Workload is what is remembered of a workload.
type Workload struct {
	Name string `json:"name"`
	// RequestBytes and LimitBytes are those of the newest pod; nil if it has none.
	RequestBytes *int64 `json:"requestBytes,omitempty"`
	LimitBytes   *int64 `json:"limitBytes,omitempty"`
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

// Store remembers workloads. Its methods may be called from several goroutines.
type Store struct {
	mu        sync.Mutex
	workloads map[string]*Workload // guarded by mu
	changed   bool                 // guarded by mu
	saved     time.Time            // guarded by mu
	file      *statefile.Slots     // guarded by mu
	note      string
}

// Open reads the file in the state folder, or creates and allocates it. An unreadable file is no
// error: there are no peaks then, and Note says so.
func Open(stateDir string) (*Store, error) {
	var list []Workload
	f, note, err := statefile.RestoreSlots(filepath.Join(stateDir, FileName), slotBytes, version, &list)
	if err != nil {
		return nil, fmt.Errorf("remember peaks: %w", err)
	}
	s := &Store{workloads: map[string]*Workload{}, file: f}
	if note != "" {
		s.note, list = "the peaks of workloads are forgotten, and begin anew: "+note, nil
	}
	for i := range list {
		w := &list[i]
		if w.Name != "" && len(s.workloads) < maxWorkloads {
			w.Pods = 0 // until they are seen
			s.workloads[w.Name] = w
		}
	}
	return s, nil
}

// Note says why the saved peaks are lost; empty if they are not.
func (s *Store) Note() string { return s.note }

// Add adds the usage of all pods at a time.
func (s *Store) Add(uses []Use, now time.Time) {
	now = now.UTC()
	s.mu.Lock()
	defer s.mu.Unlock()
	if now.Sub(s.saved) >= seenEvery {
		s.changed = true // so that LastSeen is saved
	}
	for name, w := range s.workloads {
		w.Pods = 0
		w.notAfter(now)
		if now.Sub(w.LastSeen) > keepFor {
			delete(s.workloads, name)
			s.changed = true
		}
	}
	for _, u := range uses {
		w := s.workloads[u.Workload]
		if w == nil {
			s.makeRoomLocked()
			w = &Workload{Name: u.Workload, FirstSeen: now, PeakAt: now}
			s.workloads[u.Workload], s.changed = w, true
		}
		w.Pods++
		w.LastSeen = now
		w.RequestBytes, w.LimitBytes = u.RequestBytes, u.LimitBytes
		if u.Bytes > w.PeakBytes {
			w.PeakBytes, w.PeakAt, s.changed = u.Bytes, now, true
		}
		for name, bytes := range u.Containers {
			if old, ok := w.Containers[name]; (ok || len(w.Containers) < maxContainers) && bytes >= old {
				if w.Containers == nil {
					w.Containers = map[string]uint64{}
				}
				w.Containers[name] = bytes
			}
		}
	}
}

// notAfter replaces times in the future, left from before the clock was set back, by now: otherwise
// a workload would be remembered, and saved as the one last seen, until that time comes.
func (w *Workload) notAfter(now time.Time) {
	for _, t := range []*time.Time{&w.FirstSeen, &w.LastSeen, &w.PeakAt} {
		if t.After(now) {
			*t = now
		}
	}
}

// makeRoomLocked drops the workload not seen for the longest time, if there are too many.
func (s *Store) makeRoomLocked() {
	if len(s.workloads) < maxWorkloads {
		return
	}
	oldest := slices.MinFunc(slices.Collect(maps.Values(s.workloads)), func(a, b *Workload) int {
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
		c := *w
		c.Containers = make(map[string]uint64, len(w.Containers))
		maps.Copy(c.Containers, w.Containers)
		out = append(out, c)
	}
	slices.SortFunc(out, func(a, b Workload) int { return cmp.Or(cmp.Compare(b.over(), a.over()), cmp.Compare(a.Name, b.Name)) })
	return out
}

// Save writes the workloads, in allocated space, if there are changes. If they don't fit, those not
// seen for the longest time are left out.
func (s *Store) Save() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.changed {
		return nil
	}
	list := slices.AppendSeq([]*Workload{}, maps.Values(s.workloads))
	slices.SortFunc(list, func(a, b *Workload) int {
		return cmp.Or(b.LastSeen.Compare(a.LastSeen), cmp.Compare(a.Name, b.Name))
	})
	for {
		value, err := json.Marshal(list)
		if err != nil {
			return fmt.Errorf("remember peaks: %w", err)
		}
		if len(value) <= s.file.MaxBytes() || len(list) == 0 {
			if err := s.file.Save(value, version); err != nil {
				return fmt.Errorf("remember peaks: %w", err)
			}
			s.changed, s.saved = false, time.Now()
			return nil
		}
		list = list[:len(list)*3/4]
	}
}

// Close closes the file. Save first.
func (s *Store) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.file.Close()
}

// over is by how much the peak is above the request; without a request the kubelet uses 0.
func (w Workload) over() int64 {
	var request int64
	if w.RequestBytes != nil {
		request = *w.RequestBytes
	}
	return int64(min(w.PeakBytes, 1<<62)) - request
}

// How much a suggestion is above the peak, and its steps. A pod's peak varies by a third from day
// to day; exceeding a limit evicts a pod, so that is farther off.
const (
	requestPercent, limitPercent = 120, 200
	step                         = int64(16) << 20
	// young is how long a workload has to be watched before a lower request is suggested.
	young = 24 * time.Hour
)

// Verdict says in a word how to change a workload's request.
type Verdict string

// The verdicts.
const (
	// Set: there is no request, so that any usage exceeds it.
	Set Verdict = "set"
	// Raise: pods have used more than they request.
	Raise Verdict = "raise"
	// RaiseLimit: pods have come near their limit, above which they are evicted, however much is
	// free.
	RaiseLimit Verdict = "raise limit"
	// Lower: the request is more than twice the suggestion.
	Lower Verdict = "lower"
	// Keep: the request fits.
	Keep Verdict = "keep"
)

// Suggestion is what a workload should request.
type Suggestion struct {
	Verdict Verdict `json:"verdict"`
	// RequestBytes is the peak and a fifth more, or the present request if that is to stay.
	// LimitBytes is the present limit, or twice the peak if pods have come near the limit and that
	// is more; nil without a limit: a pod that has none needs none.
	RequestBytes int64  `json:"requestBytes"`
	LimitBytes   *int64 `json:"limitBytes,omitempty"`
}

// Suggest returns the suggestion for the workload.
func (w Workload) Suggest() Suggestion {
	s := Suggestion{Verdict: Keep, RequestBytes: above(w.PeakBytes, requestPercent)}
	peak := int64(min(w.PeakBytes, 1<<62))
	near := false
	if w.LimitBytes != nil {
		near = peak > *w.LimitBytes/10*9
		limit := *w.LimitBytes
		if near {
			limit = max(limit, above(w.PeakBytes, limitPercent))
		}
		// The API server rejects a request above the limit.
		limit = max(limit, s.RequestBytes)
		s.LimitBytes = &limit
	}
	switch {
	case w.RequestBytes == nil:
		s.Verdict = Set
	case peak > *w.RequestBytes:
		s.Verdict = Raise
	case near:
		s.Verdict, s.RequestBytes = RaiseLimit, *w.RequestBytes
	case *w.RequestBytes > 2*s.RequestBytes && w.LastSeen.Sub(w.FirstSeen) >= young:
		s.Verdict = Lower
	default:
		s.RequestBytes = *w.RequestBytes
	}
	return s
}

// above is a percentage of an amount, rounded up to a whole step, and at least one.
func above(bytes uint64, percent int64) int64 {
	whole := int64(min(bytes, 1<<62/uint64(percent))) * percent / 100
	return max(1, (whole+step-1)/step) * step
}
