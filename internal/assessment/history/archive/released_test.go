package archive

import (
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/internal/assessment/history"
	"github.com/cleave-cri/cleave/released"
)

// TestReleased: the history of earlier releases can be read and continued, and they can read
// today's.
func TestReleased(t *testing.T) {
	t.Parallel()
	released.Stored(t, FileName+" samples", []history.Sample{})
	released.Stored(t, FileName+" events", explain.Event{})
	released.File(t, FileName, func(t *testing.T, path string) {
		w, lost, err := Open(filepath.Dir(path))
		if err != nil || lost != "" {
			t.Fatalf("%v: %s", err, lost)
		}
		if err := w.Close(); err != nil {
			t.Error(err)
		}
		h, err := Read(filepath.Dir(path), time.Time{}, time.Date(2100, 1, 1, 0, 0, 0, 0, time.UTC))
		if err != nil {
			t.Fatal(err)
		}
		if !slices.ContainsFunc(h.Samples, func(s history.Sample) bool { return s.Used.Bytes > 0 && s.Capacity.Bytes > 0 }) {
			t.Errorf("the samples are %+v", h.Samples)
		}
		if !slices.ContainsFunc(h.Events, func(e explain.Event) bool { return e.Pod == "default/one" }) {
			t.Errorf("the events are %+v", h.Events)
		}
	})
}
