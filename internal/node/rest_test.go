package node

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/snapshot"
)

// statesIn counts the node states that are published in a time.
func statesIn(o *Observer, d time.Duration) (count int) {
	for end := time.After(d); ; count++ {
		select {
		case <-o.State().replaced:
		case <-end:
			return count
		}
	}
}

func TestANodeRestsUntilADiskChanges(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var used atomic.Uint64
		var hangs atomic.Bool
		images := func() (fsstats.Filesystem, error) {
			if hangs.Load() {
				return fsstats.Filesystem{}, fsstats.ErrNoAnswer
			}
			return fsstats.Filesystem{Device: imagesDevice, CapacityBytes: 1 << 30, UsedBytes: used.Load(), AvailableBytes: 1<<30 - used.Load(), MeasuredAt: time.Now()}, nil
		}
		n := &fakeNode{layers: []snapshot.Layer{container("a")}, places: map[string]func() (fsstats.Filesystem, error){}}
		o := observerOf(t, n)
		for _, path := range []string{"/images", "/images/content", o.surveyor.configured.NodeFS, o.surveyor.configured.Logs} {
			n.places[path] = images
		}
		o.surveyor.workloads = func(context.Context) (Workloads, error) { return Workloads{}, nil }
		start(t, o)
		for _, c := range []struct {
			name   string
			change func()
			rests  bool
		}{
			{"nothing", func() {}, true},
			{"a line of a log", func() { used.Add(4096) }, true},
			{"2 MiB", func() { used.Add(2 << 20) }, false},
			{"all but 100 KiB", func() { used.Store(1<<30 - 100<<10) }, false},
			{"a line of a log on that disk", func() { used.Add(4096) }, false},
			{"a disk that hangs", func() { hangs.Store(true) }, false},
		} {
			sleep(time.Minute)
			c.change()
			if states := statesIn(o, 5*time.Second); states > 1 && c.rests || states < 4 && !c.rests {
				t.Errorf("%d node states in the 5 s after %s", states, c.name)
			}
		}
	})
}

func TestANewContainerIsMeasuredAndEndsNoRest(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := &fakeNode{layers: []snapshot.Layer{container("a")}}
		o := observerOf(t, n)
		o.surveyor.workloads = func(context.Context) (Workloads, error) { return Workloads{}, nil }
		start(t, o)
		sleep(time.Minute + 2*time.Second)
		n.change(func() { n.layers, n.bytes["/layers/b"] = append(n.layers, container("b")), 100_000 })
		o.Wanted()
		sleep(time.Second)
		if used := o.Facts().Layers["b"].Used; used == nil || used.Bytes != 100_000 {
			t.Errorf("a second later it uses %+v", used)
		}
		if states := statesIn(o, 5*time.Second); states > 0 {
			t.Errorf("%d more node states in 5 s", states)
		}
	})
}

func TestWhatEndsTheRestDependsOnTheRoom(t *testing.T) {
	t.Parallel()
	for left, least := range map[uint64]uint64{10_000_000: 100_000, 1 << 30: 1 << 20, 50_000_000_000: 5_000_000, 1 << 40: 16 << 20} {
		is := fsstats.Filesystem{AvailableBytes: left}
		if noticeable(fsstats.Filesystem{AvailableBytes: left + least - 1}, is) || !noticeable(fsstats.Filesystem{AvailableBytes: left + least}, is) {
			t.Errorf("with %d bytes left the least change that counts is not %d", left, least)
		}
	}
}

func TestLoopsShareAPoll(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		asked := 0
		o := observerOf(t, &fakeNode{places: map[string]func() (fsstats.Filesystem, error){
			"/disk": func() (fsstats.Filesystem, error) { asked++; return fsstats.Filesystem{}, nil },
		}})
		for i, step := range []struct {
			after time.Duration
			by    Source
			asked int
		}{{0, o.Polling(), 1}, {time.Millisecond, o.Polling(), 1}, {0, o, 2}, {0, o.Polling(), 3}, {pollShared, o.Polling(), 4}} {
			sleep(step.after)
			if _, err := step.by.FilesystemOf("/disk"); err != nil || asked != step.asked {
				t.Errorf("step %d: the kernel was asked %d times, want %d; %v", i, asked, step.asked, err)
			}
		}
	})
}

func TestADeepRestEndsWithAnyChange(t *testing.T) {
	t.Parallel()
	const period = 10 * time.Second
	for want, disturb := range map[time.Duration]func(*Observer){
		3 * period:     func(*Observer) {},
		2 * period:     func(o *Observer) { o.activity.note() },
		3 * period / 2: (*Observer).Wanted,
	} {
		synctest.Test(t, func(t *testing.T) {
			o, began := &Observer{wanted: make(chan struct{}, 1)}, time.Now()
			o.RestDeeply()
			time.AfterFunc(3*period/2, func() { disturb(o) })
			if !o.awaitSurvey(t.Context(), period, true) || time.Since(began) != want {
				t.Errorf("the survey came after %s, want %s", time.Since(began), want)
			}
		})
	}
}
