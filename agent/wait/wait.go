// Package wait waits for a time, and ends early with a context. It imports nothing of this module.
package wait

import (
	"context"
	"time"
)

// For waits for the duration or until early is received from, and reports
// whether ctx is still good.
func For(ctx context.Context, d time.Duration, early <-chan struct{}) bool {
	if d <= 0 {
		return ctx.Err() == nil
	}
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-timer.C:
	case <-early:
	}
	return ctx.Err() == nil
}

// Beat is the time until the clock next shows a multiple of period. Loops that wait for it
// wake the process together, and waking it costs more than most of them do.
func Beat(period time.Duration) time.Duration {
	return period - time.Duration(time.Now().UnixNano())%period
}
