// Package shadow compares, on a node where cleave only observes, what the kubelet did when disks
// were short with what cleave would have done: evicted pods and deleted images. It keeps a week,
// over restarts.
//
// What cleave would have done is counted once for each pod and image: since it did nothing, a disk
// stays short and the next decision is the same again. The consequences, such as pods that would
// not have been evicted, are not simulated; `cleave simulate` does that.
package shadow

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/internal/lib/statefile"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/internal/lib/wait"
)

const (
	// FileName is the file's name in the state folder.
	FileName = "shadow.state"
	// version is the version of the file's content.
	version = 1
	// slotBytes is enough for most events with long names. The file has two such slots.
	slotBytes = 1 << 20
	// most bounds how many events are kept; the oldest are dropped first.
	most = 3000
	// keepFor is how long an event is kept.
	keepFor = 7 * 24 * time.Hour
)

// Who did something, or would have.
const (
	Kubelet = "kubelet"
	Cleave  = "cleave"
)

// Event is a pod that was evicted or an image that was deleted, or would have been.
type Event struct {
	At time.Time `json:"at"`
	// By is Kubelet, or Cleave for what cleave would have done.
	By string `json:"by"`
	// Pod is namespace/name; empty for an image. ID is its UID, or the image's id.
	Pod string `json:"pod,omitempty"`
	ID  string `json:"id"`
	// Bytes is a pod's usage on the short filesystem, or an image's size as the runtime lists it: what the
	// kubelet's deletions free is not measured. It is nil if unknown.
	Bytes *int64 `json:"bytes,omitempty"`
	// Threshold is the threshold that was met, if known.
	Threshold string `json:"threshold,omitempty"`
}

func (e Event) same(f Event) bool {
	return e.By == f.By && e.ID == f.ID && (e.Pod == "") == (f.Pod == "")
}

// kept is the file's content.
type kept struct {
	// Since is the time from which the node is watched.
	Since  time.Time `json:"since"`
	Events []Event   `json:"events,omitempty"`
}

// Store collects events. Its methods may be called from several goroutines.
type Store struct {
	// note says why earlier events are lost; empty if they are not.
	note string
	// added wakes [Store.Watch] to save a new event: `cleave timeline` reads the file.
	added chan struct{}

	mu      sync.Mutex
	kept    kept             // guarded by mu
	changed bool             // guarded by mu
	file    *statefile.Slots // guarded by mu
	// images are the images at the last look, by ID; nil before it.
	images map[string]int64 // guarded by mu
	// alive are the pods that were seen before their eviction, by UID, with their usage then.
	alive map[string]*int64 // guarded by mu
}

// Open reads the file in the state folder, or creates and allocates it. An unreadable file is no
// error: there are no events then, and [Store.Watch] logs why.
func Open(stateDir string, now time.Time) (*Store, error) {
	s := &Store{added: make(chan struct{}, 1), alive: map[string]*int64{}}
	var err error
	if s.file, s.note, err = statefile.RestoreSlots(filepath.Join(stateDir, FileName), slotBytes, version, &s.kept); err != nil {
		return nil, fmt.Errorf("remember what the kubelet did: %w", err)
	}
	if s.note != "" {
		s.kept = kept{}
	}
	if s.kept.Since.IsZero() || s.kept.Since.After(now) {
		s.kept.Since, s.changed = now, true
	}
	return s, nil
}

func (s *Store) addLocked(e Event) {
	if slices.ContainsFunc(s.kept.Events, e.same) {
		return
	}
	s.kept.Events = append(slices.Clone(s.kept.Events), e)
	s.changed = true
	wait.Wake(s.added)
}

// Decided adds a decision that was not carried out.
func (s *Store) Decided(r record.Record) {
	d := r.Decision
	if r.Pass() && d.Outcome != engine.Pressure && d.Outcome != engine.Foreseen {
		return
	}
	threshold := ""
	if r.Pass() {
		threshold = d.Threshold.String()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	var comes int64
	for _, step := range r.Steps {
		for _, i := range step.Items {
			if i.ExpectedBytes != nil {
				comes += *i.ExpectedBytes
			}
			if step.Images != nil {
				s.addLocked(Event{At: r.Input.Now, By: Cleave, ID: i.ID, Bytes: knownSize(step.Images.Known[i.ID].SizeBytes), Threshold: threshold})
			}
		}
	}
	if d.Victim == nil || d.Outcome != engine.Pressure || d.NeedBytes != nil && comes >= *d.NeedBytes {
		return
	}
	e := Event{At: r.Input.Now, By: Cleave, Pod: d.Victim.Namespace + "/" + d.Victim.Name, ID: d.Victim.UID, Threshold: threshold}
	if d.Threshold.Signal.Resource() == engine.EphemeralStorage {
		e.Bytes = d.UsageOf(e.ID)
	}
	s.addLocked(e)
}

// Pod is a pod of this node, as the API server has it.
type Pod struct {
	UID, Name string // namespace/name
	// Evicted says that the kubelet has evicted it because of a shortage.
	Evicted bool
	// Bytes is its usage; nil if unknown.
	Bytes *int64
}

// Pods updates the pods. A pod that was evicted before it was first seen has an unknown eviction
// time, and is left out.
func (s *Store) Pods(list []Pod, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	there := make(map[string]*int64, len(list))
	for _, p := range list {
		had, before := s.alive[p.UID]
		switch {
		case !p.Evicted:
			there[p.UID] = cmp.Or(p.Bytes, had)
		case before:
			s.addLocked(Event{At: now, By: Kubelet, Pod: p.Name, ID: p.UID, Bytes: had})
		}
	}
	s.alive = there
}

// Images updates the images, with their sizes. Those that are gone since the last time count for [Kubelet]: containerd
// does not say who has deleted one. An image that is pulled again counts anew.
func (s *Store) Images(sizes map[string]int64, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id := range sizes {
		if _, before := s.images[id]; !before && s.images != nil {
			for i, e := range s.kept.Events { // earlier events were about the deleted one
				if e.Pod == "" && e.ID == id {
					s.kept.Events = slices.Clone(s.kept.Events)
					s.kept.Events[i].ID = id + " before " + now.UTC().Format(time.RFC3339)
					s.changed = true
				}
			}
		}
	}
	for id, bytes := range s.images {
		if _, there := sizes[id]; !there {
			s.addLocked(Event{At: now, By: Kubelet, ID: id, Bytes: knownSize(bytes)})
		}
	}
	s.images = sizes
}

// knownSize is nil for an image without a size.
func knownSize(bytes int64) *int64 {
	if bytes <= 0 {
		return nil
	}
	return &bytes
}

// Save writes the events, if there are new ones, in allocated space.
func (s *Store) Save(now time.Time) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.changed {
		return nil
	}
	list := slices.DeleteFunc(slices.Clone(s.kept.Events), func(e Event) bool { return now.Sub(e.At) > keepFor })
	list = list[max(0, len(list)-most):]
	for {
		s.kept.Events = list
		value, err := json.Marshal(s.kept)
		if err == nil && len(value) > s.file.MaxBytes() && len(list) > 0 {
			list = list[(len(list)+3)/4:]
			continue
		}
		if err == nil {
			err = s.file.Save(value, version)
		}
		if err != nil {
			return fmt.Errorf("remember what the kubelet did: %w", err)
		}
		s.changed = false
		return nil
	}
}

// Close writes and closes the file.
func (s *Store) Close(now time.Time) error {
	err := s.Save(now)
	s.mu.Lock()
	defer s.mu.Unlock()
	return errors.Join(err, s.file.Close())
}

// Sum is what cleave or the kubelet did.
type Sum struct {
	Pods       int   `json:"pods"`
	Images     int   `json:"images"`
	ImageBytes int64 `json:"imageBytes"`
}

// Week compares the last seven days.
type Week struct {
	// Since is when these days began, or the start of the watch if that is later.
	Since   time.Time `json:"since"`
	Kubelet Sum       `json:"kubelet"`
	// Cleave is what cleave would have done.
	Cleave Sum `json:"cleave"`
}

// Timeline is the timeline of decisions, together with what the kubelet did.
type Timeline struct {
	explain.Timeline
	// Week is set where cleave only observes.
	Week *Week `json:"week,omitempty"`
}

// Beside adds the events of a state folder to a timeline; since and pod are as for
// [explain.ReadTimeline]. Without such a file the timeline is unchanged.
func Beside(t explain.Timeline, stateDir string, since time.Time, pod string, now time.Time) (Timeline, error) {
	out := Timeline{Timeline: t}
	path := filepath.Join(stateDir, FileName)
	content, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return out, nil
	}
	if err != nil {
		return out, fmt.Errorf("read what the kubelet did: %w", err)
	}
	defer content.Close() //nolint:errcheck // only read
	value, ver, err := statefile.ReadSlots(content, slotBytes)
	var k kept
	if err == nil && ver == version {
		err = json.Unmarshal(value, &k)
	}
	if err != nil || ver != version {
		out.Note = strings.TrimSpace(out.Note + fmt.Sprintf("\nthe kubelet's actions are not known: %s is damaged or from a newer version", path))
		return out, nil // the note has the error
	}
	w := Week{Since: k.Since}
	if begin := now.Add(-keepFor); begin.After(w.Since) {
		w.Since = begin
	}
	for _, e := range k.Events {
		if e.At.Before(w.Since) {
			continue
		}
		sum := &w.Kubelet
		if e.By == Cleave {
			sum = &w.Cleave
		}
		if e.Pod != "" {
			sum.Pods++
		} else if sum.Images++; e.Bytes != nil {
			sum.ImageBytes += *e.Bytes
		}
		if !e.At.Before(since) && (pod == "" || e.Pod != "" && (e.ID == pod || e.Pod == pod || strings.HasSuffix(e.Pod, "/"+pod))) {
			out.Events = append(out.Events, e.shown())
		}
	}
	slices.SortStableFunc(out.Events, func(a, b explain.Event) int { return a.At.Compare(b.At) })
	out.Week = &w
	return out, nil
}

// shown is the event as part of a timeline.
func (e Event) shown() explain.Event {
	what, text := "kubelet", "was evicted by the kubelet"
	switch {
	case e.By == Cleave && e.Pod != "":
		what, text = "cleave", "would have been evicted by cleave"
	case e.By == Cleave:
		what, text = "cleave", "cleave would have deleted image "+e.ID
	case e.Pod == "":
		text = "image " + e.ID + " was deleted by the kubelet or by hand"
	}
	if e.Bytes != nil {
		text += fmt.Sprintf(" (%s)", termtext.Bytes(uint64(max(0, *e.Bytes))))
	}
	if signal, _, ok := strings.Cut(e.Threshold, " "); ok { // its value is raised for an early eviction
		text += " for " + signal
	}
	out := explain.Event{At: e.At, What: what, Pod: e.Pod, Text: text}
	if e.Pod != "" {
		out.UID = e.ID
	}
	return out
}

// WriteText prints it for people.
func (t Timeline) WriteText(w io.Writer, now time.Time) error {
	if err := t.Timeline.WriteText(w, now); err != nil || t.Week == nil {
		return err
	}
	out := termtext.NewWriter(w)
	out.Printf("\nObserved since %s   pods evicted   images deleted\n", t.Week.Since.UTC().Format(time.DateOnly))
	for _, row := range []struct {
		name string
		sum  Sum
	}{{"what happened", t.Week.Kubelet}, {"cleave, in dry run", t.Week.Cleave}} {
		out.Printf("%-26s  %12d   %d (%s)\n", row.name, row.sum.Pods, row.sum.Images, termtext.Bytes(uint64(max(0, row.sum.ImageBytes))))
	}
	out.Printf("That covers only the time in mode observe.\n")
	return out.Err()
}
