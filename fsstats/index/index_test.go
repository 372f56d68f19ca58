package index

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

// TestIdleNodeCostsNothing: forty containers with a million inodes; after the first figures only
// the filesystem's usage is checked, until the slow refresh.
func TestIdleNodeCostsNothing(t *testing.T) {
	inBubble(t, func(w *world) ([]Owner, Options) {
		return w.add("8:1", 40, 25_000), w.options()
	}, func(t *testing.T, w *world, x *Index) {
		pass(time.Minute)
		v := x.View()
		if n := v.Filesystems[0].Unmeasured; n != 0 || v.Entries.First != 1_000_000 {
			t.Fatalf("after a minute %d parts have no figure, %d entries were looked at", n, v.Entries.First)
		}
		if a := v.Filesystems[0]; a.UnattributedBytes != 0 || *a.UnattributedInodes != 0 || a.OwnedBytes != 4096*1_000_000 {
			t.Errorf("attribution = %+v, want all owned", a)
		}
		before := v.Entries
		asked := w.questions()
		pass(10 * time.Minute)
		if diff := cmp.Diff(before, x.View().Entries); diff != "" {
			t.Errorf("work on an idle node (-before +after):\n%s", diff)
		}
		if n := w.questions() - asked; n > 10*60+1 {
			t.Errorf("%d questions in 10 minutes, want one a second", n)
		}

		// The slow refresh limits every age, and keeps to its speed.
		for range 120 {
			pass(time.Minute)
			v := x.View()
			if age := v.At.Sub(v.Filesystems[0].Oldest); age > time.Hour {
				t.Fatalf("a figure is %v old, want at most an hour", age)
			}
		}
		v = x.View()
		if n := v.Entries.Refresh; n < 2_000_000 || n > 6_000_000 {
			t.Errorf("%d entries refreshed in two hours, want a few passes of a million", n)
		}
		if v.Entries.Hot != before.Hot || v.Entries.Suspect != before.Suspect {
			t.Errorf("entries = %+v, want refreshes only", v.Entries)
		}
	})
}

// TestOneWriterAmongForty: its figure is never older than two seconds, and all measuring together
// takes no more than 3 % of a core.
func TestOneWriterAmongForty(t *testing.T) {
	inBubble(t, func(w *world) ([]Owner, Options) {
		return w.add("8:1", 40, 25_000), w.options()
	}, func(t *testing.T, w *world, x *Index) {
		pass(time.Minute)
		before := x.View().Entries
		const perTick, tick, seconds = 5 << 20, 100 * time.Millisecond, 300
		for i := range seconds * int(time.Second/tick) {
			w.do(func() {
				w.trees["/c007"].bytes += perTick
				w.trees["/c007"].written++
			})
			pass(tick)
			if i < 30 {
				continue
			}
			if lag := time.Since(partOf(t, x, "c007").Figure.Started); lag > 2*time.Second {
				t.Fatalf("the writer's figure is %v old", lag)
			}
			checkSums(t, x.View())
		}
		e := x.View().Entries
		inodes := e.Hot + e.Suspect + e.Refresh - before.Hot - before.Suspect - before.Refresh
		if percent := 100 * float64(time.Duration(inodes)*perInode) / float64(seconds*time.Second); percent > 3 {
			t.Errorf("measuring took %.2f %% of a core, want at most 3", percent)
		}
		pass(2 * time.Second)
		if got, want := bytesOf(t, x, "c007"), w.bytes("c007"); got != want {
			t.Errorf("at rest %d bytes, want %d", got, want)
		}
	})
}

// TestHintsOnlyOrderTheWork: a change without a hint is found as well.
func TestHintsOnlyOrderTheWork(t *testing.T) {
	inBubble(t, func(w *world) ([]Owner, Options) {
		return w.add("8:1", 10, 1000), w.options()
	}, func(t *testing.T, w *world, x *Index) {
		pass(time.Minute)
		w.do(func() { w.trees["/c003"].bytes -= 4096 }) // a file deleted: nothing written
		pass(11 * time.Minute)
		if got := bytesOf(t, x, "c003"); got != 4096*999 {
			t.Errorf("%d bytes, want %d", got, 4096*999)
		}
		// Replacing a file by one of the same size elsewhere does not change the usage of the
		// filesystem: the refresh finds it.
		w.do(func() {
			w.trees["/c001"].bytes += 4096
			w.trees["/c002"].bytes -= 4096
		})
		pass(time.Hour)
		if one, two := bytesOf(t, x, "c001"), bytesOf(t, x, "c002"); one != 4096*1001 || two != 4096*999 {
			t.Errorf("%d and %d bytes, want %d and %d", one, two, 4096*1001, 4096*999)
		}
	})
}

// TestUnexplainedUsageEndsLongPauses: a process that has ended gives no hint, and its container
// had not changed for long, on a filesystem that does all the time.
func TestUnexplainedUsageEndsLongPauses(t *testing.T) {
	inBubble(t, func(w *world) ([]Owner, Options) {
		return w.add("8:1", 10, 100), w.options()
	}, func(t *testing.T, w *world, x *Index) {
		busy := func(seconds int) {
			for range seconds {
				w.do(func() { w.unowned["8:1"] ^= 4096 })
				pass(time.Second)
			}
		}
		for _, change := range []int64{30 << 20, -30 << 20, 5 << 20} {
			busy(1000)
			w.do(func() { w.trees["/c003"].bytes += change })
			busy(12)
			if got, want := bytesOf(t, x, "c003"), w.bytes("c003"); got != want {
				t.Errorf("%d bytes 12 s after a change by %d, want %d", got, change, want)
			}
		}
	})
}

// TestLargeTreesStarveNoOtherPart: logs have a low rank and give no hint. Their growth makes suspects of all parts
// again and again, and the pause after a large tree lasts until that is due again.
func TestLargeTreesStarveNoOtherPart(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		// The first tree is large, and has the highest rank; the second one grows.
		largeInodes, inodes int64
		hints               bool
		within              int // seconds
	}{
		"a log beside an idle tree":          {largeInodes: 400_000, inodes: 5, within: 12},
		"a tree beside an idle one":          {largeInodes: 40_000, inodes: 5_000, within: 70},
		"a new writer beside a growing tree": {largeInodes: 1_000_000, inodes: 5, hints: true, within: 4},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(w *world) ([]Owner, Options) {
				owners := slices.Concat(w.add("8:1", 1, c.largeInodes), w.add("8:1", 1, c.inodes))
				owners[0].Rank = 1
				return owners, w.options()
			}, func(t *testing.T, w *world, x *Index) {
				grow := func(path string) {
					if w.trees[path].bytes += 15 << 20; c.hints {
						w.trees[path].written++
					}
				}
				second := func(growing ...string) {
					w.do(func() {
						for _, path := range growing {
							grow(path)
						}
						if w.unowned["8:1"] ^= 8 << 20; c.hints {
							grow("/c000")
						}
					})
					pass(time.Second)
				}
				for range 100 {
					second()
				}
				for range 10 {
					before := w.bytes("c001")
					for range c.within {
						second("/c001")
					}
					if got := bytesOf(t, x, "c001"); got <= before {
						t.Fatalf("its figure is %d bytes, after it has grown from %d for %d s", got, before, c.within)
					}
				}
			})
		})
	}
}

// TestALogFloodIsFollowedClosely: logs give no hint, but can fill a disk within SuspectEvery.
func TestALogFloodIsFollowedClosely(t *testing.T) {
	inBubble(t, func(w *world) ([]Owner, Options) {
		return w.add("8:1", 10, 5), w.options()
	}, func(t *testing.T, w *world, x *Index) {
		write := func(seconds int, bytes int64) {
			for range seconds {
				w.do(func() { w.trees["/c003"].bytes += bytes })
				pass(time.Second)
			}
		}
		const flood = 12 << 20
		write(12, flood)
		for range 60 {
			write(1, flood)
			if behind := w.bytes("c003") - bytesOf(t, x, "c003"); behind > 2*flood {
				t.Fatalf("its figure is %d s behind, want at most 2", behind/flood)
			}
		}
		write(20, 4096)
		before := w.read()["/c003"]
		write(100, 4096)
		if n := w.read()["/c003"] - before; n > 10 {
			t.Errorf("it was measured %d times in 100 s of a trickle, want each 10 s", n)
		}
	})
}

// TestGrewEndsAPause: a log that was measured just before its flood began would wait for SuspectEvery.
func TestGrewEndsAPause(t *testing.T) {
	inBubble(t, func(w *world) ([]Owner, Options) {
		return w.add("8:1", 10, 5), w.options()
	}, func(t *testing.T, w *world, x *Index) {
		grow := func(bytes int64) (seen bool) {
			w.do(func() { w.trees["/c003"].bytes += bytes })
			x.Grew(Key{"container", "c003", "writable"}, bytes)
			pass(2 * time.Second)
			return bytesOf(t, x, "c003") == w.bytes("c003")
		}
		for began := time.Now(); !grow(4096); {
			if time.Since(began) > 10*time.Minute {
				t.Fatal("a trickle is never measured")
			}
		}
		if grow(surge - 1) {
			t.Error("a trickle has ended the pause")
		}
		if !grow(surge) {
			t.Error("2 s after the hint the figure is still the old one")
		}
	})
}

// TestBusyFilesystemWithoutHints: parts are measured less and less often while their figures stay
// the same, and the one that grows comes first.
func TestBusyFilesystemWithoutHints(t *testing.T) {
	inBubble(t, func(w *world) ([]Owner, Options) {
		owners := w.add("8:1", 10, 100)
		for _, t := range w.trees {
			t.knowsWritten = false
		}
		return owners, w.options()
	}, func(t *testing.T, w *world, x *Index) {
		for range 1800 {
			w.do(func() { w.trees["/c005"].bytes += 4096 })
			pass(time.Second)
		}
		if n := w.read()["/c005"]; n < 170 {
			t.Errorf("the growing one was measured %d times in half an hour, want each 10 s", n)
		}
		for id, n := range w.read() {
			if id != "/c005" && (n < 6 || n > 15) {
				t.Errorf("%s was measured %d times in half an hour, want less and less often", id, n)
			}
		}
	})
}

// TestAnOverdrawnFilesystemIsMeasuredAgain: a figure that can't be right, because the parts claim
// more than is used, is measured again at once; with shared extents the sums never match, and these
// attempts soon end.
func TestAnOverdrawnFilesystemIsMeasuredAgain(t *testing.T) {
	inBubble(t, func(w *world) ([]Owner, Options) {
		owners := w.add("8:1", 3, 1000)
		w.trees["/c001"].twice = 8 << 20
		for _, t := range w.trees {
			t.knowsWritten = false
		}
		return owners, w.options()
	}, func(t *testing.T, w *world, x *Index) {
		pass(100 * time.Millisecond)
		if got := bytesOf(t, x, "c001"); got <= w.bytes("c001") {
			t.Fatalf("%d bytes, want the wrong figure first", got)
		}
		w.do(func() { w.unowned["8:1"] += 4096 })
		pass(3 * time.Second)
		if got := bytesOf(t, x, "c001"); got != w.bytes("c001") {
			t.Errorf("%d bytes after 3 s, want %d", got, w.bytes("c001"))
		}
		w.do(func() { clear(w.readings) })
		for i := range int64(1800) {
			w.do(func() { w.unowned["8:1"] = i%2*4096 - 16<<20 })
			pass(time.Second)
		}
		for id, n := range w.read() {
			if n > 20 {
				t.Errorf("%s was measured %d times in half an hour of shared extents, want less and less often", id, n)
			}
		}
	})
}

// TestAPanicIsReported: the last good figure stays; the measurement is not retried all the time; a
// panic is reported like other problems.
func TestAPanicIsReported(t *testing.T) {
	inBubble(t, func(w *world) ([]Owner, Options) {
		opt := w.options()
		opt.Measure = func(ctx context.Context, what Subject) (Figure, error) {
			if what.Path == "/c001" {
				panic("out of range")
			}
			return w.measure(ctx, what)
		}
		return w.add("8:1", 2, 100), opt
	}, func(t *testing.T, w *world, x *Index) {
		pass(time.Minute)
		if p := partOf(t, x, "c001"); p.Figure != nil || !strings.Contains(p.Problem, "out of range") {
			t.Errorf("part = %+v, want a problem and no figure", p)
		}
		w.do(func() {
			w.broken["/c000"] = errors.New("input/output error")
			w.trees["/c000"].bytes++
			w.readings["/c000"] = 0
		})
		pass(10 * time.Minute)
		if p := partOf(t, x, "c000"); p.Figure == nil || p.Figure.Bytes != 409600 || !strings.Contains(p.Problem, "input/output") {
			t.Errorf("part = %+v, want the figure of before and a problem", p)
		}
		if n := w.read()["/c000"]; n < 2 || n > 10 {
			t.Errorf("tried %d times in ten minutes, want less and less often", n)
		}
		checkSums(t, x.View())
	})
}

// TestSmallTreesAreMeasuredInARow: without a pause after each, and still within their share of a core.
func TestSmallTreesAreMeasuredInARow(t *testing.T) {
	const trees, inodes, seconds = 500, 100, 60
	var last time.Time
	var measured, pauses int
	inBubble(t, func(w *world) ([]Owner, Options) {
		opt := w.options()
		opt.Written = func(Kind, string) (uint64, bool) { return uint64(time.Now().Unix()), true }
		opt.Measure = func(ctx context.Context, what Subject) (Figure, error) {
			f, err := w.measure(ctx, what)
			w.do(func() {
				if measured++; f.Started.After(last) {
					pauses++
				}
				last = f.Finished
			})
			return f, err
		}
		return w.add("8:1", trees, inodes), opt
	}, func(t *testing.T, w *world, _ *Index) {
		pass(5 * time.Second)
		w.do(func() { measured, pauses = 0, 0 })
		for range seconds {
			w.do(func() { w.unowned["8:1"] += 4096 })
			pass(time.Second)
		}
		w.do(func() {
			if percent := 100 * (time.Duration(measured*inodes) * perInode).Seconds() / seconds; percent < 2 || percent > 2.7 || pauses > measured/20 {
				t.Errorf("%d measurements with %d pauses took %.2f %% of a core", measured, pauses, percent)
			}
		})
		for path, n := range w.read() {
			if n < 10 {
				t.Errorf("%s was measured only %d times", path, n)
			}
		}
	})
}
