package archive

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/internal/assessment/history"
	"github.com/cleave-cri/cleave/internal/lib/statefile"
	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/need"
)

func TestMain(m *testing.M) {
	cleanup.Main()
	os.Exit(m.Run())
}

var began = time.Date(2026, 3, 1, 0, 0, 0, 0, time.UTC)

func sample(after time.Duration, used int64) history.Sample {
	return history.Sample{
		At: began.Add(after), ID: "nodefs", Capacity: history.Amount{Bytes: 1000, Inodes: 100}, Used: history.Amount{Bytes: used}, Available: history.Amount{Bytes: 1000 - used},
		Owners: []history.Part{{Name: "shop/db", Amount: history.Amount{Bytes: used}}},
	}
}

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func open(t *testing.T, dir string) *Writer {
	t.Helper()
	w, lost, err := Open(dir)
	if err != nil || lost != "" {
		t.Fatal(lost, err)
	}
	return w
}

func all(t *testing.T, dir string) History {
	t.Helper()
	h, err := Read(dir, time.Time{}, began.Add(2*Kept))
	must(t, err)
	return h
}

func TestRingsFillTheFile(t *testing.T) {
	t.Parallel()
	rings, end := sampleRings(), int64(pageBytes)
	for i, r := range append(rings[:], eventRing()) {
		if covers := []time.Duration{time.Hour, 24 * time.Hour, Kept, 0}[i]; r.offset != end || time.Duration(r.slots)*r.step < covers {
			t.Errorf("%+v should begin at %d and cover %s", r, end, covers)
		}
		end += r.slots * r.slotBytes
	}
	if end != SizeBytes {
		t.Errorf("the rings end at %d", end)
	}
}

// TestCoarserWithAge: when the finer rings have gone round, the peak of a period is left.
func TestCoarserWithAge(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	first := []history.Sample{sample(0, 1), sample(Step, 900), sample(2*Step, 2), sample(5*time.Minute, 3)}
	add := func(later time.Duration) {
		for _, s := range first { // a restart before each
			s.At = s.At.Add(later)
			w := open(t, dir)
			must(t, w.Add([]history.Sample{s}), w.Close())
		}
	}
	add(0)
	for i, want := range [][]int64{{1, 900, 2, 3}, {900, 3}, {900}, nil} {
		if i > 0 {
			r := sampleRings()[i-1]
			add(time.Duration(r.slots) * r.step)
		}
		h, err := Read(dir, began, began.Add(30*time.Minute))
		must(t, err)
		var got []int64
		for _, s := range h.Samples {
			got = append(got, s.Used.Bytes)
		}
		if !slices.Equal(got, want) {
			t.Errorf("after %d rings have gone round: %v, want %v", i, got, want)
		}
	}
}

func TestEventsAreKeptOnce(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	var want []string
	for run := range 3 {
		w := open(t, dir)
		if run == 0 {
			w.next = eventRing().slots - 1 // so that the ring goes round
		}
		if _, _, err := Open(dir); !errors.Is(err, statefile.ErrLocked) {
			t.Errorf("a second writer: %v", err)
		}
		for i := range run + 1 {
			must(t, w.Note(explain.Event{At: began.Add(time.Duration(i) * time.Minute), What: "evicted", UID: fmt.Sprint(i), Text: strings.Repeat("€", 5000)}))
		}
		must(t, w.Close())
		want = append(want, fmt.Sprint(run))
	}
	var got []string
	for _, e := range all(t, dir).Events {
		got = append(got, e.UID)
	}
	if !slices.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
}

func TestLongNamesLeaveTheLargest(t *testing.T) {
	t.Parallel()
	dir, s := t.TempDir(), sample(0, 0)
	for i := range int64(50) {
		var name strings.Builder
		for range 20 {
			name.WriteString(rand.Text())
		}
		s.Owners = append(s.Owners, history.Part{Name: name.String(), Amount: history.Amount{Bytes: i + 1}})
	}
	w := open(t, dir)
	must(t, w.Add([]history.Sample{s}), w.Close())
	got := all(t, dir).Samples[0]
	if n := len(got.Owners); n == 0 || n >= history.KeptOwners || got.Owners[0].Bytes != 50 || got.Unlisted.Bytes != int64(50-n) {
		t.Errorf("%d owners, the others have up to %d", n, got.Unlisted.Bytes)
	}
}

func TestDamage(t *testing.T) {
	t.Parallel()
	fine := sampleRings()[0]
	for _, tc := range []struct {
		name, lost string
		at         int64
		left       int
	}{
		{"a torn slot", "", fine.place(fine.number(began)) + headBytes + 3, 1},
		{"a wrong length", "", fine.place(fine.number(began)) + 7, 1},
		{"a newer version", "version 9", int64(len(mark)), 0},
		{"another file", "no history", 0, 0},
		{"another size", "bytes instead of", SizeBytes, 0},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			w := open(t, dir)
			must(t, w.Add([]history.Sample{sample(0, 1)}), w.Add([]history.Sample{sample(Step, 2)}))
			_, err := w.file.WriteAt([]byte{9, 0, 0, 0}, tc.at)
			must(t, err, w.Close())
			w, lost, err := Open(dir)
			must(t, err)
			must(t, w.Close())
			if left := len(all(t, dir).Samples); left != tc.left || !strings.Contains(lost, tc.lost) {
				t.Errorf("%d samples are left, lost: %q", left, lost)
			}
		})
	}
}

// TestFullDisk: an existing history goes on, and a new one does not take the last space. It is not
// parallel: a child process holds the locks of other tests between fork and exec.
func TestFullDisk(t *testing.T) {
	need.Loop(t)
	d, err := disk.Make(t.Context(), need.Lab(t).Dir(), disk.Spec{Name: "full", SizeBytes: 128 << 20})
	must(t, err)
	fresh := filepath.Join(d.Path(), "fresh")
	fill, err := os.Create(filepath.Join(d.Path(), "fill"))
	must(t, err, os.Mkdir(fresh, 0o700), open(t, d.Path()).Close())
	at := int64(70 << 20)
	must(t, syscall.Fallocate(int(fill.Fd()), 0, 0, at))
	if _, _, err := Open(fresh); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("a new history with little space: %v", err)
	}
	if _, err := Read(fresh, began, began); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("it left a file: %v", err)
	}
	for size := int64(16 << 20); size >= 1024; size /= 2 {
		for syscall.Fallocate(int(fill.Fd()), 0, at, size) == nil {
			at += size
		}
	}
	if _, err := fill.WriteAt(make([]byte, pageBytes), 1<<30); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("the disk is not full: %v", err)
	}
	w := open(t, d.Path())
	for i := range 20 {
		s := sample(time.Duration(i)*time.Hour, 5)
		must(t, w.Add([]history.Sample{s}), w.Note(explain.Event{At: s.At, What: "started"}))
	}
	must(t, w.file.Sync(), w.Close(), fill.Close())
	if h := all(t, d.Path()); len(h.Samples) != 20 || len(h.Events) != 20 {
		t.Errorf("%d samples and %d events", len(h.Samples), len(h.Events))
	}
}

func TestGrowth(t *testing.T) {
	t.Parallel()
	unmeasured, then, peak, now := sample(0, 1), sample(time.Minute, 100), sample(time.Hour, 990), sample(2*time.Hour, 400)
	unmeasured.Owners = nil
	then.Owners, then.Unlisted = []history.Part{{Name: "grows", Amount: history.Amount{Bytes: 50, Inodes: 1}}, {Name: "shrinks", Amount: history.Amount{Bytes: 40, Inodes: 1}}, {Name: "files", Amount: history.Amount{Bytes: 5, Inodes: 1}}}, history.Amount{Bytes: 5, Inodes: 1}
	now.Owners = []history.Part{{Name: "grows", Amount: history.Amount{Bytes: 250, Inodes: 1}}, {Name: "shrinks", Amount: history.Amount{Bytes: 1, Inodes: 1}}, {Name: "files", Amount: history.Amount{Bytes: 5, Inodes: 61}}, {Name: "new", Amount: history.Amount{Bytes: 105, Inodes: 1}}, {Name: "small", Amount: history.Amount{Bytes: 4, Inodes: 1}}}
	got, _ := History{Samples: []history.Sample{unmeasured, then, peak}}.Growth(now)
	want := Growth{Since: then.At, Used: history.Amount{Bytes: 300}, Capacity: now.Capacity, Available: now.Available, Least: peak.Available, LeastAt: peak.At, Owners: []Change{
		{history.Part{Name: "files", Amount: history.Amount{Bytes: 0, Inodes: 60}}, history.Amount{Bytes: 5, Inodes: 61}, false}, {history.Part{Name: "grows", Amount: history.Amount{Bytes: 200, Inodes: 0}}, history.Amount{Bytes: 250, Inodes: 1}, false}, {history.Part{Name: "new", Amount: history.Amount{Bytes: 100, Inodes: 0}}, history.Amount{Bytes: 105, Inodes: 1}, true},
	}}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	if _, ok := (History{Samples: []history.Sample{unmeasured}}).Growth(now); ok {
		t.Error("unknown owners count as zero")
	}
}

// What had a writer and has lost it is no growth, and the disk that had a role before is no measure.
func TestGrowthWithoutMoves(t *testing.T) {
	t.Parallel()
	other, then, now := sample(0, 1), sample(time.Minute, 100), sample(time.Hour, 130)
	other.Name, other.Capacity.Bytes, other.Owners = "other", 7, []history.Part{{Name: "none", Amount: history.Amount{}}}
	then.Owners, then.Kinds = []history.Part{{Name: "logger", Amount: history.Amount{Bytes: 100}}}, []history.Part{{Name: "host", Amount: history.Amount{Bytes: 100}}}
	now.Kinds = []history.Part{{Name: "none", Amount: history.Amount{Bytes: 110}}, {Name: "layers", Amount: history.Amount{Bytes: 20}}}
	now.Owners = []history.Part{{Name: "none", Amount: history.Amount{Bytes: 110}}, {Name: "pod", Amount: history.Amount{Bytes: 20}}}
	h := History{Samples: []history.Sample{other, then}}
	g, _ := h.Growth(now)
	g = g.Limited([]string{"none"}, h.GrowthOf(now, []string{"none", "host"}))
	want := []Change{{history.Part{Name: "pod", Amount: history.Amount{Bytes: 20}}, history.Amount{Bytes: 20}, false}, {history.Part{Name: "none", Amount: history.Amount{Bytes: 10}}, history.Amount{Bytes: 110}, false}}
	if diff := cmp.Diff(want, g.Owners); diff != "" || !g.Since.Equal(then.At) {
		t.Errorf("since %v (-want +got):\n%s", g.Since, diff)
	}
}

func FuzzSlot(f *testing.F) {
	f.Add(bytes.Repeat([]byte{17, 0, 0, 0}, 8))
	f.Fuzz(func(_ *testing.T, slot []byte) {
		var c codec
		unseal(append(slices.Clone(slot), make([]byte, headBytes)...))
		c.decode(slot, new([]history.Sample))
	})
}
