// Package logspeed says how large a container's log can get between two looks of the kubelet
// (LOG-12), at the speed at which this node's containers write. It only reads lengths of files,
// and so is the first to see a quiet log begin to flood.
package logspeed

import (
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/cleave-cri/cleave/internal/node"
)

const (
	// period is the time between two samples unless the node is at rest: below the kubelet's shortest interval (LOG-2), so
	// that some have no rotation between them.
	period = 2 * time.Second
	// window is how long a peak counts at least; it is forgotten after twice that.
	window = 10 * time.Minute
)

// Speed is the recent peak of a running container's log.
type Speed struct {
	// Container is namespace/pod/container.
	Container      string
	BytesPerSecond int64
}

// Meter measures speeds. The zero value is ready to use.
type Meter struct {
	speeds atomic.Pointer[[]Speed]
	// logs are by container ID; only Run uses them.
	logs map[string]*log
}

type log struct {
	name, path string
	podUID     string
	last       fs.FileInfo
	at, since  time.Time
	// peak is of the window that began at since, before of the one before it.
	peak, before int64
}

// Speeds are those of the containers that write logs. It does not block.
func (m *Meter) Speeds() []Speed {
	if s := m.speeds.Load(); s != nil {
		return *s
	}
	return nil
}

// GrewFunc is told by how many bytes a container's log has grown since the last sample.
type GrewFunc func(podUID, container string, bytes int64)

// Run measures until ctx ends. It may hang on a disk.
func (m *Meter) Run(ctx context.Context, state func() *node.State, grew GrewFunc) {
	for s := state(); s.AwaitNext(ctx, period); {
		if s = state(); s.Folders.LogRoot != "" {
			m.sample(s.Folders.LogRoot, s.Workloads, time.Now(), grew)
		}
	}
}

func (m *Meter) sample(root string, w node.Workloads, now time.Time, grew GrewFunc) {
	logs := make(map[string]*log, len(m.logs))
	var speeds []Speed
	for _, c := range w.Containers {
		if !c.Running {
			continue
		}
		l := m.logs[c.ID]
		if l == nil || l.path == "" && now.Sub(l.at) > time.Minute {
			l = find(root, w, c, now)
		}
		logs[c.ID] = l
		if grown := l.sample(now); grown > 0 {
			grew(l.podUID, c.Name, grown)
		}
		if speed := max(l.peak, l.before); speed > 0 {
			speeds = append(speeds, Speed{l.name, speed})
		}
	}
	m.logs = logs
	m.speeds.Store(&speeds)
}

// find finds a running container's log: the one with the highest number of restarts.
func find(root string, w node.Workloads, c node.Container, now time.Time) *log {
	l := &log{at: now}
	for _, s := range w.Sandboxes {
		if s.ID != c.SandboxID {
			continue
		}
		l.podUID = s.UID
		dir, highest := filepath.Join(root, s.Namespace+"_"+s.Name+"_"+s.UID, c.Name), -1
		entries, _ := os.ReadDir(dir) //nolint:errcheck // then it has no path, and is looked for again
		for _, e := range entries {
			number, _, _ := strings.Cut(e.Name(), ".log")
			if n, err := strconv.Atoi(number); err == nil && n > highest {
				highest, l.name, l.path = n, s.Namespace+"/"+s.Name+"/"+c.Name, filepath.Join(dir, number+".log")
			}
		}
	}
	return l
}

// sample reads the log's length, and returns by how much it has grown.
func (l *log) sample(now time.Time) (grown int64) {
	if now.Sub(l.since) >= window {
		l.before, l.peak, l.since = l.peak, 0, now
	}
	if info, err := os.Lstat(l.path); err == nil {
		if l.last != nil {
			grown = info.Size() // at least that, after a rotation
			if os.SameFile(l.last, info) {
				grown -= l.last.Size()
			}
			l.peak = max(l.peak, int64(float64(grown)/now.Sub(l.at).Seconds()))
		}
		l.last, l.at = info, now
	}
	return grown
}
