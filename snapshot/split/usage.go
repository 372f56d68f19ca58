package split

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"sync"
	"time"

	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/errdefs"
	bolt "go.etcd.io/bbolt"

	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/fsstats/walk"
	"github.com/cleave-cri/cleave/snapshot/split/fence"
	"github.com/cleave-cri/cleave/snapshot/split/rootdir"
)

// measuringAtOnce is how many snapshots of one root are measured concurrently. The
// roots are independent: one may hang.
const measuringAtOnce = 2

const (
	// newFor is how long a writable snapshot is new. Containers write much when they start: a
	// figure from before that, which is a few KB, would count for UsageMaxAge and until
	// containerd asks again.
	newFor = 30 * time.Second
	// newMaxAge is how old the figure of a new snapshot may be.
	newMaxAge = time.Second
)

// Usage returns the disk usage of a snapshot: of its whole folder, as `du` counts it,
// including the work folder, which has files that are being copied up (CTD-125).
// Vanishing files are no error. A layer is measured once, but at each call while it is
// being unpacked: that figure decides whether its pull is what fills a disk.
//
// For a writable snapshot it is the index's figure, if that is not older than
// UsageMaxAge, or if nothing has changed on the filesystem since. If it is older,
// Usage waits a moment for a new one, and then returns the old one: the index uses no
// more than its share of a core. A figure older than mayBeBehind is not returned; the
// snapshot is measured now, however long that takes.
//
// If a part can't be measured the result is an error and never a partial figure:
// containerd asks for a layer again after an error, and never after an answer
// (CTD-6).
func (s *Snapshotter) Usage(ctx context.Context, key string) (snapshots.Usage, error) {
	e, err := s.catalog.get(ctx, key)
	if err != nil {
		return snapshots.Usage{}, fmt.Errorf("usage of snapshot %q: %w", key, err)
	}
	what := subject{id: e.id, root: e.root, committed: e.info.Kind == snapshots.KindCommitted}
	var f figure
	switch {
	case what.committed:
		f, err = s.usageOfLayer(ctx, what)
	case what.root == fence.Image:
		f, err = s.meter.get(ctx, what, 0)
	case s.opts.UsageMaxAge > newMaxAge && time.Since(e.info.Created) < newFor:
		f, err = s.meter.get(ctx, what, newMaxAge)
	default:
		f, err = s.usageOf(ctx, what)
	}
	if err != nil {
		return snapshots.Usage{}, fmt.Errorf("usage of snapshot %q: %w", key, err)
	}
	return f.usage(), nil
}

// usageOfLayer returns the stored figure of a committed snapshot, or else measures it.
func (s *Snapshotter) usageOfLayer(ctx context.Context, what subject) (figure, error) {
	var rec record
	if err := s.db.read(ctx, func(_ context.Context, b *bolt.Bucket) (err error) {
		rec, _, err = getRecord(b, what.id)
		return err
	}); err != nil {
		return figure{}, err
	}
	if rec.Figure != nil {
		return *rec.Figure, nil
	}
	return s.meter.get(ctx, what, forever)
}

// usageOf returns the figure of a snapshot that can change.
func (s *Snapshotter) usageOf(ctx context.Context, what subject) (figure, error) {
	if s.opts.UsageMaxAge < 0 {
		return s.meter.get(ctx, what, s.opts.UsageMaxAge)
	}
	if f, ok := s.holder.fresh(ctx, what); ok {
		return f, nil
	}
	return s.meter.get(ctx, what, s.opts.UsageMaxAge)
}

func (f figure) usage() snapshots.Usage { return snapshots.Usage{Size: f.Bytes, Inodes: f.Inodes} }

// lastFigure returns the newest figure of a snapshot without a stored one, however old.
func (s *Snapshotter) lastFigure(what subject) (figure, bool) {
	f, known := s.meter.last(what)
	if h, ok := s.holder.last(what); ok && (!known || h.At.After(f.At)) {
		return h, true
	}
	return f, known
}

// measure measures a snapshot's folder, at full speed.
func (s *Snapshotter) measure(ctx context.Context, what subject) (figure, error) {
	return s.measureAt(ctx, what, walk.Options{})
}

// measureAt measures a snapshot's folder: by the kernel's count of its project if it
// has one, otherwise by a walk with these options. A figure always covers the whole
// folder. If there is time, which is when the entries per second are limited, and if
// the count has grown much, the kernel's count is compared with a walk.
func (s *Snapshotter) measureAt(ctx context.Context, what subject, opt walk.Options) (figure, error) {
	root, err := s.gate.Root(what.root)
	if err != nil {
		return figure{}, err
	}
	if s.projects == nil || what.root != fence.Container || what.committed {
		return s.walkFolder(ctx, root, what, opt)
	}
	before, counted := s.projects.usage(root, what.id)
	if counted && opt.EntriesPerSecond == 0 && !s.projects.grown(what.id, before.Bytes) {
		return before, nil
	}
	walked, err := s.walkFolder(ctx, root, what, opt)
	if err != nil || !counted {
		return walked, err
	}
	after, counted := s.projects.usage(root, what.id)
	if !counted {
		return walked, nil
	}
	dir, err := root.Open(idDir(what.id))
	if err != nil {
		return walked, nil // it was removed meanwhile
	}
	defer dir.Close() //nolint:errcheck // only looked at
	if s.projects.judge(ctx, what.id, rootdir.FDPath(dir)+"/.", walked.Bytes, min(before.Bytes, after.Bytes), max(before.Bytes, after.Bytes)) {
		return after, nil
	}
	return walked, nil
}

// walkFolder measures a snapshot's folder by a walk.
func (s *Snapshotter) walkFolder(ctx context.Context, root *rootdir.Root, what subject, opt walk.Options) (figure, error) {
	dir, err := root.Open(idDir(what.id))
	if errors.Is(err, fs.ErrNotExist) {
		return figure{}, classed(errdefs.ErrNotFound, "its folder is gone: %w", err)
	}
	if err != nil {
		return figure{}, err
	}
	defer dir.Close() //nolint:errcheck // only read
	// The open folder is addressed through /proc, so that a root that was swapped
	// meanwhile is not measured instead.
	usage, err := s.opts.walk(ctx, rootdir.FDPath(dir)+"/.", opt)
	if err != nil {
		return figure{}, err
	}
	if usage.Partial {
		return figure{}, classed(errdefs.ErrUnavailable, "%d files or folders of it can't be read, so what it takes is not known: %w", usage.Unreadable, errors.Join(usage.Errors...))
	}
	return figure{Bytes: usage.Bytes, Inodes: usage.Inodes, At: usage.Finished, started: usage.Started, how: index.Walked}, nil
}

// subject identifies what is measured. A snapshot before and after its commit are two
// subjects: an earlier figure may lack the last writes.
type subject struct {
	id        string
	root      fence.Role
	committed bool
}

// forever is an age that no figure reaches.
const forever = time.Duration(1<<63 - 1)

// errAbandoned is the error for callers that wait for a measurement whose first
// caller cancelled before it began.
var errAbandoned = errors.New("no caller waits for the measurement any more")

// meter answers from memory, and runs at most one measurement of each subject at a time.
type meter struct {
	measure func(context.Context, subject) (figure, error)
	jobs    map[fence.Role]chan job

	mu      sync.Mutex
	figures map[subject]figure  // guarded by mu
	flights map[subject]*flight // guarded by mu
}

// flight is a measurement with waiting callers.
type flight struct {
	done   chan struct{} // closed when figure and err are there
	figure figure
	err    error
}

type job struct {
	subject subject
	flight  *flight
}

func newMeter(measure func(context.Context, subject) (figure, error)) *meter {
	m := &meter{measure: measure, jobs: map[fence.Role]chan job{}, figures: map[subject]figure{}, flights: map[subject]*flight{}}
	for _, role := range fence.Roles() {
		m.jobs[role] = make(chan job)
	}
	return m
}

// get returns a figure that is not older than maxAge. It waits as long as ctx.
func (m *meter) get(ctx context.Context, what subject, maxAge time.Duration) (figure, error) {
	for {
		m.mu.Lock()
		if f, ok := m.figures[what]; ok && time.Since(f.At) <= maxAge {
			m.mu.Unlock()
			return f, nil
		}
		fl, running := m.flights[what]
		if !running {
			fl = &flight{done: make(chan struct{})}
			m.flights[what] = fl
		}
		m.mu.Unlock()
		if !running {
			select {
			case m.jobs[what.root] <- job{what, fl}:
			case <-ctx.Done():
				m.land(what, fl, figure{}, errAbandoned)
				return figure{}, ctx.Err()
			}
		}
		select {
		case <-fl.done:
			if !errors.Is(fl.err, errAbandoned) {
				return fl.figure, fl.err
			}
		case <-ctx.Done():
			return figure{}, ctx.Err()
		}
	}
}

// run measures snapshots of one root until ctx ends.
func (m *meter) run(ctx context.Context, role fence.Role) {
	for {
		select {
		case <-ctx.Done():
			return
		case j := <-m.jobs[role]:
			f, err := m.measure(ctx, j.subject)
			m.land(j.subject, j.flight, f, err)
		}
	}
}

// land ends a flight. Its figure is stored unless the subject was forgotten.
func (m *meter) land(what subject, fl *flight, f figure, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	fl.figure, fl.err = f, err
	if m.flights[what] == fl {
		delete(m.flights, what)
		if err == nil {
			m.figures[what] = f
		}
	}
	close(fl.done)
}

// forget drops everything known of an ID; the result of a measurement in progress is not stored
// either.
func (m *meter) forget(id string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, root := range fence.Roles() {
		for _, committed := range []bool{false, true} {
			what := subject{id: id, root: root, committed: committed}
			delete(m.figures, what)
			delete(m.flights, what)
		}
	}
}

// last returns the last figure, however old.
func (m *meter) last(what subject) (figure, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f, ok := m.figures[what]
	return f, ok
}
