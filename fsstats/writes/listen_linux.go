package writes

import (
	"maps"
	"os"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// mostListened bounds the groups that stay open for one disk: other programs of the host need some, too.
	mostListened = 16
	// mostQueued is how many events the kernel keeps for a group (fanotify(7)).
	mostQueued = 16_384
)

// Listener has the kernel keep a list of the files that containers write through their mounts, so that a burst between
// two traces has a writer, too. Nothing wakes for a write. What it can't listen to is left to [Disk.Trace].
// The zero value is ready. One goroutine uses it, except for Start.
type Listener struct {
	groups map[string]listened // by container

	mu sync.Mutex
	// started are the groups that Collect has not taken yet; guarded by mu, like closed.
	started map[string]listened
	closed  bool
}

type listened struct {
	group int
	// keep is until when it stays open without being among the mounts.
	keep time.Time
	// partial says that one of the mounts could not be listened to.
	partial bool
}

// listen opens a group for those of some mounts that are a container's.
func listen(container string, mounts []Mount) (l listened, err error) {
	// Linux 5.13 brought that folder, and a hash of queued events. Before, each write searches the whole queue.
	if _, err = os.Stat("/proc/sys/fs/fanotify"); err == nil {
		l.group, err = newGroup()
	}
	for _, m := range mounts {
		if err == nil && m.Container == container && l.mark(m) != nil {
			l.partial = true
		}
	}
	return l, err
}

func (l listened) mark(m Mount) error {
	dir, err := m.open()
	if err != nil {
		return err
	}
	defer unix.Close(dir) //nolint:errcheck // opened with O_PATH
	return unix.FanotifyMark(l.group, unix.FAN_MARK_ADD|unix.FAN_MARK_MOUNT, unix.FAN_MODIFY, dir, ".")
}

func (l listened) close() {
	_ = unix.Close(l.group) //nolint:errcheck // only read
}

// Start listens to a container that is about to run. Its mounts need not be passed to Collect for a while.
func (l *Listener) Start(container string, mounts []Mount, while time.Duration) {
	opened, err := listen(container, mounts)
	if err != nil {
		return
	}
	l.mu.Lock()
	_, twice := l.started[container]
	fits := !twice && !l.closed && len(l.started) < mostListened
	if opened.keep = time.Now().Add(while); fits {
		if l.started == nil {
			l.started = map[string]listened{}
		}
		l.started[container] = opened
	}
	l.mu.Unlock()
	if !fits {
		opened.close()
	}
}

// adopt takes over the groups of Start; with last, Start opens no more.
func (l *Listener) adopt(last bool) {
	l.mu.Lock()
	started := l.started
	l.started, l.closed = nil, last
	l.mu.Unlock()
	if l.groups == nil {
		l.groups = map[string]listened{}
	}
	for container, g := range started {
		if _, twice := l.groups[container]; twice {
			g.close()
		} else {
			l.groups[container] = g
		}
	}
}

// Collect notes the writes since its last call, and from now on listens to these mounts, or to as many of the first as fit.
func (l *Listener) Collect(d Disk, f *Files, mounts []Mount) {
	f.collectedAt = time.Now()
	if l.adopt(false); len(l.groups) > 0 {
		l.read(d, f)
	}
	wanted := slices.DeleteFunc(l.Containers(), func(c string) bool { return time.Now().After(l.groups[c].keep) })
	for _, m := range mounts {
		if !slices.Contains(wanted, m.Container) {
			wanted = append(wanted, m.Container)
		}
	}
	wanted = wanted[:min(len(wanted), mostListened)]
	l.closeAllBut(wanted)
	for _, container := range wanted {
		if _, open := l.groups[container]; !open {
			if g, err := listen(container, mounts); err == nil {
				l.groups[container] = g
			}
		}
	}
}

func (l *Listener) read(d Disk, f *Files) {
	t, err := d.newTrace(f)
	if err != nil {
		return
	}
	defer t.close()
	buffer := make([]byte, 4096)
	for _, container := range l.Containers() {
		for left, n := mostQueued, 1; left > 0 && n > 0; left -= n {
			n = readEvents(l.groups[container].group, buffer, func(e event) { t.add(e, Writer{Container: container}) })
		}
	}
}

// Containers are those that it listens to.
func (l *Listener) Containers() []string { return slices.Sorted(maps.Keys(l.groups)) }

// Heard are those of them of which it listens to every mount.
func (l *Listener) Heard() []string {
	return slices.DeleteFunc(l.Containers(), func(c string) bool { return l.groups[c].partial })
}

// Close ends all listening.
func (l *Listener) Close() {
	l.adopt(true)
	l.closeAllBut(nil)
}

func (l *Listener) closeAllBut(wanted []string) {
	for container, g := range l.groups {
		if !slices.Contains(wanted, container) {
			g.close()
			delete(l.groups, container)
		}
	}
}
