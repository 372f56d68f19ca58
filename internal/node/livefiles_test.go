package node

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cleave-cri/cleave/fsstats/walk"
)

func TestGrowthByNewFiles(t *testing.T) {
	t.Parallel()
	const size = 64 << 10
	for name, tc := range map[string]struct {
		made, deleted int
		want          amount
	}{
		"they pile up":        {made: 4, want: amount{4 * size, 4}},
		"half as many go":     {made: 4, deleted: 2, want: amount{2 * size, 2}},
		"they replace others": {made: 4, deleted: 4},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			path := func(i int) string { return filepath.Join(dir, fmt.Sprint(i)) }
			change := func(from, to, deleted int) {
				var err error
				for i := from; i < to; i++ {
					err = errors.Join(err, os.WriteFile(path(i), make([]byte, size), 0o600))
				}
				for i := range deleted {
					err = errors.Join(err, os.Remove(path(i)))
				}
				if err != nil {
					t.Error(err)
				}
			}
			change(0, 5, 0)
			synctest.Test(t, func(t *testing.T) {
				last, _ := walk.LiveFile{Path: path(4)}.Again()
				var folders liveFolders
				folders.note(dir)
				time.AfterFunc(lookGap/2, func() { change(5, 5+tc.made, tc.deleted) })
				if got, rate := folders.growth(t.Context(), []walk.LiveFile{last}); got != tc.want || int64(rate.Bytes) != tc.want.bytes {
					t.Errorf("got %+v at %+v, want %+v in a second", got, rate, tc.want)
				}
			})
		})
	}
}
