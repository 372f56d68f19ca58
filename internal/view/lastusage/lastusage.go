// Package lastusage remembers what pods had on a short disk or when they were killed, for the record of
// their eviction. By the time that an eviction by the kubelet is known, their files are gone.
package lastusage

import (
	"context"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/ranking"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/internal/view/du"
	"github.com/cleave-cri/cleave/internal/view/largest"
)

const (
	// keepFor is how long a pod's usage is remembered: the kubelet's eviction of it may be noticed late.
	keepFor = time.Hour
	// killsQueued is how many killed containers may wait for a look at their pods. A pod that has less
	// than leastKilledBytes is not looked at.
	killsQueued, leastKilledBytes = 64, 1 << 20
)

// Memory has the last known usage of pods.
type Memory struct {
	node    node.Live
	largest *largest.Finder
	// last searches in pods that the kubelet may evict, and victim in one that cleave evicts, which can't wait for that.
	last, victim du.Searcher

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

// New returns an empty memory.
func New(n node.Live, finder *largest.Finder) *Memory {
	return &Memory{node: n, largest: finder, kills: make(chan string, killsQueued)}
}

// Text describes what a pod had; it is empty if that is unknown.
func (m *Memory) Text(uid string) string { return m.of(uid).text }

// Evicting notes and describes what a pod has that cleave is about to evict.
func (m *Memory) Evicting(ctx context.Context, pod node.Holder, inodes bool) string {
	text := m.largest.PodUsage(ctx, &m.victim, pod, inodes)
	m.set(pod.UID, podUsage{text: text, size: math.MaxUint64, at: time.Now()})
	return text
}

// Forget drops what is known of a pod.
func (m *Memory) Forget(uid string) { m.set(uid, podUsage{}) }

func (m *Memory) of(uid string) podUsage {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.pods[uid]
}

func (m *Memory) set(uid string, u podUsage) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.pods == nil {
		m.pods = map[string]podUsage{}
	}
	if _, known := m.pods[uid]; !known {
		maps.DeleteFunc(m.pods, func(_ string, old podUsage) bool { return u.at.Sub(old.at) > keepFor })
	}
	m.pods[uid] = u
}

// Remember notes what the running pods have on a short disk, with the largest folders of the largest.
// The kubelet may evict any of them.
func (m *Memory) Remember(ctx context.Context, short view.Disk, holders []node.Holder, running map[string]bool) {
	var pods []node.Holder
	for _, h := range holders {
		if running[h.UID] {
			pods = append(pods, view.Evictable(h))
		}
	}
	top := ranking.Top(short.Disk, pods)
	for _, h := range ranking.Holders(short.Disk, pods) {
		last, now := m.of(h.UID), podUsage{size: short.Pick(h.Bytes, h.Inodes), at: time.Now()}
		searched := slices.ContainsFunc(top, func(t node.Holder) bool { return t.UID == h.UID })
		switch {
		case now.size < last.size && now.at.Sub(last.at) < time.Minute: // it may be being deleted
			continue
		case searched && now.at.Sub(last.searched) >= largest.SearchEvery, searched && now.size > 2*last.size:
			now.text, now.searched = m.largest.PodUsage(ctx, &m.last, h, short.Inodes), now.at
		case searched:
			continue
		default:
			now.text = view.PodUsage(h, short.Inodes, false)
		}
		m.set(h.UID, now)
	}
}

// Killed queues a container that is being killed. It does not block.
func (m *Memory) Killed(container string) {
	select {
	case m.kills <- container:
	default:
	}
}

// WatchKills notes what pods have when they are killed, until ctx ends. The kubelet may be evicting them
// for a limit, or for a shortage that has only just begun.
func (m *Memory) WatchKills(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case container := <-m.kills:
			h := mostOfPod(m.node.State(), container)
			if h.Bytes < leastKilledBytes || time.Since(m.of(h.UID).at) < time.Minute {
				continue
			}
			now := time.Now()
			m.set(h.UID, podUsage{text: m.largest.PodUsage(ctx, &m.last, h, false), size: h.Bytes, at: now, searched: now})
			m.node.WantPods(ctx, 0) // its status will say whether this is an eviction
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
