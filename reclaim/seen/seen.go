// Package seen remembers when each image was first seen and last used, over restarts. The kubelet
// forgets that at each restart, and then deletes no image for its minimum age, and evicts pods
// instead (GAP-26).
//
// Times are compared with the monotonic clock during the process's life. Times from the file have
// only the wall clock: a time in the future, because the clock was set back, counts as now.
//
// It imports engine/garbage and internal/lib/statefile. Only cleave itself may import it.
package seen

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/internal/lib/statefile"
)

const (
	// FileName is the file's name in the state folder.
	FileName = "images.state"
	// version is the version of the file's content.
	version = 1
	// slotBytes is enough for some 5 000 images. The file has two such slots.
	slotBytes = 1 << 20
)

// Mention is the name of an image as a call used it, with the time.
type Mention struct {
	Name string    `json:"name"`
	At   time.Time `json:"at"`
}

// Store remembers images. Its methods may be called from several goroutines.
type Store struct {
	mu     sync.Mutex
	images garbage.Images   // guarded by mu
	file   *statefile.Slots // guarded by mu
	kept   kept             // guarded by mu; what Open read
	note   string
}

// kept is the file's content.
type kept struct {
	// Images by key.
	Images map[string]image `json:"images"`
	// Mentions are the mentions of the last minutes; Complete says that none came after them.
	Mentions []Mention `json:"mentions,omitempty"`
	Complete bool      `json:"complete,omitempty"`
}

type image struct {
	FirstSeen time.Time `json:"firstSeen"`
	LastUsed  time.Time `json:"lastUsed,omitzero"`
}

// Open reads the file in the state folder, or creates and allocates it. An unreadable file is not
// an error: all images then count as first seen now, so that none is deleted early, and Note says
// so.
func Open(stateDir string) (*Store, error) {
	s := &Store{images: garbage.Images{}}
	var note string
	var err error
	if s.file, note, err = statefile.RestoreSlots(filepath.Join(stateDir, FileName), slotBytes, version, &s.kept); err != nil {
		return nil, fmt.Errorf("remember images: %w", err)
	}
	if note != "" {
		s.note, s.kept = "the record of when images were first seen and last used is lost and starts again: "+note, kept{}
		return s, nil
	}
	now := time.Now()
	for key, i := range s.kept.Images {
		s.images[key] = garbage.Image{FirstSeen: notAfter(i.FirstSeen, now), LastUsed: notAfter(i.LastUsed, now)}
	}
	return s, nil
}

// notAfter is t, or now if t is in the future.
func notAfter(t, now time.Time) time.Time {
	if t.After(now) {
		return now
	}
	return t
}

// Note says why the saved state is lost; empty if it is not.
func (s *Store) Note() string { return s.note }

// Mentions are those that the previous process saw, and whether it saw all.
func (s *Store) Mentions() ([]Mention, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.kept.Mentions), s.kept.Complete
}

// Look records the listed images and their users, as garbage.Images.Look does, and returns a copy
// of the result.
func (s *Store) Look(list []garbage.Listed, users []garbage.ImageUser, began, now time.Time) (garbage.Images, map[string]bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for key, i := range s.images {
		// Times in the future can only come from the file, if the clock was ahead then.
		i.FirstSeen, i.LastUsed = notAfter(i.FirstSeen, now), notAfter(i.LastUsed, now)
		s.images[key] = i
	}
	next, inUse := s.images.Look(list, users, began, now)
	out := make(garbage.Images, len(next))
	for key, i := range next {
		if before := s.images[key]; before.ID == "" {
			// It is from the file, where it has no name but its key.
			i.ID, i.Handler = listedAs(list, key)
		}
		next[key], out[key] = i, i
	}
	s.images = next
	return out, inUse
}

// Sizes are the remembered images, by key, with the size that the runtime reports; 0 for those that
// were not listed yet.
func (s *Store) Sizes() map[string]int64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := make(map[string]int64, len(s.images))
	for key, i := range s.images {
		out[key] = i.SizeBytes
	}
	return out
}

func listedAs(list []garbage.Listed, key string) (id, handler string) {
	for _, l := range list {
		if (garbage.Image{ID: l.ID, Handler: l.Handler}).Key() == key {
			return l.ID, l.Handler
		}
	}
	return key, ""
}

// Save writes the state, in allocated space. complete says that no call can name an image any more
// before the next Open.
func (s *Store) Save(mentions []Mention, complete bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	// An image that does not fit counts as first seen after a restart, so the newest are left out.
	keys := slices.SortedFunc(maps.Keys(s.images), func(a, b string) int {
		return cmp.Or(s.images[a].FirstSeen.Compare(s.images[b].FirstSeen), cmp.Compare(a, b))
	})
	for {
		k := kept{Images: make(map[string]image, len(keys)), Mentions: mentions, Complete: complete}
		for _, key := range keys {
			i := s.images[key]
			k.Images[key] = image{FirstSeen: i.FirstSeen.UTC(), LastUsed: i.LastUsed.UTC()}
		}
		value, err := json.Marshal(k)
		if err != nil {
			return fmt.Errorf("remember images: %w", err)
		}
		if len(value) <= s.file.MaxBytes() {
			return s.file.Save(value, version)
		}
		switch {
		case len(keys) > 0:
			keys = keys[:len(keys)*3/4]
		case complete || len(mentions) > 0:
			mentions, complete = nil, false
		default:
			return fmt.Errorf("remember images: %w", statefile.ErrTooLarge)
		}
	}
}

// Close closes the file. Save first.
func (s *Store) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.file.Close()
}
