package survey

import (
	"context"
	"io/fs"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/garbage/prune"
	"github.com/cleave-cri/cleave/internal/lib/wait"
)

// TestSlowSurvey: it holds up no answer, runs once for all who ask, and is dropped when the disk has gained room.
func TestSlowSurvey(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		disk, surveys := fsstats.Filesystem{CapacityBytes: 1000, UsedBytes: 900}, make(chan bool, 9)
		c := Cache{
			Plan: func(ctx context.Context) *prune.Plan {
				surveys <- true
				wait.For(ctx, patience+time.Second, nil)
				return &prune.Plan{}
			},
			Places:       func() []fsstats.Place { return []fsstats.Place{{Filesystem: disk}} },
			FilesystemOf: func(string) (fsstats.Filesystem, error) { return fsstats.Filesystem{}, fs.ErrNotExist },
		}
		ask := func(answered bool, begun int) {
			t.Helper()
			c.Start(t.Context())
			if c.Await(t.Context()); (c.Current() != nil) != answered || len(surveys) != begun {
				t.Errorf("got %v after %d surveys; want an answer: %t, after %d", c.Current(), len(surveys), answered, begun)
			}
		}
		ask(false, 1)
		ask(true, 1)
		disk.UsedBytes = 950
		ask(true, 1)
		disk.UsedBytes = 800
		ask(false, 2)
		ask(true, 2)
		if wait.For(t.Context(), time.Hour, nil); c.Current() != nil || len(surveys) != 2 {
			t.Errorf("after an hour without requests: %v, and %d surveys", c.Current(), len(surveys))
		}
	})
}

// TestGains: scrapes start few surveys and wait for none, and a survey with a problem gives no figure.
func TestGains(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		disk, surveys, plan := fsstats.Filesystem{CapacityBytes: 1000, UsedBytes: 900}, 0, prune.Plan{}
		c := Cache{
			Plan:         func(context.Context) *prune.Plan { surveys++; return &plan },
			Places:       func() []fsstats.Place { return []fsstats.Place{{Filesystem: disk}} },
			FilesystemOf: func(string) (fsstats.Filesystem, error) { return fsstats.Filesystem{}, fs.ErrNotExist },
		}
		scrape := func(after time.Duration, figures, begun int) {
			t.Helper()
			wait.For(t.Context(), after, nil)
			got := c.Gains()
			if synctest.Wait(); len(got) != figures || surveys != begun {
				t.Errorf("got %v after %d surveys; want %d figures after %d", got, surveys, figures, begun)
			}
		}
		scrape(0, 0, 1)
		scrape(4*time.Minute, 1, 1)
		scrape(2*time.Minute, 1, 2)
		disk.UsedBytes = 800
		scrape(30*time.Second, 1, 2)
		scrape(time.Minute, 1, 3)
		plan.Problems = []string{"containerd is down"}
		scrape(time.Hour, 0, 4)
		scrape(2*time.Minute, 0, 5)
	})
}
