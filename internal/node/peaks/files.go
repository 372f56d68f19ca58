package peaks

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cleave-cri/cleave/internal/lib/statefile"
	"github.com/cleave-cri/cleave/kube"
)

const (
	// FileName and DetailFile are in the state folder. The first has what all releases read.
	FileName, DetailFile = "peaks.state", "workloads.state"
	// version is the version of both files' content.
	version = 1
	// slotBytes and detailSlotBytes are enough for maxWorkloads with long names. Each file has two slots.
	slotBytes, detailSlotBytes = 512 << 10, 256 << 10
)

// files have a lock of their own, so that a disk that hangs holds up no answer.
type files struct {
	mu             sync.Mutex
	peaks, details *statefile.Slots // guarded by mu; nil unless they are open
	note           string           // guarded by mu
}

// Open adds what the files in the state folder have, or creates and allocates them. Unreadable content is no error: Note
// says what is lost.
func (s *Store) Open(stateDir string) error {
	var list []Workload
	peaksFile, note, err := statefile.RestoreSlots(filepath.Join(stateDir, FileName), slotBytes, version, &list)
	if err != nil {
		return fmt.Errorf("remember peaks: %w", err)
	}
	var details map[string]detail
	detailFile, detailNote, err := statefile.RestoreSlots(filepath.Join(stateDir, DetailFile), detailSlotBytes, version, &details)
	switch {
	case err != nil:
		return fmt.Errorf("remember peaks: %w", errors.Join(err, peaksFile.Close()))
	case note != "":
		note, list = "the peaks of workloads are forgotten, and begin anew: "+note, nil
	case detailNote != "":
		note, details = "the growth of workloads and the peaks of their emptyDirs begin anew: "+detailNote, nil
	}
	s.restore(list, details)
	s.files.mu.Lock()
	defer s.files.mu.Unlock()
	s.files.peaks, s.files.details, s.files.note = peaksFile, detailFile, note
	return nil
}

func (s *Store) restore(list []Workload, details map[string]detail) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, w := range list {
		d, ok := details[w.Name]
		if !ok {
			d.Observed = w.LastSeen.Sub(w.FirstSeen)
		}
		if w.Name != "" {
			s.recordLocked(lasting(w.Name, w.FirstSeen), w.LastSeen).merge(&record{w, d})
		}
	}
}

// revision matches a ReplicaSet that is named after a Deployment and a pod-template-hash, which has only these characters.
var revision = regexp.MustCompile(`^ReplicaSet (.+)-[4-9bcdf]{6,10}$`)

// lasting replaces a pod's direct owner, by which earlier releases have recorded it, with its Deployment or CronJob.
func lasting(owner string, seen time.Time) string {
	if parts := revision.FindStringSubmatch(owner); parts != nil {
		return "Deployment " + parts[1]
	}
	if job, ok := strings.CutPrefix(owner, "Job "); ok {
		namespace, name, _ := strings.Cut(job, "/")
		if cronJob, scheduled := kube.SeriesOf(namespace, name, seen); scheduled {
			return cronJob
		}
	}
	return owner
}

// Note says why saved peaks are lost; empty if they are not.
func (s *Store) Note() string {
	s.files.mu.Lock()
	defer s.files.mu.Unlock()
	return s.files.note
}

// Save writes the workloads, in allocated space, if the files are open and there are changes.
func (s *Store) Save() error {
	f := &s.files
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.peaks == nil {
		return nil
	}
	peaks, details, err := s.encodeChanged(f.peaks.MaxBytes(), f.details.MaxBytes())
	if peaks != nil {
		err = errors.Join(f.details.Save(details, version), f.peaks.Save(peaks, version))
	}
	if err != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.changed = true
		return fmt.Errorf("remember peaks: %w", err)
	}
	return nil
}

// encodeChanged returns the content of both files; nil if nothing has changed since the last call. If the workloads don't
// fit, those not seen for the longest time are left out.
func (s *Store) encodeChanged(peaksBytes, detailsBytes int) (peaks, details []byte, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.changed {
		return nil, nil, nil
	}
	s.changed, s.saved = false, time.Now()
	records := slices.SortedFunc(maps.Values(s.workloads), func(a, b *record) int {
		return cmp.Or(b.LastSeen.Compare(a.LastSeen), cmp.Compare(a.Name, b.Name))
	})
	for ; ; records = records[:len(records)*3/4] {
		list, byName := []Workload{}, map[string]detail{}
		for _, w := range records {
			list, byName[w.Name] = append(list, w.Workload), w.detail
		}
		if peaks, err = json.Marshal(list); err != nil {
			return nil, nil, err
		}
		if details, err = json.Marshal(byName); err != nil {
			return nil, nil, err
		}
		if len(peaks) <= peaksBytes && len(details) <= detailsBytes {
			return peaks, details, nil
		}
	}
}

// Close closes the files, if they are open. Save first.
func (s *Store) Close() error {
	f := &s.files
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.peaks == nil {
		return nil
	}
	err := errors.Join(f.peaks.Close(), f.details.Close())
	f.peaks, f.details = nil, nil
	return err
}
