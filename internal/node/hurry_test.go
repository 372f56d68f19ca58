package node

import (
	"crypto/rand"
	"errors"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
)

// One fallocate gives no hint. Across the line it has its owner in little more than the second between two looks at the
// disk; far from the line it waits for its turn.
func TestGrowthAcrossTheLineIsChargedAtOnce(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name, container string
		bytes           uint64
		charged         bool
	}{
		{"a container at rest", "a", 950 << 20, true},
		{"a new container", "b", 950 << 20, true},
		{"a container at rest, far from the line", "a", 500 << 20, false},
		{"a new container, far from the line", "b", 500 << 20, false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				n, o := startWithA(t)
				sleep(time.Minute)
				n.write() // so that the layer has just had its turn
				sleep(2 * time.Second)
				n.change(func() {
					n.layers, n.moved, n.bytes["/layers/"+tc.container] = append(n.layers, container("b")), tc.bytes, clamp.Int64(tc.bytes)
				})
				sleep(time.Second + publishGap)
				if used := o.Facts().Layers[tc.container].Used; (used != nil && used.Bytes == tc.bytes) != tc.charged {
					t.Errorf("the layer uses %+v; want it charged: %t", used, tc.charged)
				}
			})
		})
	}
}

func TestADiskThatStaysShortIsNotMeasuredWithoutEnd(t *testing.T) {
	t.Parallel()
	const seconds = 300
	for swing, most := range map[uint64]int{0: 3, 50 << 20: hurryBurst + 2 + int(seconds*time.Second/hurryEvery)} {
		synctest.Test(t, func(t *testing.T) {
			n, o := startWithA(t)
			for i := range uint64(seconds * 4) {
				n.change(func() { n.moved = 950<<20 + i%2*swing })
				if _, err := (Live{Source: o}).Poll(); err != nil {
					t.Fatal(err)
				}
				sleep(time.Second / 4)
			}
			if got := n.walked("/layers/a"); got > most {
				t.Errorf("while the host writes and deletes %d bytes: %d walks, want at most %d", swing, got, most)
			}
		})
	}
}

// A walk raises the split snapshotter's figure, and never lowers it: that may include deleted files.
func TestSplitLayersAreWalkedInAHurry(t *testing.T) {
	t.Parallel()
	l, content := surveyed{layerState: layerState{layer: container("a")}, split: true}, make([]byte, 1<<20)
	l.folders.Upper = t.TempDir() + "/fs"
	rand.Read(content)
	if err := errors.Join(os.Mkdir(l.folders.Upper, 0o700), os.WriteFile(l.folders.Upper+"/f", content, 0o600)); err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) { // so that a busy machine does not end the walk
		for was, want := range map[int64]int64{0: 1, 5: 5} {
			r := &reportedUsage{figures: map[layerID]index.Figure{layerIDOf(l.layer): {Bytes: was << 20}}}
			if r.walkSplit(t.Context(), []surveyed{l}); r.figures[layerIDOf(l.layer)].Bytes>>20 != want {
				t.Errorf("from %d MiB to %+v, want %d MiB", was, r.figures, want)
			}
		}
	})
}
