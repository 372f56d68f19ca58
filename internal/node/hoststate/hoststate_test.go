package hoststate

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/writes"
	"github.com/cleave-cri/cleave/released"
)

// trees has so many folders with long paths, each of a pod of its own.
func trees(n int) Writers {
	w := Writers{Device: fsstats.Device{Major: 8}, Pods: map[string]Pod{}}
	for i := range n {
		id := fmt.Sprint(i)
		w.Folders = append(w.Folders, writes.SavedFolder{Path: strings.Repeat("/x", 1500) + id, Tree: &writes.Writer{Container: id}})
		w.Pods[id] = Pod{UID: id}
	}
	return w
}

func TestReleased(t *testing.T) {
	t.Parallel()
	released.Stored(t, FileName, Saved{})
	released.File(t, FileName, func(t *testing.T, path string) {
		s := Open(filepath.Dir(path), zap.NewNop()).Saved()
		if len(s.HostPathDisks) == 0 || len(s.Volumes) != 1 || s.Volumes[0].Claim == "" {
			t.Errorf("the disks are %q, and the volumes %+v", s.HostPathDisks, s.Volumes)
		}
		var pods []string
		for _, w := range s.Writers {
			for _, pod := range w.largest(len(w.Folders)).Pods {
				pods = append(pods, pod.Name)
			}
		}
		if !slices.Contains(pods, "export") {
			t.Errorf("the folders' writers are %q in %+v", pods, s.Writers)
		}
	})
}

func TestWhenItIsWritten(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		s := Open(dir, zap.NewNop())
		ctx, stop := context.WithCancel(t.Context())
		go s.Run(ctx)
		check := func(what string, after time.Duration, written bool) {
			t.Helper()
			<-time.After(after)
			synctest.Wait()
			if diff := cmp.Diff(s.Saved(), Open(dir, zap.NewNop()).Saved()); (diff == "") != written {
				t.Errorf("%s: want written %t (-newest +file):\n%s", what, written, diff)
			}
		}
		s.SetPlaces([]string{"/data"}, []Volume{{Path: "/pv"}}, nil)
		check("new places", 0, true)
		s.SetWriters("a", trees(1))
		s.SaveSoon()
		check("right after a write", 0, false)
		check("after the gap", saveGap, true)
		s.SetWriters("a", trees(2))
		check("unasked", time.Hour, false)
		stop()
		check("at the end", 0, true)
	})
}

func TestTheLargestFoldersReplaceADamagedFile(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, FileName), bytes.Repeat([]byte{1}, 2*slotBytes), 0o600); err != nil {
		t.Fatal(err)
	}
	s := Open(dir, zap.NewNop())
	s.SetWriters("a", trees(100))
	if err := s.Save(t.Context()); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(trees(50), Open(dir, zap.NewNop()).Saved().Writers["a"]); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestWritersGoWithTheirFilesystem(t *testing.T) {
	t.Parallel()
	for major, want := range map[uint32]int{8: 1, 9: 0} {
		var s Store
		s.SetWriters("a", trees(1))
		s.SetPlaces(nil, nil, fsstats.MountTable{{Device: fsstats.Device{Major: major}}})
		if got := len(s.Saved().Writers); got != want {
			t.Errorf("with device %d mounted, %d filesystems have writers", major, got)
		}
	}
}

// The loop that saves for a handover also has to answer a stop.
func TestSaveEndsWhileAWriteHangs(t *testing.T) {
	t.Parallel()
	s := Open(filepath.Join(t.TempDir(), "missing"), zap.NewNop()) // so that the late write leaves no file
	s.writing.Lock()
	defer s.writing.Unlock()
	ctx, stop := context.WithTimeout(t.Context(), time.Millisecond)
	defer stop()
	if err := s.Save(ctx); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got %v, want %v", err, context.DeadlineExceeded)
	}
}
