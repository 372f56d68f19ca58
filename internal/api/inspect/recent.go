package inspect

import (
	"context"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/internal/lib/wait"
)

// A recent value is shown for recentFor. Reading it is followed by a pause of recentRest times its duration.
const recentFor, recentRest = 30 * time.Second, 20

// recent is a value that is read only when a person asks. Several goroutines may use it.
type recent[T any] struct {
	read func(context.Context) T
	// limit is how long a reading may take.
	limit time.Duration
	log   *zap.Logger
	// lasting is for a command that asks once.
	lasting bool

	mu       sync.Mutex
	value    T             // guarded by mu
	at, next time.Time     // guarded by mu
	ended    chan struct{} // of the present reading, or nil; guarded by mu
}

// current is zero unless it was asked for a moment ago.
func (r *recent[T]) current() (value T) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.lasting || time.Since(r.at) < recentFor {
		return r.value
	}
	return value
}

// refresh reads it if that is due. It does not wait for a disk that hangs.
func (r *recent[T]) refresh(ctx context.Context) {
	r.mu.Lock()
	if r.ended == nil && time.Now().After(r.next) {
		r.ended = make(chan struct{})
		go r.run(context.WithoutCancel(ctx)) // ends with the limit, unless a disk hangs; there is one at most
	}
	ended := r.ended
	r.mu.Unlock()
	if ended != nil {
		wait.For(ctx, r.limit+lookWait, ended)
	}
}

func (r *recent[T]) run(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, r.limit)
	defer cancel()
	var value T
	defer func(began time.Time) {
		if fault := recover(); fault != nil { // it would take the proxy down
			r.log.Error("reading a fact for the status panicked", zap.Any("panic", fault))
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		close(r.ended)
		r.value, r.at, r.ended = value, time.Now(), nil
		r.next = r.at.Add(min(recentRest*r.at.Sub(began), recentFor/2))
	}(time.Now())
	value = r.read(ctx)
}
