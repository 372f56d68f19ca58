package imagelock

import (
	"context"
	"sync"
	"time"
)

const (
	// removalGap is how long a removal still counts after its end: the kubelet removes images one after another.
	removalGap = time.Second
	// removalLimit is how long one counts at most. It is the kubelet's default timeout; other callers may have none.
	removalLimit = 2 * time.Minute
)

// removals are the calls of RemoveImage.
type removals struct {
	inFlight             int
	lastBegan, lastEnded time.Time
}

// Removing says whether a caller of the CRI is removing an image. containerd stops listing it at once, but
// its space is free only when the call returns (CTD-82).
func (l *Locks) Removing() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	r := l.removals
	return r.inFlight > 0 && time.Since(r.lastBegan) < removalLimit || time.Since(r.lastEnded) < removalGap
}

// noteRemoval is the hold for RemoveImage. It never delays the call.
func (l *Locks) noteRemoval(context.Context, []byte) (ended func(), _ error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.removals.inFlight++
	l.removals.lastBegan = time.Now()
	return sync.OnceFunc(func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.removals.inFlight--
		l.removals.lastEnded = time.Now()
	}), nil
}
