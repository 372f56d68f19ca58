package index

import (
	"slices"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/fsstats/walk"
)

// TestUpdatesKeepAWriterFresh: even if walks take five times as long as they should, the figure of
// a remembered tree is never older than two seconds, and has the right times.
func TestUpdatesKeepAWriterFresh(t *testing.T) {
	inBubble(t, func(w *world) ([]Owner, Options) {
		w.remembered, w.perInode = true, 5*perInode
		opt := w.options()
		opt.Writing = func(_ Kind, id string) []string {
			return []string{"/" + id + "/log/a", "/" + id + "x/b", "/c", "/" + id}
		}
		return w.add("8:1", 40, 25_000), opt
	}, func(t *testing.T, w *world, x *Index) {
		pass(5 * time.Minute)
		before := x.View().Entries
		if before.Update != 0 {
			t.Errorf("%d inodes were checked for updates before any write", before.Update)
		}
		const perTick, tick, seconds = 5 << 20, 100 * time.Millisecond, 300
		for i := range seconds * int(time.Second/tick) {
			w.do(func() {
				w.trees["/c007"].bytes += perTick
				w.trees["/c007"].written++
			})
			pass(tick)
			if i < 50 {
				continue
			}
			f := partOf(t, x, "c007").Figure
			now := time.Now()
			if lag := now.Sub(f.Started); lag > 1500*time.Millisecond {
				t.Fatalf("the writer's figure is %v old", lag)
			}
			if f.How != Updated || f.Memory != nil || f.Proven.IsZero() || f.Proven.After(f.Started) {
				t.Fatalf("figure = %+v, want one that says that it was brought up to date", f)
			}
			if age := now.Sub(f.Proven); age > 15*time.Second {
				t.Fatalf("the last walk was begun %v ago", age)
			}
			if oldest := x.View().Filesystems[0].Oldest; oldest.After(f.Proven) {
				t.Fatalf("the oldest figure is said to be of %v, the writer's was proved at %v", oldest, f.Proven)
			}
			checkSums(t, x.View())
		}
		e := x.View().Entries
		inodes := e.Update + e.Hot + e.Suspect + e.Refresh - before.Hot - before.Suspect - before.Refresh
		if percent := 100 * float64(time.Duration(inodes)*5*perInode) / float64(seconds*time.Second); percent > 3 {
			t.Errorf("measuring took %.2f %% of a core, want at most 3", percent)
		}
		w.do(func() {
			if want := "/log/a"; len(w.looked) < seconds/2 || slices.ContainsFunc(w.looked, func(path string) bool { return path != want }) {
				t.Errorf("it was asked to look at %d paths, such as %q, want %q each time", len(w.looked), w.looked[:min(len(w.looked), 5)], want)
			}
		})
		pass(30 * time.Second)
		if got, want := bytesOf(t, x, "c007"), w.bytes("c007"); got != want {
			t.Errorf("at rest %d bytes, want %d", got, want)
		}
	})
}

// TestUpdatesProveNothing: changes that updates can't see are found by the measurement that
// follows, while the owner writes and after it has stopped.
func TestUpdatesProveNothing(t *testing.T) {
	inBubble(t, func(w *world) ([]Owner, Options) {
		w.remembered = true
		return w.add("8:1", 10, 1000), w.options()
	}, func(t *testing.T, w *world, x *Index) {
		pass(time.Minute)
		w.do(func() { w.trees["/c003"].written++; w.trees["/c003"].bytes++ })
		pass(10 * time.Second)
		missed := 0
		for range 100 {
			w.do(func() {
				w.trees["/c003"].written++
				w.trees["/c003"].bytes += 4096
				w.trees["/c003"].hidden += 4096
			})
			pass(time.Second)
			if got := w.bytes("c003") - bytesOf(t, x, "c003"); got > 8*4096 {
				t.Fatalf("%d bytes are not known of, want at most those of some seconds", got)
			} else if got > 4096 {
				missed++
			}
			checkSums(t, x.View())
		}
		if missed == 0 {
			t.Error("nothing was ever missed: this test shows nothing")
		}
		w.do(func() { w.trees["/c003"].written++; w.trees["/c003"].bytes++; w.trees["/c003"].hidden = 1 << 20 })
		pass(10 * time.Second)
		if got, want := bytesOf(t, x, "c003"), w.bytes("c003"); got != want {
			t.Errorf("at rest %d bytes, want %d", got, want)
		}
		if f := partOf(t, x, "c003").Figure; time.Since(f.ProvenAt()) > 11*time.Second {
			t.Errorf("figure = %+v, want one that was proved after the last write", f)
		}
	})
}

// TestGrewUpdatesARememberedTree: a large tree does not wait for the pause after its last walk.
func TestGrewUpdatesARememberedTree(t *testing.T) {
	inBubble(t, func(w *world) ([]Owner, Options) {
		w.remembered = true
		return w.add("8:1", 3, 100_000), w.options()
	}, func(t *testing.T, w *world, x *Index) {
		pass(5 * time.Minute)
		w.do(func() { w.trees["/c001"].written++; w.trees["/c001"].bytes++ })
		pass(time.Minute)
		w.do(func() { w.trees["/c001"].bytes += surge })
		x.Grew(Key{"container", "c001", "writable"}, surge)
		pass(100 * time.Millisecond)
		if f, want := partOf(t, x, "c001").Figure, w.bytes("c001"); f.Bytes != want || f.How != Updated {
			t.Errorf("figure = %+v, want %d bytes from an update", f, want)
		}
	})
}

// TestAMemoryThatForgets: the tree is measured like one without a memory.
func TestAMemoryThatForgets(t *testing.T) {
	inBubble(t, func(w *world) ([]Owner, Options) {
		w.remembered = true
		return w.add("8:1", 3, 1000), w.options()
	}, func(t *testing.T, w *world, x *Index) {
		pass(time.Minute)
		w.do(func() { w.trees["/c001"].forgotten = walk.ErrForgotten })
		for i := range 60 {
			w.do(func() {
				w.trees["/c001"].written++
				w.trees["/c001"].bytes += 4096
			})
			pass(time.Second)
			p := partOf(t, x, "c001")
			if lag := time.Since(p.Figure.Started); i > 2 && lag > 2*time.Second || p.Problem != "" {
				t.Fatalf("the figure is %v old, problem %q", lag, p.Problem)
			}
		}
	})
}

// TestMemoryIsBounded: no more directories are remembered than allowed; trees that are no longer
// written make room.
func TestMemoryIsBounded(t *testing.T) {
	inBubble(t, func(w *world) ([]Owner, Options) {
		w.remembered = true
		opt := w.options()
		opt.MostFolders = 25 // two trees of eleven
		return w.add("8:1", 3, 1000), opt
	}, func(t *testing.T, w *world, x *Index) {
		write := func(ids ...string) {
			w.do(func() { clear(w.updates) })
			for range 60 {
				w.do(func() {
					for _, id := range ids {
						w.trees["/"+id].written++
						w.trees["/"+id].bytes += 4096
					}
				})
				pass(time.Second)
			}
		}
		updated := func() (n int) {
			w.do(func() {
				for _, times := range w.updates {
					if times > 20 {
						n++
					}
				}
			})
			return n
		}
		pass(time.Minute)
		write("c000", "c001", "c002")
		if n := updated(); n != 2 {
			t.Errorf("%d trees were brought up to date, want the two that there is room for", n)
		}
		pass(10 * time.Minute)
		for _, id := range []string{"c000", "c001", "c002"} {
			write(id)
			if n := updated(); n != 1 {
				t.Errorf("%s: %d trees were brought up to date, want it", id, n)
			}
			pass(10 * time.Minute)
		}
	})
}
