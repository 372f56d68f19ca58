// Package kernelcache bounds what the kernel caches for this process's walks. Each file that a walk looks at leaves about
// 1.5 KiB of inodes, directory entries and disk blocks in memory. The kernel frees them only when memory runs out, and the
// kubelet, which counts them as used, evicts pods before that.
//
// They are charged to the process's cgroup, so the package has the kernel reclaim there. Unlike a limit of the cgroup, that
// can neither kill nor stall the process. The budget is the process's, like Go's memory limit.
package kernelcache

import (
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	// Bytes is the budget.
	Bytes = 64 << 20
	// slack is how far below the budget the caches are trimmed, so that this is not due again at once.
	slack = 16 << 20
	// entryBytes is more than any filesystem keeps of an inode and its name, without the blocks that it has read.
	entryBytes = 2 << 10
	// checkEvery is the number of entries between two checks.
	checkEvery = 512
	// leastBytes is how much walks may have cached before the cgroup is looked for. On a small node that never happens.
	leastBytes = 16 << 20
	// trimWithin is how long walks wait for the kernel to reclaim. It may hang on another filesystem than theirs.
	trimWithin = time.Second
)

// current is nil without a budget.
var current atomic.Pointer[budget]

// Limit applies the budget from now on. release frees what walks have cached: the kernel would otherwise charge that to the
// parent of a cgroup that is removed, which for a pod is the cgroup of all pods.
func Limit() (release func()) {
	b := &budget{find: findCgroup}
	if !current.CompareAndSwap(nil, b) {
		return func() {}
	}
	return func() {
		current.Store(nil)
		b.await(b.release)
	}
}

// Charge notes that a walk has looked at so many entries. It may wait a moment for the kernel.
func Charge(entries int64) {
	if b := current.Load(); b != nil && b.entries.Add(entries) >= checkEvery {
		b.await(b.check)
	}
}

// Drop frees what walks have cached so far, for a process that may be killed next.
func Drop() {
	if b := current.Load(); b != nil {
		b.await(func() { b.trim(0, 0) })
	}
}

type budget struct {
	find func() cgroup
	// entries are those since the last check.
	entries atomic.Int64

	mu sync.Mutex
	// ended is closed when the work in progress has; nil without any. began is its start. Both are guarded by mu.
	ended chan struct{}
	began time.Time

	// The rest belongs to the work in progress.
	// group is nil until it was looked for.
	group cgroup
	// others is the least that the cgroup has cached since then, and so not ours.
	others int64
	// most is the most that can be ours. It keeps the caches of other processes in the cgroup.
	most int64
	// read is how many bytes the process had read at the last check.
	read int64
}

// await does some work after any that is in progress, and waits for both, but not for one that hangs.
func (b *budget) await(work func()) {
	for own := false; !own; {
		b.mu.Lock()
		if own = b.ended == nil; own {
			b.ended, b.began = make(chan struct{}), time.Now()
			go b.do(work) // there is at most one
		}
		ended, left := b.ended, trimWithin-time.Since(b.began)
		b.mu.Unlock()
		select {
		case <-ended:
		case <-time.After(left):
			return
		}
	}
}

func (b *budget) do(work func()) {
	work()
	b.mu.Lock()
	defer b.mu.Unlock()
	close(b.ended)
	b.ended = nil
}

func (b *budget) check() {
	if b.entries.Load() < checkEvery { // another walk has asked at the same time
		return
	}
	var usage syscall.Rusage
	if syscall.Getrusage(syscall.RUSAGE_SELF, &usage) == nil {
		b.most, b.read = b.most+usage.Inblock*512-b.read, usage.Inblock*512
	}
	b.most += b.entries.Swap(0) * entryBytes
	if b.group == nil && b.most >= leastBytes {
		b.group = b.find()
		b.others = b.group.cachedBytes()
	}
	b.trim(Bytes, Bytes-slack)
}

// trim reclaims down to so many bytes if more than the limit is cached.
func (b *budget) trim(limit, target int64) {
	if b.group == nil || b.most <= limit {
		return
	}
	cached := b.group.cachedBytes()
	b.others = min(b.others, cached)
	if b.most = min(b.most, cached-b.others); b.most > limit {
		b.group.reclaim(b.most - target)
		b.most = min(b.most, b.group.cachedBytes()-b.others)
	}
}

func (b *budget) release() {
	if b.trim(0, 0); b.group != nil {
		b.group.leave()
	}
}
