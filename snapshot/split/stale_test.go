package split

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/containerd/errdefs"
)

// putBack replaces the database with a copy.
func putBack(t *testing.T, o Options, database []byte) {
	t.Helper()
	if err := os.WriteFile(o.Database, database, 0o600); err != nil {
		t.Fatal(err)
	}
}

// TestOlderDatabaseTakesNoFolders: with a database from before there were
// snapshots, IDs are assigned again whose folders exist. These belong to earlier
// snapshots, and creations must not move them.
func TestOlderDatabaseTakesNoFolders(t *testing.T) {
	t.Parallel()
	o := folders(t)
	s := initialised(t, o)
	older := closedDatabase(t, s, o)
	s = opened(t, o)
	if _, err := s.Prepare(t.Context(), "k8s.io/1/gone", ""); err != nil {
		t.Fatal(err)
	}
	base, layer := addLayer(t, s, 1, "")
	_, upper := addContainer(t, s, 2, base)
	mustRemove(t, s, "k8s.io/1/gone")
	settle(t, s)
	if err := errors.Join(s.Close(), os.WriteFile(o.Database, older, 0o600)); err != nil {
		t.Fatal(err)
	}

	s = opened(t, o)
	// ID 1 is free, as when a poke had it; 2 is the layer's.
	var refused error
	for n := range 4 {
		key := fmt.Sprintf("k8s.io/%d/poke", n)
		if _, err := s.Prepare(t.Context(), key, ""); err != nil {
			refused = err
			continue
		}
		// For a snapshot that this process created the database is certainly not
		// too old; otherwise each poke would leave a snapshot.
		if err := s.Remove(t.Context(), key); err != nil {
			t.Errorf("the poke's own removal: %v", err)
		}
	}
	if !errdefs.IsFailedPrecondition(refused) || !strings.Contains(refused.Error(), "newer than the database") {
		t.Errorf("a snapshot with the ID of another: %v, want it refused", refused)
	}
	if err := s.Cleanup(t.Context()); err == nil {
		t.Error("a clean-up with the older database was done")
	}
	settle(t, s)
	if !exists(filepath.Join(layer, "layer-1")) || !exists(upper) {
		t.Fatal("something was deleted")
	}

	// An operator confirms their removal; then it works.
	if err := s.ConfirmCleanup(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Prepare(t.Context(), "k8s.io/9/new", ""); err != nil {
		t.Fatal(err)
	}
	settle(t, s)
	if exists(upper) {
		t.Error("what was confirmed is still there")
	}
	mustBeClean(t, s, o)
}

// TestOlderDatabaseRemovesNothing: a database was saved while a layer was being
// unpacked. The layer was committed since, and a container runs on it. With the
// saved database containerd, which no longer knows that extraction, wants to remove
// it, and its folder has the layer's files.
func TestOlderDatabaseRemovesNothing(t *testing.T) {
	t.Parallel()
	o := folders(t)
	s := initialised(t, o)
	key, opt := extraction(1, "")
	mounts, err := s.Prepare(t.Context(), key, "", opt)
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(upperOf(t, mounts), "libc")
	if err := os.WriteFile(file, []byte("x"), 0o600); err != nil {
		t.Fatal(err)
	}
	older := closedDatabase(t, s, o)
	s = opened(t, o)
	if err := s.Commit(t.Context(), layerName(1), key); err != nil {
		t.Fatal(err)
	}
	_, upper := addContainer(t, s, 2, layerName(1))
	settle(t, s)
	newer := closedDatabase(t, s, o)
	putBack(t, o, older)

	for _, tc := range []struct {
		name   string
		closed bool // the fence, at the start
	}{{"from the start", false}, {"before the sweep after the fence opened", true}} {
		t.Run(tc.name, func(t *testing.T) {
			marker, away := filepath.Join(o.ImageRoot, "cleave-root.json"), filepath.Join(t.TempDir(), "marker")
			if tc.closed {
				if err := os.Rename(marker, away); err != nil {
					t.Fatal(err)
				}
			}
			s := opened(t, o)
			if tc.closed {
				if err := errors.Join(os.Rename(away, marker), s.gate.Verify()); err != nil {
					t.Fatal(err)
				}
			}
			if err := s.Remove(t.Context(), key); !errdefs.IsFailedPrecondition(err) || !strings.Contains(err.Error(), "newer than the database") {
				t.Errorf("removal: %v, want it refused because of the older database", err)
			}
			if err := s.Cleanup(t.Context()); !errdefs.IsFailedPrecondition(err) {
				t.Errorf("clean up: %v, want it refused", err)
			}
			settle(t, s)
			if !exists(file) || !exists(upper) {
				t.Fatal("files of a layer with a container on it were deleted")
			}
			if err := s.Close(); err != nil {
				t.Fatal(err)
			}
		})
	}

	// With the right database the layer exists.
	putBack(t, o, newer)
	s = opened(t, o)
	if info, err := s.Stat(t.Context(), layerName(1)); err != nil || !exists(file) {
		t.Errorf("the layer: %v, %v", info, err)
	}
	if err := errors.Join(s.Close(), os.WriteFile(o.Database, older, 0o600)); err != nil {
		t.Fatal(err)
	}

	// Once an operator has confirmed the removal of the container's folder,
	// removals are accepted, and containerd is asked for those that it has
	// forgotten.
	s = opened(t, o)
	select {
	case <-s.Reopened():
	default:
		t.Fatal("the start is not told")
	}
	if err := s.ConfirmCleanup(t.Context()); err != nil {
		t.Fatal(err)
	}
	select {
	case <-s.Reopened():
	default:
		t.Error("it is not reported that removals are taken again")
	}
	if err := s.Remove(t.Context(), key); err != nil {
		t.Error(err)
	}
	settle(t, s)
	mustBeClean(t, s, o)
}

// TestDatabaseOlderByOneSnapshot: with a backup that lacks only the last snapshot,
// whatever its kind and however little is in it, nothing is removed, neither at the
// start nor in a clean-up nor for a new snapshot.
func TestDatabaseOlderByOneSnapshot(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name string
		make func(*testing.T, *Snapshotter, string) (folder string)
	}{
		{"layer", func(t *testing.T, s *Snapshotter, base string) string {
			_, upper := addLayer(t, s, 2, base)
			return upper
		}},
		{"container that wrote nothing", func(t *testing.T, s *Snapshotter, base string) string {
			_, upper := addContainer(t, s, 2, base)
			return upper
		}},
		{"container on an empty base", func(t *testing.T, s *Snapshotter, _ string) string {
			_, upper := addContainer(t, s, 2, "")
			return upper
		}},
		{"the one before was removed", func(t *testing.T, s *Snapshotter, base string) string {
			key, _ := addContainer(t, s, 3, base)
			_, upper := addContainer(t, s, 2, base)
			mustRemove(t, s, key)
			return upper
		}},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			o := folders(t)
			s := initialised(t, o)
			base, layer := addLayer(t, s, 1, "")
			settle(t, s)
			older := closedDatabase(t, s, o)
			s = opened(t, o)
			folder := tc.make(t, s, base)
			settle(t, s)
			newer := closedDatabase(t, s, o)
			putBack(t, o, older)

			s = opened(t, o)
			settle(t, s)
			if err := s.Cleanup(t.Context()); !errdefs.IsFailedPrecondition(err) {
				t.Errorf("clean up: %v, want it held up", err)
			}
			var refused error
			for n := range 3 {
				_, err := s.Prepare(t.Context(), containerKey(50+n), base)
				refused = errors.Join(refused, err)
			}
			if !errdefs.IsFailedPrecondition(refused) {
				t.Errorf("snapshots with the ID of another: %v, want them refused", refused)
			}
			settle(t, s)
			st, err := s.Status(t.Context())
			if err != nil || st.Alarm == nil || !strings.Contains(st.Alarm.Reason, "newer than the database") {
				t.Errorf("status: %+v, %v", st.Alarm, err)
			}
			if !exists(folder) || !exists(filepath.Join(layer, "layer-1")) {
				t.Fatal("something was deleted")
			}
			if err := s.Close(); err != nil {
				t.Fatal(err)
			}
			r, err := Check(t.Context(), o)
			if err != nil || len(r.Findings) == 0 || !strings.Contains(r.Findings[0].What, "newer") {
				t.Errorf("check: %v, %v", r.Findings, err)
			}

			// With the right database everything is as before; on request the
			// folder is removed.
			if tc.name == "layer" {
				putBack(t, o, newer)
				mustBeClean(t, opened(t, o), o)
				return
			}
			if moved, err := Repair(t.Context(), o, r.Plan); err != nil || len(moved) != 1 {
				t.Errorf("repair: %v, %v", moved, err)
			}
			s = opened(t, o)
			settle(t, s)
			if exists(folder) {
				t.Error("what a repair moved is still there")
			}
			mustBeClean(t, s, o)
		})
	}
}

// TestMarkComesBack: a power failure can bring a folder's creation mark back. With
// an older database the folder is kept all the same if it has any content, and with
// the right one the mark is removed.
func TestMarkComesBack(t *testing.T) {
	t.Parallel()
	o := folders(t)
	s := initialised(t, o)
	older := closedDatabase(t, s, o)
	s = opened(t, o)
	_, layer := addLayer(t, s, 1, "")
	newer := closedDatabase(t, s, o)
	folder := filepath.Dir(layer)
	if err := errors.Join(os.Chmod(folder, 0o700|os.ModeSticky), os.WriteFile(o.Database, older, 0o600)); err != nil {
		t.Fatal(err)
	}
	s = opened(t, o)
	settle(t, s)
	if !exists(filepath.Join(layer, "layer-1")) {
		t.Fatal("a layer was deleted")
	}
	if err := errors.Join(s.Close(), os.WriteFile(o.Database, newer, 0o600)); err != nil {
		t.Fatal(err)
	}
	s = opened(t, o)
	if info, err := os.Stat(folder); err != nil || info.Mode().Perm() != 0o700 || info.Mode()&os.ModeSticky != 0 {
		t.Errorf("the folder has the mode %v, %v", info.Mode(), err)
	}
	mustBeClean(t, s, o)
}
