package reclaim

import (
	"context"
	"sync"
	"time"
)

// proofAge is how long a reading of the whole store serves as the second look for further items.
const proofAge = 2 * time.Second

// recent shares such a reading among deletions. It is safe for concurrent use.
type recent[T any] struct {
	read func(context.Context) (T, error)

	// mu is held during a reading, which the other callers wait for.
	mu           sync.Mutex
	began, ended time.Time // guarded by mu
	value        T         // guarded by mu
	err          error     // guarded by mu
}

// get returns a reading that has ended within proofAge.
func (r *recent[T]) get(ctx context.Context) (T, error) { return r.after(ctx, time.Time{}) }

// after is get for a reading that has not begun before a moment. It waits for that moment.
func (r *recent[T]) after(ctx context.Context, moment time.Time) (T, error) {
	if left := time.Until(moment); left > 0 {
		select {
		case <-time.After(left):
		case <-ctx.Done(): // then the reading fails
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.ended) > proofAge || r.began.Before(moment) {
		r.began = time.Now()
		r.value, r.err = r.read(ctx)
		r.ended = time.Now()
	}
	return r.value, r.err
}
