// Package wait forwards to internal/lib/wait, for programs that import it by this path.
package wait

import (
	"context"
	"time"

	"github.com/cleave-cri/cleave/internal/lib/wait"
)

// Beat calls [wait.Beat].
func Beat(period time.Duration) time.Duration { return wait.Beat(period) }

// For calls [wait.For].
func For(ctx context.Context, d time.Duration, early <-chan struct{}) bool {
	return wait.For(ctx, d, early)
}
