package index

import (
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cleave-cri/cleave/released"
)

// TestRestart: figures survive with their times, and if nothing has changed on the disk meanwhile
// nothing is measured; a changed one is.
func TestRestart(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name    string
		change  func(w *world)
		wantNew int // trees that are measured again
	}{
		{"nothing happened", func(*world) {}, 0},
		{"one has grown", func(w *world) { w.trees["/c001"].bytes++ }, 3},
		{"another disk", func(w *world) {
			for _, t := range w.trees {
				t.fs = "8:2"
			}
		}, 3},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			synctest.Test(t, func(t *testing.T) {
				w := newWorld()
				owners, opt := w.add("8:1", 3, 100), w.options()
				opt.StateFile = filepath.Join(dir, "usage.json")
				run := func(d time.Duration) *Index {
					x, err := New(opt)
					if err != nil {
						t.Fatal(err)
					}
					if err := x.SetOwners(owners); err != nil {
						t.Fatal(err)
					}
					ctx, cancel := context.WithTimeout(t.Context(), d)
					defer cancel()
					if err := x.Run(ctx); err != nil {
						t.Fatal(err)
					}
					return x
				}
				before := run(time.Minute)
				w.do(func() { clear(w.readings) })
				pass(time.Minute)
				w.do(func() { tc.change(w) })
				after := run(5 * time.Minute)
				if n := len(w.read()); n != tc.wantNew {
					t.Errorf("%d trees were measured again, want %d: %v", n, tc.wantNew, w.read())
				}
				if got := after.View().Problem; got != "" {
					t.Errorf("problem %q", got)
				}
				for _, o := range owners {
					a, b := partOf(t, before, o.ID), partOf(t, after, o.ID)
					if tc.wantNew == 0 && !a.Figure.Finished.Equal(b.Figure.Finished) {
						t.Errorf("%s: figure of %v, want the one of %v", o.ID, b.Figure.Finished, a.Figure.Finished)
					}
					if b.Figure.Bytes != w.bytes(o.ID) {
						t.Errorf("%s: %d bytes, want %d", o.ID, b.Figure.Bytes, w.bytes(o.ID))
					}
				}
			})
		})
	}
}

// TestInvalidStateFiles: the index starts without figures, and reports that until it has written a
// good file.
func TestInvalidStateFiles(t *testing.T) {
	t.Parallel()
	good := `{"version":1,"savedAt":"2026-08-22T10:00:00Z","spaces":[],"parts":[]}`
	for _, tc := range []struct{ name, content, want string }{
		{"empty", "", "unexpected end"},
		{"half", good[:40], "unexpected end"},
		{"newer", strings.Replace(good, `"version":1`, `"version":2,"more":true`, 1), "version 2"},
		{"no version", `{}`, "version 0"},
		{"unknown key", strings.Replace(good, `"spaces"`, `"places"`, 1), "unknown field"},
		{"something behind", good + good, "after top-level value"},
		{"an absurd figure", strings.Replace(good, `"parts":[]`, `"parts":[{"key":{"kind":"c","id":"x","part":"p"},"figure":{"bytes":-1,"how":"walk"}}]`, 1), "is invalid"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			path := filepath.Join(t.TempDir(), "usage.json")
			if err := os.WriteFile(path, []byte(tc.content), 0o600); err != nil {
				t.Fatal(err)
			}
			w := newWorld()
			opt := w.options()
			opt.StateFile = path
			x, err := New(opt)
			if err != nil {
				t.Fatal(err)
			}
			if got := x.View().Problem; !strings.Contains(got, tc.want) || !strings.Contains(got, "continue without it") {
				t.Errorf("problem %q, want %q and that it continues without it", got, tc.want)
			}
			if err := x.save(); err != nil {
				t.Fatal(err)
			}
			if x, err = New(opt); err != nil || x.View().Problem != "" {
				t.Errorf("after it was written: %v, problem %q", err, x.View().Problem)
			}
		})
	}
}

// TestTheClockWasSetBack: without a correction, figures of a state file with times in the future
// would not be measured again until the clock has caught up.
func TestTheClockWasSetBack(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		owners, opt := w.add("8:1", 1, 100), w.options()
		opt.StateFile = filepath.Join(dir, "usage.json")
		later := time.Now().Add(8 * time.Hour)
		s := state{
			Version: stateVersion, SavedAt: later,
			Spaces: []keptSpace{{Space: Space{FS: "8:1", UsedBytes: 1, At: later}, Changed: later}},
			Parts: []keptPart{{
				Key: Key{"container", "c000", "writable"}, Path: "/c000", FS: "8:1", Interval: time.Second,
				Figure: Figure{Bytes: 1, Inodes: 1, Started: later, Finished: later, How: Walked},
			}},
		}
		content, err := json.Marshal(s)
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(opt.StateFile, content, 0o600); err != nil {
			t.Fatal(err)
		}
		x, err := New(opt)
		if err != nil {
			t.Fatal(err)
		}
		if got := x.View().Problem; !strings.Contains(got, "set back") || !strings.Contains(got, "continue without it") {
			t.Errorf("problem %q, want that the clock was set back", got)
		}
		if err := x.SetOwners(owners); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := x.Run(ctx); err != nil {
			t.Fatal(err)
		}
		if p := partOf(t, x, "c000"); p.Figure == nil || p.Figure.Bytes != w.bytes("c000") || p.Figure.Finished.After(time.Now()) {
			t.Errorf("part = %+v, want %d bytes of now", p, w.bytes("c000"))
		}
	})
}

// TestStateFileThatCantBeWritten: that is reported until it works again, and no other file is left
// beside it.
func TestStateFileThatCantBeWritten(t *testing.T) {
	dir := t.TempDir()
	inBubble(t, func(w *world) ([]Owner, Options) {
		opt := w.options()
		opt.StateFile = filepath.Join(dir, "not yet", "usage.json")
		opt.SaveEvery = time.Second
		return w.add("8:1", 1, 10), opt
	}, func(t *testing.T, _ *world, x *Index) {
		pass(10 * time.Second)
		if got := x.View().Problem; !strings.Contains(got, "no such file") {
			t.Errorf("problem %q, want why the state can't be written", got)
		}
		if err := os.Mkdir(filepath.Join(dir, "not yet"), 0o700); err != nil {
			t.Fatal(err)
		}
		pass(10 * time.Second)
		if got := x.View().Problem; got != "" {
			t.Errorf("problem %q after it could be written", got)
		}
		if names, err := os.ReadDir(filepath.Join(dir, "not yet")); err != nil || len(names) != 1 {
			t.Errorf("%v, %v, want the state file alone", names, err)
		}
	})
}

func FuzzDecodeState(f *testing.F) {
	f.Add([]byte(`{"version":1,"savedAt":"2026-08-22T10:00:00Z","spaces":[],"parts":[]}`))
	f.Fuzz(func(t *testing.T, content []byte) {
		s, err := decode(content)
		if err != nil {
			return
		}
		for _, p := range s.Parts {
			if p.Figure.Bytes < 0 || p.Figure.Inodes < 0 || p.Interval < 0 {
				t.Errorf("took %+v", p)
			}
		}
	})
}

// TestReleased: figures kept by releases can be read, and releases know every key that is written.
func TestReleased(t *testing.T) {
	t.Parallel()
	released.Stored(t, "usage.json", state{})
	released.File(t, "usage.json", func(t *testing.T, path string) {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		if s, err := decode(text); err != nil || len(s.Parts) == 0 || len(s.Spaces) == 0 {
			t.Errorf("%+v, %v", s, err)
		}
	})
}

func TestWhatAKilledProcessHasLeftGoes(t *testing.T) {
	file := filepath.Join(t.TempDir(), "usage.json")
	inBubble(t, func(w *world) ([]Owner, Options) {
		content, err := json.Marshal(state{Version: stateVersion, SavedAt: time.Now(), Parts: []keptPart{{
			Key: Key{"container", "gone", "writable"}, Path: "/gone", FS: "8:1", Figure: Figure{Started: time.Now(), Finished: time.Now(), How: Walked},
		}}})
		for _, suffix := range []string{"", unfinished + "1", ".copy"} {
			if err != nil || os.WriteFile(file+suffix, content, 0o600) != nil {
				t.Fatal("write the state file:", err)
			}
		}
		opt := w.options()
		opt.StateFile = file
		return w.add("8:1", 1, 100), opt
	}, func(t *testing.T, _ *world, _ *Index) {
		for _, left := range []int{1, 0} {
			pass(keptFor - time.Minute)
			kept, _, err := load(file)
			files, globErr := filepath.Glob(file + "*")
			if err != nil || globErr != nil || len(kept) != 1+left || len(files) != 2+left {
				t.Errorf("want %d left over of each: %v, %v (%v, %v)", left, kept, files, err, globErr)
			}
		}
	})
}
