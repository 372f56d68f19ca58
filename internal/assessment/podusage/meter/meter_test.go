package meter

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/internal/node"
)

func TestSizesAreReadRarely(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m, pods := New(node.Live{}), []string{"u"}
		for _, step := range []struct {
			name   string
			after  time.Duration
			volume string
			pods   []string
			// An answer of 0 is an error, and a size of 0 is unknown.
			answer, want uint64
		}{
			{"refused", 0, "a", pods, 0, 0},
			{"no retry yet", time.Second, "a", pods, 1, 0},
			{"retry", retryEvery, "a", pods, 1, 1},
			{"cached", retryEvery, "a", pods, 2, 1},
			{"expanded", sizeEvery, "a", pods, 2, 2},
			{"recreated", 0, "b", pods, 3, 3},
			{"outage", sizeEvery, "b", pods, 0, 3},
			{"no longer mounted", sizeEvery, "b", nil, 4, 3},
		} {
			wait.For(t.Context(), step.after, nil)
			c := node.Claim{ClaimID: node.ClaimID{Name: "db", Volume: step.volume}, Pods: step.pods}
			m.readSizes(t.Context(), []node.Claim{c}, func(context.Context, string, string) (uint64, error) {
				if step.answer == 0 {
					return 0, errors.New("no answer")
				}
				return step.answer, nil
			})
			known := *m.sizes.Load()
			if got := known.volume(c).SizeBytes; len(known) != 1 || (got == nil) != (step.want == 0) || got != nil && *got != step.want {
				t.Errorf("%s: %+v, want a size of %d", step.name, known, step.want)
			}
		}
	})
}
