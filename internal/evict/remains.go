package evict

import (
	"context"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/fsstats/remains"
	"github.com/cleave-cri/cleave/internal/lib/wait"
)

const (
	// findTime is how long an eviction waits until its pod's folders are found.
	findTime = 500 * time.Millisecond
	// remainsWait is how long the rest of a pod is watched: as long as the loop waits for its
	// space.
	remainsWait = 30 * time.Second
	// remainsEvery is the time between two checks.
	remainsEvery = 500 * time.Millisecond
)

// Remains implements [Evictor]. It is nil if the pod's folders or their filesystem's type
// are not all known, or if the filesystem does not answer soon.
func (p *PodEvictor) Remains(ctx context.Context, e engine.Eviction) Remains {
	f, err := p.node.Filesystem(engine.Signal(e.Cause))
	settles, ok := remains.Settles(f.Type)
	if err != nil || !ok && !f.FreesAtCommit() {
		return nil
	}
	goes, stays := p.node.State().FoldersOf(e.UID)
	finding, cancel := context.WithTimeout(ctx, findTime)
	defer cancel()
	folders, err := wait.Call(finding, func() (remains.Folders, error) { return remains.Find(f.Mountpoint, goes, stays) }) // one per eviction
	if err != nil {
		return nil
	}
	return func(ctx context.Context) bool {
		// Without the commit the kubelet would see a short disk, and evict another pod. The
		// result is still false on btrfs (!ok): the kernel may not have finished deleting.
		return remaining{folders.Gone, settles}.gone(ctx) && f.Commit(ctx) == nil && ok
	}
}

// remaining is what an evicted pod had on the short filesystem.
type remaining struct {
	// allGone says whether all of it is deleted.
	allGone func() (bool, error)
	// settles is how long its space may take to come back after that.
	settles time.Duration
}

// gone waits until everything is deleted and the space has come back. It returns false if that is
// unknown, or did not happen in time: then it may still come.
func (r remaining) gone(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, remainsWait)
	defer cancel()
	for {
		is, err := wait.Call(ctx, r.allGone) // at most one hangs per eviction
		if err == nil && is {
			return wait.For(ctx, r.settles, nil)
		}
		if err != nil || !wait.For(ctx, remainsEvery, nil) {
			return false
		}
	}
}
