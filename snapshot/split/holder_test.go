package split

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/fsstats/walk"
	"github.com/cleave-cri/cleave/snapshot/split/fence"
)

// fakeDisk is a filesystem and one snapshot on it.
type fakeDisk struct {
	mu       sync.Mutex
	used     int64         // guarded by mu; of the filesystem
	bytes    int64         // guarded by mu; of the snapshot
	measured int           // guarded by mu
	gate     chan struct{} // guarded by mu; measurements wait for it, if it is set
	problem  error         // guarded by mu
}

func (d *fakeDisk) do(f func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	f()
}

func (d *fakeDisk) space(string) (s index.Space, err error) {
	d.do(func() { s = index.Space{FS: "disk", UsedBytes: d.used, At: time.Now()} })
	return s, nil
}

func (d *fakeDisk) measure(ctx context.Context, _ subject, _ walk.Options) (f figure, err error) {
	var gate chan struct{}
	d.do(func() { d.measured++; gate = d.gate; f.Bytes, err = d.bytes, d.problem })
	f.started, f.how = time.Now(), index.Walked
	if gate != nil {
		select {
		case <-gate:
		case <-ctx.Done():
			return f, ctx.Err()
		}
	}
	f.At = time.Now()
	return f, err
}

// theSnapshot is the snapshot of a fakeDisk.
var theSnapshot = subject{id: "7", root: fence.Container}

// holdingOne runs a holder of a fakeDisk's snapshot, in a bubble of virtual time, and calls test
// once it has its first figure.
func holdingOne(t *testing.T, test func(t *testing.T, h *holder, d *fakeDisk)) {
	t.Helper()
	holdingOneOfAge(t, time.Hour, test)
}

func holdingOneOfAge(t *testing.T, age time.Duration, test func(t *testing.T, h *holder, d *fakeDisk)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		created := time.Now().Add(-age)
		d := &fakeDisk{used: 1 << 30, bytes: 100}
		h, err := newHolder(held{
			list: func(context.Context) ([]holding, error) {
				return []holding{{subject: theSnapshot, path: "/containers/snapshots/7", kind: kindWritable, created: created}}, nil
			},
			space: d.space, measure: d.measure, maxAge: 10 * time.Second,
		}, zap.NewNop())
		if err != nil {
			t.Fatal(err)
		}
		if _, ok := h.fresh(t.Context(), theSnapshot); ok {
			t.Error("a figure was there before anything was measured")
		}
		ctx, stop := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { h.run(ctx) })
		defer running.Wait()
		defer stop()
		<-time.After(3 * time.Second)
		if f, ok := h.last(theSnapshot); !ok || f.Bytes != 100 {
			t.Fatalf("the first figure is %+v, %v", f, ok)
		}
		test(t, h, d)
	})
}

// TestQuietDiskIsNotMeasured: containerd asks every 10 s while nothing is written: each answer is
// immediate, and nothing is measured for it.
func TestQuietDiskIsNotMeasured(t *testing.T) {
	t.Parallel()
	holdingOne(t, func(t *testing.T, h *holder, d *fakeDisk) {
		<-time.After(time.Minute)
		measured := 0
		d.do(func() { measured = d.measured })
		for range 100 {
			asked := time.Now()
			if f, ok := h.fresh(t.Context(), theSnapshot); !ok || f.Bytes != 100 || time.Since(asked) != 0 {
				t.Fatalf("got %+v, %v after %s", f, ok, time.Since(asked))
			}
			<-time.After(10 * time.Second)
		}
		d.do(func() {
			if d.measured != measured {
				t.Errorf("it was measured %d times more", d.measured-measured)
			}
		})
	})
}

// TestBusyDiskIsMeasuredForWhoAsks: a container writes after a long pause; the next answer includes
// that, within UsageMaxAge.
func TestBusyDiskIsMeasuredForWhoAsks(t *testing.T) {
	t.Parallel()
	holdingOne(t, func(t *testing.T, h *holder, d *fakeDisk) {
		// Others write for half an hour, so that the index rarely measures this one.
		for range 1800 {
			d.do(func() { d.used++ })
			<-time.After(time.Second)
		}
		for range 20 {
			d.do(func() { d.used += 1 << 20; d.bytes += 1 << 20 })
			written := time.Now()
			<-time.After(11 * time.Second)
			f, ok := h.fresh(t.Context(), theSnapshot)
			if want := d.bytes; !ok || f.Bytes != want || f.started.Before(written) {
				t.Fatalf("got %+v, %v, want %d bytes", f, ok, want)
			}
		}
	})
}

func TestASurgeHasNewSnapshotsMeasured(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		age     time.Duration
		written int64
		atOnce  bool
	}{{0, surgeBytes, true}, {0, 4096, false}, {newFor, surgeBytes, false}} {
		holdingOneOfAge(t, c.age, func(t *testing.T, h *holder, d *fakeDisk) {
			d.do(func() { d.used += c.written; d.bytes = c.written })
			<-time.After(2 * time.Second)
			if f, _ := h.last(theSnapshot); (f.Bytes == c.written) != c.atOnce {
				t.Errorf("%+v: %d bytes after 2 s", c, f.Bytes)
			}
			<-time.After(h.maxAge - 2*time.Second)
			if f, _ := h.last(theSnapshot); f.Bytes != c.written {
				t.Errorf("%+v: %d bytes after %s", c, f.Bytes, h.maxAge)
			}
		})
	}
}

// TestAnswerDoesNotWaitForAWalk: while a walk does not end the last figure is returned after half a
// second, until it is too old.
func TestAnswerDoesNotWaitForAWalk(t *testing.T) {
	t.Parallel()
	holdingOne(t, func(t *testing.T, h *holder, d *fakeDisk) {
		gate := make(chan struct{})
		d.do(func() { d.gate, d.bytes, d.used = gate, 5000, d.used+4900 })
		before, ok := h.last(theSnapshot)
		if !ok {
			t.Fatal("the first figure is gone")
		}
		<-time.After(time.Minute)
		asked := time.Now()
		f, ok := h.fresh(t.Context(), theSnapshot)
		if !ok || f != before || time.Since(asked) != usageWait {
			t.Errorf("got %+v, %v after %s, want %+v after %s", f, ok, time.Since(asked), before, usageWait)
		}
		short, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		asked = time.Now()
		if f, ok := h.fresh(short, theSnapshot); !ok || f != before || time.Since(asked) != time.Millisecond {
			t.Errorf("who had a millisecond got %+v, %v after %s", f, ok, time.Since(asked))
		}
		<-time.After(mayBeBehind)
		if f, ok := h.fresh(t.Context(), theSnapshot); ok {
			t.Errorf("a figure of %s ago was given: %+v", time.Since(f.At), f)
		}
		close(gate)
		d.do(func() { d.gate = nil })
		<-time.After(time.Second)
		if f, ok := h.fresh(t.Context(), theSnapshot); !ok || f.Bytes != 5000 {
			t.Errorf("when the walk has ended the figure is %+v, %v", f, ok)
		}
	})
}

// TestWhatCantBeMeasuredIsNotGiven: an old figure must not hide that there is no new one.
func TestWhatCantBeMeasuredIsNotGiven(t *testing.T) {
	t.Parallel()
	holdingOne(t, func(t *testing.T, h *holder, d *fakeDisk) {
		d.do(func() { d.problem, d.used = errors.New("input/output error"), d.used+1 })
		<-time.After(time.Minute)
		if f, ok := h.fresh(t.Context(), theSnapshot); ok {
			t.Errorf("got %+v", f)
		}
		if f, ok := h.last(theSnapshot); !ok || f.Bytes != 100 {
			t.Errorf("the last good figure is %+v, %v", f, ok)
		}
	})
}

// TestANewContainersFigureIsSoonRight: what a container writes at its start is in the next
// answer, although the figure from its creation would be young enough later.
func TestANewContainersFigureIsSoonRight(t *testing.T) {
	t.Parallel()
	o := folders(t)
	o.UsageMaxAge = time.Minute
	s := initialised(t, o)
	base, _ := addLayer(t, s, 1, "")
	key, upper := addContainer(t, s, 2, base)
	if u, err := s.Usage(t.Context(), key); err != nil || u.Size > 1<<20 {
		t.Fatalf("an empty layer has %+v, %v", u, err)
	}
	const written = 30 << 20
	if err := os.WriteFile(filepath.Join(upper, "written"), make([]byte, written), 0o600); err != nil {
		t.Fatal(err)
	}
	<-time.After(newMaxAge)
	if u, err := s.Usage(t.Context(), key); err != nil || u.Size < written {
		t.Errorf("after writing 30 MiB it has %+v, %v", u, err)
	}
}

// TestUsagesTellsAll: the figure of each snapshot, with method and time, on a real filesystem, also
// after a restart.
func TestUsagesTellsAll(t *testing.T) {
	t.Parallel()
	o := folders(t)
	o.UsageMaxAge = 0
	s := initialised(t, o)
	base, layer := addLayer(t, s, 1, "")
	key, upper := addContainer(t, s, 2, base)
	if err := os.WriteFile(filepath.Join(upper, "written"), make([]byte, 300_000), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := s.View(t.Context(), "k8s.io/9/view", base); err != nil {
		t.Fatal(err)
	}
	unpacked, opt := extraction(4, "")
	if _, err := s.Prepare(t.Context(), unpacked, "", opt); err != nil {
		t.Fatal(err)
	}
	settle(t, s)
	all := func() map[string]SnapshotUsage {
		t.Helper()
		list, err := s.Usages(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		byKind := map[string]SnapshotUsage{}
		for _, u := range list {
			byKind[u.Kind] = u
		}
		if len(list) != 4 || len(byKind) != 4 {
			t.Fatalf("got %+v", list)
		}
		return byKind
	}
	_, name := splitKey(key)
	eventually(t, "each has its figure", func() bool {
		for kind, folder := range map[string]string{"layer": filepath.Dir(layer), "writable": filepath.Dir(upper)} {
			u := all()[kind]
			bytes, inodes := du(t, folder)
			if u.Figure == nil || u.Figure.Bytes != bytes || u.Figure.Inodes != inodes || u.Folder != folder || u.Figure.How != index.Walked || u.Figure.Finished.IsZero() {
				return false
			}
		}
		u := all()
		return u["view"].Figure != nil && u["extraction"].Figure != nil && u["writable"].Name == name && u["writable"].Namespace == "k8s.io"
	})
	was := *all()["writable"].Figure
	eventually(t, "the snapshots that can change are all but the layer", func() bool {
		changing := s.ChangingUsages()
		return len(changing) == 3 && !slices.ContainsFunc(changing, func(u SnapshotUsage) bool {
			same := all()[u.Kind]
			return u.Kind == "layer" || u.Figure == nil || u.Name != same.Name || u.Folder != same.Folder || u.Figure.Bytes != same.Figure.Bytes
		})
	})
	s = restarted(t, s, o)
	eventually(t, "the figure is there again", func() bool {
		f := all()["writable"].Figure
		return f != nil && f.Bytes == was.Bytes && !f.Finished.Before(was.Finished)
	})
	mustRemove(t, s, key)
	if list, err := s.Usages(t.Context()); err != nil || len(list) != 3 {
		t.Errorf("got %+v, %v", list, err)
	}
}
