package node

import (
	"sync"
	"time"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/index"
)

// pollShared is how long one answer about a disk serves the loops that poll it: the observer, the index and the controller
// all wake on the full second.
const pollShared = 20 * time.Millisecond

// poll is one question about a path's filesystem.
type poll struct {
	at     time.Time
	answer func() (fsstats.Filesystem, error)
}

// poll is FilesystemOf for a role's path, shared with the other loops.
func (d *disks) poll(path string) (fsstats.Filesystem, error) {
	d.mu.Lock()
	p := d.polls[path]
	if time.Since(p.at) >= pollShared {
		p = poll{time.Now(), sync.OnceValues(func() (fsstats.Filesystem, error) {
			f, err := d.filesystems.FilesystemOf(path)
			if err == nil {
				d.seen(f)
				d.note(f)
			}
			return f, err
		})}
		d.polls[path] = p
	}
	d.mu.Unlock()
	return p.answer()
}

// polledPath is the path by which a filesystem is polled: that of its first usual role.
func polledPath(l fsstats.Layout, fs index.FS) (path string, ok bool) {
	for _, p := range l.Places {
		if !p.Role.Further() && fsOf(p.Filesystem) == fs {
			return p.Path, true
		}
	}
	return "", false
}

// polled is [index.Options.Polled].
func (o *Observer) polled(fs index.FS) (index.Space, bool) {
	s := o.State()
	path, ok := polledPath(s.Layout, fs)
	if !ok || len(s.Stuck) > 0 {
		return index.Space{}, false
	}
	f, err := o.disks.poll(path)
	return spaceOf(f), err == nil && fsOf(f) == fs
}

// Polling is the node for a loop that polls its disks. A figure may be from a moment before it was asked for, but not
// from before an answer of FilesystemOf, by which a deletion measures what it has freed.
func (o *Observer) Polling() Live { return Live{Source: polling{o}, Kubernetes: o.kubernetes} }

type polling struct{ *Observer }

func (p polling) FilesystemOf(path string) (fsstats.Filesystem, error) { return p.disks.poll(path) }
