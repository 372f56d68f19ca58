package disks

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/cleave-cri/cleave/released"
)

// moveFile puts a release's file where its reader looks for it.
func moveFile(t *testing.T, from, to string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(to), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(from, to); err != nil {
		t.Fatal(err)
	}
}

// TestReleasedState: a node that a release has split still finds its disks, and releases can read today's state.
func TestReleasedState(t *testing.T) {
	t.Parallel()
	released.Stored(t, StateFile, state{})
	released.File(t, filepath.Base(StateFile), func(t *testing.T, path string) {
		n := Node{StateDir: t.TempDir()}
		moveFile(t, path, n.statePath())
		s, err := n.read()
		if err != nil {
			t.Fatal(err)
		}
		if s.Current == nil || !s.Current.Split() || !s.Settled {
			t.Errorf("want a completed move to two disks, got %+v", s)
		}
		released.Whole(t, n.statePath(), s)
	})
}

// TestReleasedMarker: a disk that a release has marked is still recognized, and releases can read today's markers.
func TestReleasedMarker(t *testing.T) {
	t.Parallel()
	released.Stored(t, markerName, marker{})
	released.File(t, markerName, func(t *testing.T, path string) {
		d := Disk{Folder: t.TempDir()}
		moveFile(t, path, d.path(markerName))
		m, err := d.marker()
		if err != nil {
			t.Fatal(err)
		}
		if m.Holds != holdsImages || m.ID == "" || !m.Complete {
			t.Errorf("want the marker of an image disk in use, got %+v", m)
		}
		released.Whole(t, d.path(markerName), m)
	})
}
