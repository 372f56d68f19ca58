package nospace

import (
	"io/fs"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cleave-cri/cleave/fsstats"
)

func TestIfFull(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		role fsstats.Role
		// mib is what is available at each poll of a call, which fails later.
		mib    []uint64
		inodes uint64
		later  time.Duration
		want   bool
	}{
		"full":                   {fsstats.ImageFS, []uint64{1}, 5000, time.Hour, true},
		"only short":             {fsstats.ImageFS, []uint64{200}, 5000, 0, false},
		"no inodes":              {fsstats.RuntimeState, []uint64{9000}, 0, 0, true},
		"a pod's volume":         {fsstats.Volume, []uint64{0}, 0, 0, false},
		"full between two polls": {fsstats.ImageFS, []uint64{300, 200, 100, 9000}, 5000, time.Second, true},
		"full long ago":          {fsstats.ImageFS, []uint64{0, 9000}, 5000, time.Hour, false},
		"a large allocation":     {fsstats.ImageFS, []uint64{9000, 1000}, 5000, 0, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				var polls atomic.Int64
				c := New(func() fsstats.Layout { return fsstats.Layout{Places: []fsstats.Place{{Role: tc.role, Path: "/disk"}}} },
					func(path string) (fsstats.Filesystem, error) {
						if path != "/disk" {
							return fsstats.Filesystem{}, fs.ErrNotExist
						}
						mib := tc.mib[min(int(polls.Add(1)), len(tc.mib))-1]
						return fsstats.Filesystem{CapacityBytes: 100 << 30, AvailableBytes: mib << 20, InodesTotal: new(uint64(1e6)), InodesFree: &tc.inodes}, nil
					})
				go c.Run(t.Context())
				ended := c.Writing()
				<-time.After(10 * pollEvery)
				ended()
				<-time.After(tc.later)
				got := false
				c.IfFull(func() { got = true })
				if synctest.Wait(); got != tc.want || polls.Load() > 13 {
					t.Errorf("full: %t, after %d polls", got, polls.Load())
				}
			})
		})
	}
}

func TestARoomyDiskIsRarelyPolled(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var polls atomic.Int64
		c := New(func() fsstats.Layout { return fsstats.Layout{} }, func(string) (fsstats.Filesystem, error) {
			polls.Add(1)
			return fsstats.Filesystem{CapacityBytes: 100 << 30, AvailableBytes: 50 << 30}, nil
		})
		go c.Run(t.Context())
		defer c.Writing()()
		<-time.After(9*pollAtLatest + pollEvery)
		if want := 10 * len(paths(fsstats.Layout{})); polls.Load() != int64(want) {
			t.Errorf("%d polls, want %d", polls.Load(), want)
		}
	})
}
