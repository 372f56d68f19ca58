package agent

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/cleave-cri/cleave/agent/node"
	"github.com/cleave-cri/cleave/agent/view"
)

// lastUsageFor is how long a pod's usage is remembered: the kubelet's eviction of it may be noticed late.
const lastUsageFor = time.Hour

// lastUsage remembers what pods had on a short disk, for the record of their eviction by the kubelet. By
// the time that is known their files are gone.
type lastUsage struct {
	mu   sync.Mutex
	pods map[string]podUsage // by UID; guarded by mu
}

type podUsage struct {
	text string
	// size is the space or the inodes that it had; searched is when its folders were looked for.
	size         uint64
	at, searched time.Time
}

func (l *lastUsage) of(uid string) podUsage {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.pods[uid]
}

func (l *lastUsage) set(uid string, u podUsage) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.pods == nil {
		l.pods = map[string]podUsage{}
	}
	if _, known := l.pods[uid]; !known {
		maps.DeleteFunc(l.pods, func(_ string, old podUsage) bool { return u.at.Sub(old.at) > lastUsageFor })
	}
	l.pods[uid] = u
}

// rememberUsage notes what the running pods have on a short disk, with the largest folders of the largest.
// The kubelet may evict any of them.
func (in *inspector) rememberUsage(ctx context.Context, short view.Short, holders []node.Holder, running map[string]bool) {
	var pods []node.Holder
	for _, h := range holders {
		if running[h.UID] {
			pods = append(pods, view.Evictable(h))
		}
	}
	top := short.Top(pods)
	for _, h := range short.Rank(pods, len(pods)) {
		last, now := in.lastUsage.of(h.UID), podUsage{size: sizeOf(h, short.Inodes), at: time.Now()}
		searched := slices.ContainsFunc(top, func(t node.Holder) bool { return t.UID == h.UID })
		switch {
		case now.size < last.size && now.at.Sub(last.at) < time.Minute: // it may be being deleted
			continue
		case searched && now.at.Sub(last.searched) >= searchEvery, searched && now.size > 2*last.size:
			now.text, now.searched = in.podUsage(ctx, h, short.Inodes), now.at
		case searched:
			continue
		default:
			now.text = view.PodUsage(h, short.Inodes, false)
		}
		in.lastUsage.set(h.UID, now)
	}
}
