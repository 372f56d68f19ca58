package memory

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
)

const node, images = engine.NodeFSAvailable, engine.ImageFSAvailable

func open(t *testing.T, dir string) *Store {
	t.Helper()
	s, err := Open(dir, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = s.file.Close() }) //nolint:errcheck // closed already, mostly
	return s
}

func carried(at time.Time) control.Saved {
	growth := func(bytes int64) engine.History {
		return engine.History{{At: at, Available: bytes, Unattributed: 1, Pods: map[string]engine.PodShare{"pod": {Evictable: 2, Lasting: 3}}}}
	}
	return control.Saved{
		State: engine.State{
			Met:     []engine.MetThreshold{{Threshold: engine.Threshold{Signal: node}, Since: at}},
			Trend:   engine.Trend{node: {{At: at, Available: 1, Capacity: 2}}},
			History: map[engine.Signal]engine.History{node: growth(7), images: growth(8)},
			Gone:    []engine.Departure{{UID: "u", Owner: "o", At: at}},
			Freed:   []engine.Freed{{Signal: node, Bytes: 5, At: at}},
		},
		Leaving: []control.Leaving{{Eviction: engine.Eviction{UID: "u"}, Hard: true, Told: at, Signal: node}},
	}
}

func TestTheHistoryOfManyPodsIsCutToFit(t *testing.T) {
	t.Parallel()
	for pods, want := range map[int]int{100: 24, 1000: 1} {
		dir, saved := t.TempDir(), carried(time.Now())
		for i := range pods {
			saved.State.History[node][0].Pods[fmt.Sprintf("%036d", i)] = engine.PodShare{Evictable: 1 << 30}
		}
		saved.State.History[node] = slices.Repeat(saved.State.History[node], 24)
		s := open(t, dir)
		s.Keep(saved, nil)
		if err := s.Close(time.Now()); err != nil {
			t.Fatal(err)
		}
		if got := open(t, dir).Carried(nil).State; len(got.History[node]) != want || len(got.Gone) != 1 || len(saved.State.History[node]) != 24 {
			t.Errorf("%d pods: %d samples and %d evictions are saved, want %d and 1", pods, len(got.History[node]), len(got.Gone), want)
		}
	}
}

// What still holds after a gap depends on its length, and on whether the disks are the same.
func TestWhatIsKnownAfterABreak(t *testing.T) {
	t.Parallel()
	disks := map[engine.Signal]string{node: "a", images: "b"}
	for _, tc := range []struct {
		name  string
		gap   time.Duration
		disks map[engine.Signal]string
		// since says that the watch counts as continuous, met that thresholds are still met
		// since before.
		since, met, leaving bool
		growth              []engine.Signal
	}{
		{"a handover", time.Second, disks, true, true, true, []engine.Signal{node, images}},
		{"an upgrade", time.Minute, disks, true, false, true, []engine.Signal{node, images}},
		{"a day off", 24 * time.Hour, disks, false, false, false, nil},
		{"another disk for images", time.Second, map[engine.Signal]string{node: "a", images: "c"}, false, true, true, []engine.Signal{node}},
		{"the clock was set back", -time.Hour, disks, false, false, false, nil},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			synctest.Test(t, func(t *testing.T) {
				s := open(t, dir)
				began := s.Since()
				want := carried(time.Now())
				time.Sleep(time.Hour) //nolint:forbidigo // in synctest
				s.Keep(want, disks)
				if err := s.Close(time.Now().Add(-min(0, tc.gap))); err != nil {
					t.Fatal(err)
				}
				time.Sleep(max(0, tc.gap)) //nolint:forbidigo // in synctest
				s = open(t, dir)
				if (s.Note() != "") != (tc.gap < 0) {
					t.Errorf("note %q", s.Note())
				}
				got := s.Carried(tc.disks)
				if s.Since().Equal(began) != tc.since {
					t.Errorf("watched since %s, before that since %s", s.Since(), began)
				}
				var growth []engine.Signal
				for _, signal := range []engine.Signal{node, images} {
					if cmp.Equal(got.State.History[signal], want.State.History[signal]) {
						growth = append(growth, signal)
					}
				}
				if !cmp.Equal(growth, tc.growth) || (len(got.State.Met) > 0) != tc.met || (len(got.State.Trend) > 0) != tc.met || (len(got.Leaving) > 0) != tc.leaving {
					t.Errorf("growth on %v, %+v", growth, got)
				}
				if gone := len(got.State.Gone); gone != 1 && tc.gap >= 0 {
					t.Errorf("%d evictions are known, which the bounds of an hour need", gone)
				}
			})
		})
	}
}

// An unreadable file is reported, and the state is empty.
func TestFilesThatCantBeUsed(t *testing.T) {
	t.Parallel()
	for name, damage := range map[string]func(t *testing.T, dir string){
		"noise": func(t *testing.T, dir string) {
			noise := make([]byte, 2*slotBytes)
			for i := range noise {
				noise[i] = byte(i*7 + 1)
			}
			if err := os.WriteFile(filepath.Join(dir, FileName), noise, 0o600); err != nil {
				t.Fatal(err)
			}
		},
		"a newer one": func(t *testing.T, dir string) {
			s := open(t, dir)
			if err := s.file.Save([]byte(`{"since":"2020-01-01T00:00:00Z","savedAt":"2020-01-01T00:00:00Z"}`), version+1); err != nil {
				t.Fatal(err)
			}
		},
		"no JSON": func(t *testing.T, dir string) {
			s := open(t, dir)
			if err := s.file.Save([]byte(`{"since":`), version); err != nil {
				t.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			damage(t, dir)
			before := time.Now()
			s := open(t, dir)
			if s.Note() == "" || s.Since().Before(before) || len(s.Carried(nil).State.Gone) > 0 {
				t.Errorf("note %q, since %s", s.Note(), s.Since())
			}
			if err := s.Close(time.Now()); err != nil {
				t.Error(err)
			}
			if s = open(t, dir); s.Note() != "" || s.Since().Before(before) {
				t.Errorf("afterwards: note %q, since %s", s.Note(), s.Since())
			}
		})
	}
}

// Changes are written soon, and the loop does not wait for that.
func TestNewsIsWritten(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	s := open(t, dir)
	ctx, end := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		s.Run(ctx, func(err error) { t.Errorf("failed: %v", err) })
	}()
	s.Keep(carried(time.Now()), map[engine.Signal]string{node: "a"})
	for began := time.Now(); len(open(t, dir).Carried(nil).State.Gone) == 0; {
		if time.Since(began) > 20*time.Second {
			t.Fatal("nothing is written")
		}
	}
	end()
	<-done
}
