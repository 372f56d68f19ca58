package kube

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"
)

// The pause after a failed request is as long as requests have been failing, within these bounds. After a long absence all
// nodes of the cluster are trying, and must not keep the API server from starting.
const shortestPause, longestPause = 500 * time.Millisecond, 2 * time.Minute

// outage spaces out the requests of a watch while they fail. client-go's back-off alone starts anew every two minutes.
type outage struct {
	mu          sync.Mutex
	began, next time.Time // guarded by mu
}

// note records the result of a request. A refusal is no outage: the server has answered.
func (o *outage) note(err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	now := time.Now()
	if err == nil || Denied(err) {
		o.began, o.next = time.Time{}, time.Time{}
		return
	}
	if o.began.IsZero() {
		o.began = now
	}
	pause := min(max(now.Sub(o.began), shortestPause), longestPause)
	o.next = now.Add(pause/2 + rand.N(pause)) // so that nodes don't all ask at once
}

// wait returns when the next request is due, or ctx has ended.
func (o *outage) wait(ctx context.Context) {
	o.mu.Lock()
	next := o.next
	o.mu.Unlock()
	if next.IsZero() {
		return
	}
	select {
	case <-time.After(time.Until(next)):
	case <-ctx.Done():
	}
}
