package status

import (
	"context"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/integration/largetree"
	"github.com/cleave-cri/cleave/integration/testnode"
	"github.com/cleave-cri/cleave/lab/disk"
	"github.com/cleave-cri/cleave/lab/need"
)

// TestASearchCachesLittle: the kubelet counts what a search has cached as used memory, also after the search has ended. Nor
// may the small cache cost many more reads, which it would in one large folder unless that is sorted.
func TestASearchCachesLittle(t *testing.T) {
	t.Parallel()
	need.Root(t)
	need.Loop(t)
	const files = 160_000
	for name, tc := range map[string]struct {
		perFolder int
		timesOfDu float64
	}{"small folders": {20, 1.2}, "one folder": {files, 3}} {
		t.Run(name, func(t *testing.T) {
			ctx, run := t.Context(), need.Lab(t)
			d, err := disk.Make(ctx, run.Dir(), disk.Spec{Name: "many", SizeBytes: 4 << 30, MkfsArgs: []string{"-O", "^has_journal"}, Options: []string{"noinit_itable", "noatime"}})
			testnode.Must(t, err)
			t.Cleanup(func() { testnode.Must(t, d.Close(context.WithoutCancel(ctx))) })
			testnode.Must(t, largetree.Make(ctx, run, filepath.Join(d.Path(), "tree"), files, tc.perFolder))
			cold := func(args ...string) (out string, reads, leftMiB, mostMiB int64) {
				c, err := largetree.NewCgroup(run, filepath.Base(args[0]), 0)
				before, errBefore := largetree.Reads(d.Device())
				testnode.Must(t, err, errBefore)
				text, err := c.Command(ctx, args...).Output()
				after, errAfter := largetree.Reads(d.Device())
				left, most, errBytes := c.Bytes()
				testnode.Must(t, err, errAfter, errBytes, c.Empty())
				t.Logf("%s: %d reads, at most %d MiB, %d MiB left", filepath.Base(args[0]), after-before, most>>20, left>>20)
				return string(text), after - before, left >> 20, most >> 20
			}
			inodes, duReads, _, duMost := cold("du", "-s", "--inodes", d.Path())
			if duMost < 150 {
				t.Fatal("the tree is cached, or too small to show anything")
			}
			out, reads, left, most := cold(cleave.Path(t), "du", d.Path())
			if !strings.Contains(out, " "+strings.Fields(inodes)[0]+" inodes") {
				t.Errorf("du counts %s, and cleave:\n%s", inodes, out)
			}
			if most > 140 || left > 32 || float64(reads) > tc.timesOfDu*float64(duReads) {
				t.Errorf("want at most 140 MiB, 32 MiB left, and %g times the reads of du", tc.timesOfDu)
			}
		})
	}
}
