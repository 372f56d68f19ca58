package index

import (
	"testing"
	"time"
)

// Small trees wait for no large one, other filesystems are left alone, and calls without end cost no more than their share.
func TestHurry(t *testing.T) {
	const large = 1_000_000
	inBubble(t, func(w *world) ([]Owner, Options) {
		return append(append(w.add("a", 2, large), w.add("a", 20, 10)...), w.add("b", 1, 10)...), w.options()
	}, func(t *testing.T, w *world, x *Index) {
		t.Helper()
		pass(5 * time.Minute)
		before := w.read()
		const seconds = 600
		for range seconds {
			// The filesystem's usage stays the same, so nothing else is a reason to measure.
			w.do(func() { w.trees["/c021"].bytes += 4096; w.unowned["a"] -= 4096 })
			x.Hurry("a")
			if pass(100 * time.Millisecond); bytesOf(t, x, "c021") != w.bytes("c021") {
				t.Fatal("the small tree is not measured after 100 ms")
			}
			pass(900 * time.Millisecond)
		}
		walks := func(path string) int { return w.read()[path] - before[path] }
		allowed := urgentBurst + large*perInode + time.Duration(seconds*float64(time.Second)*x.opt.CorePercent*urgentShare/100)
		if a, b := walks("/c000"), walks("/c001"); a == 0 || b == 0 || time.Duration(a+b)*large*perInode > allowed || walks("/c022") > 0 {
			t.Errorf("%d and %d walks of the large trees, for which there are %s; %d on the other filesystem", a, b, allowed, walks("/c022"))
		}
	})
}
