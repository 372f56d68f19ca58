package index

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"time"
)

// coldDisk is a world in which each 20 inodes take a read of a millisecond.
type coldDisk struct {
	reads atomic.Int64
	short atomic.Bool
}

// with has a tree of two million inodes, which is the first to be measured, and a small one.
func (d *coldDisk) with(w *world) ([]Owner, Options) {
	owners, opt := append(w.add("8:1", 1, 2_000_000), w.add("8:1", 1, 1000)...), w.options()
	opt.ReadsPerSecond, opt.RestingReadsPerSecond, opt.Short = UsualReads, UsualRestingReads, func(FS) bool { return d.short.Load() }
	opt.Measure = func(ctx context.Context, what Subject) (Figure, error) {
		started := time.Now()
		var inodes int64
		w.do(func() { inodes = w.trees[what.Path].inodes })
		for range inodes / 200 {
			d.reads.Add(10)
			what.Progress.Inodes.Add(200)
			<-time.After(10 * time.Millisecond)
			if err := cmp.Or(what.Throttle(ctx, 10), ctx.Err()); err != nil {
				return Figure{}, err
			}
		}
		f, err := w.measure(ctx, Subject{Path: what.Path})
		f.Started = started
		return f, err
	}
	return owners, opt
}

// perSecond lets some time pass, and returns the rate of reads.
func (d *coldDisk) perSecond(over time.Duration) int64 {
	before := d.reads.Load()
	pass(over)
	return (d.reads.Load() - before) / int64(over.Seconds())
}

func (w *world) writes(id string, bytes int64) {
	w.do(func() {
		w.trees["/"+id].bytes, w.trees["/"+id].written = w.trees["/"+id].bytes+bytes, w.trees["/"+id].written+1
	})
}

func TestReadsFollowTheNeed(t *testing.T) {
	var d coldDisk
	inBubble(t, d.with, func(t *testing.T, w *world, x *Index) {
		want := func(when string, over time.Duration, least, most int64) {
			t.Helper()
			if got := d.perSecond(over); got < least || got > most {
				t.Errorf("%s: %d reads a second, want %d to %d", when, got, least, most)
			}
		}
		want("at first", time.Minute, 240, 260)
		pass(7 * time.Minute)
		if first := x.View().Entries.First; first != 2_001_000 {
			t.Fatalf("%d entries for the first figures", first)
		}
		w.writes("c000", 8192)
		pass(5 * time.Second)
		want("after a small write", time.Minute, 20, 28)
		w.writes("c000", 1<<30)
		pass(5 * time.Second)
		want("after a large write", time.Minute, 240, 260)
		d.short.Store(true)
		want("on a short disk", 10*time.Second, 900, 2000)
		x.Hurry("8:1")
		d.short.Store(false)
		want("once it has room again", 10*time.Second, 0, 260)
	})
}

func TestWritesBehindTheWalkAreLookedFor(t *testing.T) {
	var d coldDisk
	missing := func(w *world) ([]Owner, Options) {
		owners, opt := d.with(w)
		measure := opt.Measure
		opt.Measure = func(ctx context.Context, what Subject) (Figure, error) {
			var before int64
			w.do(func() { before = w.trees[what.Path].bytes })
			f, err := measure(ctx, what)
			f.Bytes = before
			return f, err
		}
		return owners, opt
	}
	inBubble(t, missing, func(t *testing.T, w *world, x *Index) {
		pass(time.Minute)
		w.writes("c000", 700<<20)
		pass(15 * time.Minute) // two walks at the higher speed
		if got := bytesOf(t, x, "c000"); got != w.bytes("c000") {
			t.Errorf("the figure is %d, want %d", got, w.bytes("c000"))
		}
		w.writes("c000", 8192)
		if pass(5 * time.Second); d.perSecond(time.Minute) > 28 {
			t.Error("it goes on looking for them")
		}
	})
}

func TestManyLargeTreesDelayNoSmallOne(t *testing.T) {
	var d coldDisk
	many := func(w *world) ([]Owner, Options) {
		owners, opt := d.with(w)
		return slices.Concat(owners, w.add("8:1", 50, 22_000), w.add("8:1", 1, 200)), opt
	}
	inBubble(t, many, func(t *testing.T, w *world, x *Index) {
		if reads := d.perSecond(10 * time.Second); reads > 330 || partOf(t, x, "c052").Figure == nil {
			t.Errorf("after 10 s with %d reads each, the last tree has the figure %v", reads, partOf(t, x, "c052").Figure)
		}
		pass(15 * time.Minute)
		w.writes("c000", 8192)
		if pass(5 * time.Second); d.perSecond(time.Minute) > 28 {
			t.Error("it takes the others' first figures for a change of the disk")
		}
	})
}

func TestALargeTreeDelaysNoSmallOne(t *testing.T) {
	var d coldDisk
	inBubble(t, d.with, func(t *testing.T, w *world, x *Index) {
		for _, when := range []string{"during its first walk", "during a later one"} {
			pass(10 * time.Second)
			w.writes("c001", 100<<20)
			pass(5 * time.Second)
			if partOf(t, x, "c000").Measuring.IsZero() || bytesOf(t, x, "c001") != w.bytes("c001") {
				t.Errorf("%s: the large tree is not being measured, or the small one's figure is old", when)
			}
			pass(8 * time.Minute)
			w.writes("c000", 8192)
		}
	})
}
