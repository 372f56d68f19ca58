// Package wait waits for a time, a signal or a call, and ends early with a context.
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

// On waits until c is received from, and returns false if ctx ends first.
func On[T any](ctx context.Context, c <-chan T) bool {
	select {
	case <-c:
		return true
	case <-ctx.Done():
		return false
	}
}

// Wake signals a loop that waits on c, and never blocks.
func Wake(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default: // one signal is enough
	}
}

// Call returns the result of do, or the error of ctx if that ends first. It is for calls that may hang on a
// disk: do then runs on until the disk answers, so the caller has to bound their number.
func Call[T any](ctx context.Context, do func() (T, error)) (none T, _ error) {
	var value T
	var err error
	done := make(chan struct{})
	go func() {
		defer close(done)
		value, err = do()
	}()
	if !On(ctx, done) {
		return none, ctx.Err()
	}
	return value, err
}

// Within is [Call] with a time limit, for a call that returns only an error.
func Within(ctx context.Context, limit time.Duration, do func() error) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	_, err := Call(ctx, func() (none struct{}, _ error) { return none, do() })
	return err
}

// Beat is the time until the clock next shows a multiple of period. Loops that wait for it
// wake the process together, and waking it costs more than most of them do.
func Beat(period time.Duration) time.Duration {
	return period - time.Duration(time.Now().UnixNano())%period
}
