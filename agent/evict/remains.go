package evict

import (
	"context"
	"time"

	"github.com/cleave-cri/cleave/agent/evict/loop"
	"github.com/cleave-cri/cleave/agent/observe"
	"github.com/cleave-cri/cleave/agent/wait"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/fsstats/remains"
)

const (
	// findTime is how long an eviction waits until its pod's folders are found.
	findTime = 500 * time.Millisecond
	// remainsWait is how long the rest of a pod is watched: as long as the loop waits for its
	// space.
	remainsWait = 30 * time.Second
	// remainsEvery is the time between two looks.
	remainsEvery = 500 * time.Millisecond
)

// remainsOf is for [loop.Parts.Remains]. It is nil if the pod's folders or their filesystem's type
// are not all known, or if the filesystem does not answer soon.
func (d *Evictor) remainsOf(e engine.Eviction) loop.Remains {
	f, err := d.free(roleOf(engine.Signal(e.Cause)))
	settles, ok := remains.Settles(f.Type)
	if err != nil || !ok && !f.FreesAtCommit() {
		return nil
	}
	goes, stays := foldersOf(d.node.State(), e)
	found := make(chan loop.Remains, 1)
	go func() { // ends when the filesystem answers; one per eviction
		folders, err := remains.Find(f.Mountpoint, goes, stays)
		if err != nil {
			found <- nil
			return
		}
		found <- func(ctx context.Context) bool {
			// Without the commit the kubelet would see a short disk, and evict another pod. The
			// space stays awaited: the kernel may still have been deleting.
			return remaining{folders.Gone, settles}.gone(ctx) && f.Commit(ctx) == nil && ok
		}
	}()
	timer := time.NewTimer(findTime)
	defer timer.Stop()
	select {
	case r := <-found:
		return r
	case <-timer.C:
		return nil
	}
}

// foldersOf lists the folders whose space an eviction frees: the pod's layers and its own volumes,
// which are deleted, and its logs, whose folder the kubelet removes a minute later. It leaves out
// mounted volumes, which are not deleted or not on disk. It lists none if they are not all known.
func foldersOf(s *observe.NodeState, e engine.Eviction) (goes, stays []string) {
	uppers := map[string]string{} // by container
	for _, l := range s.Layers {
		uppers[l.ID] = l.Folder
	}
	containers := s.Workloads.Of(e.UID).Containers
	if len(containers) == 0 {
		return nil, nil
	}
	for _, c := range containers {
		if uppers[c.ID] == "" {
			return nil, nil
		}
		goes = append(goes, uppers[c.ID])
	}
	for _, p := range s.Folders.Pods {
		for _, v := range p.Volumes {
			if p.UID == e.UID && !v.Mounted {
				goes = append(goes, v.Path)
			}
		}
	}
	for _, l := range s.Folders.Logs {
		if l.UID == e.UID {
			stays = append(stays, l.Path)
		}
	}
	return goes, stays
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
		answer, unknown := make(chan bool, 1), make(chan struct{})
		go func() { // ends when the filesystem answers; at most one per eviction
			is, err := r.allGone()
			if err != nil {
				close(unknown)
				return
			}
			answer <- is
		}()
		select {
		case is := <-answer:
			if is {
				return wait.For(ctx, r.settles, nil)
			}
		case <-unknown:
			return false
		case <-ctx.Done():
			return false
		}
		if !wait.For(ctx, remainsEvery, nil) {
			return false
		}
	}
}
