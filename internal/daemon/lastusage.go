package daemon

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/view"
)

const (
	// lastUsageFor is how long a pod's usage is remembered: the kubelet's eviction of it may be noticed late.
	lastUsageFor = time.Hour
	// killsQueued is how many killed containers may wait for a look at their pods. A pod that has less
	// than leastKilledBytes is not looked at.
	killsQueued, leastKilledBytes = 64, 1 << 20
)

// lastUsage remembers what pods had on a short disk or when they were killed, for the record of their
// eviction by the kubelet. By the time that is known their files are gone.
type lastUsage struct {
	mu   sync.Mutex
	pods map[string]podUsage // by UID; guarded by mu
	// kills are the IDs of containers that are being killed.
	kills chan string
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
			now.text, now.searched = in.podUsage(ctx, &in.searches.largest.last, h, short.Inodes), now.at
		case searched:
			continue
		default:
			now.text = view.PodUsage(h, short.Inodes, false)
		}
		in.lastUsage.set(h.UID, now)
	}
}

// killed queues a container that is being killed. It does not block.
func (l *lastUsage) killed(container string) {
	select {
	case l.kills <- container:
	default:
	}
}

// watchKills notes what pods have when they are killed, until ctx ends. The kubelet may be evicting them
// for a limit, or for a shortage that has only just begun.
func (in *inspector) watchKills(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case container := <-in.lastUsage.kills:
			h := mostOfPod(in.node.State(), container)
			if h.Bytes < leastKilledBytes || time.Since(in.lastUsage.of(h.UID).at) < time.Minute {
				continue
			}
			now := time.Now()
			in.lastUsage.set(h.UID, podUsage{text: in.podUsage(ctx, &in.searches.largest.last, h, false), size: h.Bytes, at: now, searched: now})
			in.node.WantPods(ctx, 0) // its status will say whether this is an eviction
		}
	}
}

// mostOfPod is what a container's pod has on the filesystem where it has most; zero if it is unknown.
func mostOfPod(state *node.State, container string) (most node.Holder) {
	i := slices.IndexFunc(state.Workloads.Containers, func(c node.Container) bool { return c.ID == container })
	j := slices.IndexFunc(state.Workloads.Sandboxes, func(s node.Sandbox) bool { return i >= 0 && s.ID == state.Workloads.Containers[i].SandboxID })
	if j < 0 {
		return most
	}
	for _, h := range state.Holders() {
		if h.UID == state.Workloads.Sandboxes[j].UID && view.Evictable(h).Bytes > most.Bytes {
			most = view.Evictable(h)
		}
	}
	return most
}
