// Package nospace checks with the kernel whether a call to the runtime can have failed for lack of space. The runtime says so
// only in a message, which also quotes what a pod's author or a registry has written.
package nospace

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/lib/wait"
)

const (
	// Filesystems are polled while the runtime writes: it deletes a half-written layer before it answers. A poll is due when
	// the fastest writer could have filled the filesystem, within these bounds.
	pollEvery, pollAtLatest = 25 * time.Millisecond, 2 * time.Second
	// explainsFor is how long a full filesystem explains a failure. Such a deletion can take long.
	explainsFor = 2 * time.Minute
	// Filesystems refuse writes somewhat before they report nothing available: these amounts, or a twentieth of a small one.
	slackBytes, slackInodes, slackShare = 64 << 20, 1024, 20
	// maxWaiting bounds the failures that wait for a check. Further ones are dropped.
	maxWaiting = 256
)

// Checker implements proxy.SpaceChecker. It does nothing while the runtime neither writes nor fails.
type Checker struct {
	layout       func() fsstats.Layout
	filesystemOf func(path string) (fsstats.Filesystem, error)
	writing      atomic.Int64
	began        chan struct{}
	failures     chan func()
}

// New returns a Checker, which works while Run does.
func New(layout func() fsstats.Layout, filesystemOf func(path string) (fsstats.Filesystem, error)) *Checker {
	return &Checker{layout: layout, filesystemOf: filesystemOf, began: make(chan struct{}, 1), failures: make(chan func(), maxWaiting)}
}

// Writing has the filesystems polled until ended is called.
func (c *Checker) Writing() (ended func()) {
	c.writing.Add(1)
	wait.Wake(c.began)
	return func() { c.writing.Add(-1) }
}

// IfFull has then called if one of the runtime's filesystems is full, or just was.
func (c *Checker) IfFull(then func()) {
	select {
	case c.failures <- then:
	default:
	}
}

// Run checks until ctx ends.
func (c *Checker) Run(ctx context.Context) {
	var fullAt, next time.Time
	last, due := map[string]fsstats.Filesystem{}, map[string]time.Time{}
	for {
		var poll <-chan time.Time
		if c.writing.Load() > 0 {
			poll = time.After(time.Until(next))
		} else {
			clear(last)
		}
		var then func()
		select {
		case <-ctx.Done():
			return
		case <-c.began:
		case <-poll:
		case then = <-c.failures:
		}
		now := time.Now()
		next = now.Add(pollAtLatest)
		for _, path := range paths(c.layout()) {
			if then != nil || !now.Before(due[path]) {
				f, err := c.filesystemOf(path)
				if err == nil && full(last[path], f) {
					fullAt = time.Now()
				}
				last[path], due[path] = f, now.Add(lasts(f))
			}
			if due[path].Before(next) {
				next = due[path]
			}
		}
		if then != nil && time.Since(fullAt) < explainsFor {
			then()
		}
	}
}

// lasts is the time until a filesystem's next poll.
func lasts(f fsstats.Filesystem) time.Duration {
	seconds := min(float64(f.AvailableBytes)/control.FastestBytes, pollAtLatest.Seconds())
	if f.InodesFree != nil {
		seconds = min(seconds, float64(*f.InodesFree)/control.FastestInodes)
	}
	return max(time.Duration(seconds*float64(time.Second)), pollEvery)
}

// paths lead to the filesystems that the runtime, runc and network plugins write to. A pod can fill its own volume at will.
func paths(l fsstats.Layout) []string {
	type space struct {
		device        fsstats.Device
		capacityBytes uint64 // a folder with a project quota has its own
	}
	out, have := []string{"/run", "/var/lib"}, map[space]bool{}
	for _, p := range l.Places {
		on := space{p.Filesystem.Device, p.Filesystem.CapacityBytes}
		if !p.Missing && !have[on] && p.Role != fsstats.Volume && p.Role != fsstats.HostPath && p.Role != fsstats.Configured {
			out, have[on] = append(out, p.Path), true
		}
	}
	return out
}

// full says whether a filesystem has run out, or may before the next poll. before is zero at the first.
func full(before, now fsstats.Filesystem) bool {
	out := func(was, is, capacity, slack uint64) bool {
		taken := min(was-min(was, is), 2*slack) // more is an allocation, and no rate
		return capacity > 0 && is <= min(slack, capacity/slackShare)+2*taken
	}
	count := func(inodes *uint64) uint64 {
		if inodes == nil {
			return 0
		}
		return *inodes
	}
	return out(before.AvailableBytes, now.AvailableBytes, now.CapacityBytes, slackBytes) ||
		out(count(before.InodesFree), count(now.InodesFree), count(now.InodesTotal), slackInodes)
}
