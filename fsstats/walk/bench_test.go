package walk

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	continuity "github.com/containerd/continuity/fs"

	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/need"
)

// makeTree makes folders × files small files in dir.
func makeTree(b *testing.B, dir string, folders, files int) {
	b.Helper()
	for i := range folders {
		sub := filepath.Join(dir, fmt.Sprint("folder", i))
		must(b, os.Mkdir(sub, 0o755))
		for j := range files {
			write(b, filepath.Join(sub, fmt.Sprint("file", j)), 16)
		}
	}
}

func BenchmarkMeasure(b *testing.B) {
	for _, size := range []struct{ folders, files int }{{1, 10}, {200, 100}} {
		for workers := range 2 {
			b.Run(fmt.Sprintf("entries=%d/workers=%d", size.folders*(size.files+1), workers+1), func(b *testing.B) {
				dir := b.TempDir()
				makeTree(b, dir, size.folders, size.files)
				var u Result
				b.ReportAllocs()
				for b.Loop() {
					var err error
					u, err = Measure(b.Context(), dir, Options{Workers: workers + 1})
					must(b, err)
				}
				b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/float64(u.Inodes), "ns/inode")
			})
		}
	}
}

// BenchmarkAgainstContainerd is `make bench-walk`. The walks take turns, so that a disturbance of the
// machine slows all of them.
func BenchmarkAgainstContainerd(b *testing.B) {
	need.Loop(b)
	d, err := disk.Make(b.Context(), need.Lab(b).Dir(), disk.Spec{Name: "tree", SizeBytes: 3 << 30, FS: disk.Ext4, MkfsArgs: []string{"-N", "400000"}})
	must(b, err)
	makeTree(b, d.Path(), 2000, 100)
	settle(b, d.Path())
	rounds := map[string][]float64{} // by unit
	note := func(unit string, value float64) { rounds[unit] = append(rounds[unit], value) }
	for b.Loop() {
		began := time.Now()
		want, err := continuity.DiskUsage(b.Context(), d.Path())
		theirs := float64(time.Since(began))
		must(b, err)
		note("containerd-ns/inode", theirs/float64(want.Inodes))
		for i, unit := range []string{"ratio-1-worker", "ratio-2-workers"} {
			got, err := Measure(b.Context(), d.Path(), Options{Workers: i + 1})
			if err != nil || got.Bytes != want.Size || got.Inodes != want.Inodes {
				b.Fatalf("got %+v, %v; containerd counts %+v", got, err, want)
			}
			note(unit, float64(got.Finished.Sub(got.Started))/theirs)
		}
	}
	for unit, values := range rounds {
		slices.Sort(values)
		b.ReportMetric(values[len(values)/2], unit)
	}
}
