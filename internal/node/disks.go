package node

import (
	"context"
	"maps"
	"sync"
	"sync/atomic"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
	"github.com/cleave-cri/cleave/proxy/unixsock"
)

// filesystems asks the kernel; fsstats.Prober implements it.
type filesystems interface {
	FilesystemOf(path string) (fsstats.Filesystem, error)
	Resolve(paths map[fsstats.Role]string) (fsstats.Layout, error)
	Locate(path string) (fsstats.Place, error)
	Mounts(pid int, do func(fsstats.Mount)) error
}

// layouts keeps the roles' places up to date; fsstats.Watcher implements it.
type layouts interface {
	SetPaths(paths map[fsstats.Role]string)
	View() *fsstats.View
	Moved() <-chan struct{}
	Refresh(ctx context.Context)
	Run(ctx context.Context) error
	Close() error
}

// disks knows the node's filesystems.
type disks struct {
	filesystems filesystems
	// layouts is nil where the mount table is not watched; watched says that it is kept up to date.
	layouts layouts
	watched atomic.Bool
	// seen gets the kernel's answers about filesystems, whichever caller has asked.
	seen func(fsstats.Filesystem)

	mu sync.Mutex
	// places are the filesystems that the index knows; guarded by mu.
	places map[index.FS]fsstats.Filesystem
	// polls are the last ones, by path; guarded by mu.
	polls map[string]poll
}

// fsOf names a filesystem for the index.
func fsOf(f fsstats.Filesystem) index.FS { return index.FS(f.ID()) }

// space returns the usage of a path's filesystem, for the index.
func (d *disks) space(path string) (index.Space, error) {
	f, err := d.filesystemOf(path)
	if err != nil {
		return index.Space{}, unixsock.Shortage(err)
	}
	d.note(f)
	return spaceOf(f), nil
}

func spaceOf(f fsstats.Filesystem) index.Space {
	s := index.Space{FS: fsOf(f), UsedBytes: clamp.Int64(f.UsedBytes), At: f.MeasuredAt}
	if used, ok := f.InodesUsed(); ok {
		s.UsedInodes = new(clamp.Int64(used))
	}
	return s
}

// note keeps the newest figures of a filesystem.
func (d *disks) note(f fsstats.Filesystem) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.places[fsOf(f)] = f
}

// noted is the newest that note has of a filesystem.
func (d *disks) noted(f fsstats.Filesystem) (_ fsstats.Filesystem, ok bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	f, ok = d.places[fsOf(f)]
	return f, ok
}

// refresh has all roles measured now. It does not wait for one that is slow.
func (d *disks) refresh(ctx context.Context) {
	if d.watched.Load() {
		d.layouts.Refresh(ctx)
	}
}

// filesystemOf asks the kernel for the filesystem of a path, now.
func (d *disks) filesystemOf(path string) (fsstats.Filesystem, error) {
	d.mu.Lock()
	delete(d.polls, path)
	d.mu.Unlock()
	f, err := d.filesystems.FilesystemOf(path)
	if err == nil {
		d.seen(f)
	}
	return f, err
}

// layoutOf is the newest known place of each of a survey's roles, and the roles
// that do not answer.
func (d *disks) layoutOf(s *survey) (good fsstats.Layout, stuck []fsstats.Standing) {
	if !d.watched.Load() {
		return s.layout, nil
	}
	v := d.layouts.View()
	for role, path := range s.paths {
		if path == "" {
			continue
		}
		standing, ok := v.Standing(role)
		if !ok || standing.Configured != path || standing.Last == nil && standing.Problem == nil {
			return s.layout, nil // the watcher has not looked at these paths yet
		}
		if standing.Problem != nil {
			stuck = append(stuck, standing)
		}
	}
	return v.LastGood, stuck
}

// known are all filesystems that figures may be on, as last seen.
func (d *disks) known(s *survey) map[index.FS]fsstats.Filesystem {
	d.mu.Lock()
	defer d.mu.Unlock()
	out := maps.Clone(d.places)
	for _, p := range s.layout.Places {
		out[fsOf(p.Filesystem)] = p.Filesystem
	}
	for _, f := range s.lookUp().filesystems {
		keepNewer(out, f)
	}
	return out
}

// keepNewer adds a filesystem's figures unless newer ones are known.
func keepNewer(known map[index.FS]fsstats.Filesystem, f fsstats.Filesystem) {
	if fs := fsOf(f); known[fs].MeasuredAt.Before(f.MeasuredAt) {
		known[fs] = f
	}
}
