package supervision

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// TestWhoIsToBlame: cleave is restarted only if it gives no answer while the
// runtime does.
func TestWhoIsToBlame(t *testing.T) {
	t.Parallel()
	answers := func(context.Context) error { return nil }
	hangs := func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() }
	refuses := func(context.Context) error { return status.Error(codes.Unavailable, "no runtime") }
	for _, tc := range []struct {
		name            string
		through, direct asker
		answered        bool
		runtime         bool // is something wrong with it?
	}{
		{"all is well", answers, answers, true, false},
		{"cleave says that the runtime is away", refuses, hangs, true, true},
		{"the runtime hangs", hangs, hangs, true, true},
		{"the runtime hangs, then refuses", hangs, refuses, true, true},
		{"cleave hangs", hangs, answers, false, false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				b := probe{through: tc.through, direct: tc.direct, limit: time.Second}.check(t.Context())
				if b.answered != tc.answered || (b.runtime != nil) != tc.runtime {
					t.Errorf("got %+v, want answered %v and a runtime with an error %v", b, tc.answered, tc.runtime)
				}
			})
		})
	}
}
