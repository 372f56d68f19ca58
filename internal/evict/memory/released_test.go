package memory

import (
	"bytes"
	"encoding/json"
	"path/filepath"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/internal/lib/statefile"
	"github.com/cleave-cri/cleave/released"
)

// TestReleased: the state that a release saved is read, with every key. A release skips the keys
// that it does not know, so there may be more.
func TestReleased(t *testing.T) {
	t.Parallel()
	released.File(t, FileName, func(t *testing.T, path string) {
		var text json.RawMessage
		f, note, err := statefile.RestoreSlots(path, slotBytes, version, &text)
		if err != nil || note != "" || f.Close() != nil {
			t.Fatalf("%v: %s", err, note)
		}
		var saved Known
		decoder := json.NewDecoder(bytes.NewReader(text))
		decoder.DisallowUnknownFields()
		if err := decoder.Decode(&saved); err != nil {
			t.Fatal(err)
		}
		now := saved.SavedAt.Add(time.Second)
		s, err := Open(filepath.Dir(path), now)
		if err != nil {
			t.Fatal(err)
		}
		// A release has saved the history of usage in one of these two forms.
		carried, was := s.Carried(saved.Disks), saved.Carried.State
		kept := len(was.Growth)+len(was.History) > 0 && len(carried.State.Growth) == len(was.Growth) && len(carried.State.History) == len(was.History)
		if s.Note() != "" || !s.Since().Equal(saved.Since) || !kept {
			t.Errorf("watched since %v, with %+v: %s", s.Since(), carried, s.Note())
		}
		if err := s.Close(now); err != nil {
			t.Error(err)
		}
	})
}

// TestReleasedPause: a pause that began under a release goes on, and releases can read today's.
func TestReleasedPause(t *testing.T) {
	t.Parallel()
	released.Stored(t, PauseFile, Pause{})
	released.File(t, PauseFile, func(t *testing.T, path string) {
		if p, note, err := ReadPause(filepath.Dir(path)); err != nil || note != "" || p.Since == nil {
			t.Errorf("%+v, %v: %s", p, err, note)
		}
	})
}
