package node

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/hint"
	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/fsstats/writes"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
	"github.com/cleave-cri/cleave/internal/lib/wait"
)

// trackers has a tracker for each filesystem, so that one that hangs delays no other.
type trackers struct {
	mu sync.Mutex
	// ctx ends them; nil until they may start.
	ctx context.Context       //nolint:containedctx // they start later, one by one
	all map[index.FS]*tracker // guarded by mu
}

// tracker finds out who writes to a filesystem outside of the folders that have an owner. It rests
// unless that usage changes.
type tracker struct {
	o    *Observer
	fs   index.FS
	wake chan struct{}
	// stop is nil until it runs.
	stop context.CancelFunc
	// woken is the usage at which it was last woken, and mounted are the hostPaths then; guarded by trackers.mu.
	woken   amount
	mounted []writes.Mount
	// created are new containers with a hostPath on it; guarded by trackers.mu.
	created map[string]time.Time
	// wanted asks for a search; entries are its results.
	wanted  atomic.Bool
	entries atomic.Pointer[Ledger]

	// Only its goroutine uses these.
	written  written
	pace     pace
	budget   measureBudget
	listener writes.Listener
	// heard are the containers whose writes up to heardAt were all known at the last measurement.
	heard   []string
	heardAt time.Time
	// dirty is the size of the node's dirty pages at the last poll.
	dirty int64
	// problem is why the last trace failed.
	problem string
}

// start lets trackers run until ctx ends.
func (ts *trackers) start(ctx context.Context) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	ts.ctx = ctx
}

// follow starts and ends trackers as filesystems come and go, and wakes those whose usage has changed.
func (ts *trackers) follow(o *Observer, s *State) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	if ts.ctx == nil || !s.Listed || len(s.Host.Mounts) == 0 {
		return
	}
	all := make(map[index.FS]*tracker, len(ts.all))
	for _, p := range s.Layout.Places {
		fs, device := fsOf(p.Filesystem), p.Filesystem.Device
		if all[fs] != nil || !tracked(s, p) {
			continue
		}
		t, now := ts.all[fs], unindexed(p.Filesystem, s.Accounts[device])
		if t == nil {
			t = newTracker(o, fs)
		}
		if t.stop == nil {
			t.woken, t.pace, t.budget = now, pace{traced: now, searched: now, moved: now}, measureBudget{}
			var ctx context.Context
			ctx, t.stop = context.WithCancel(ts.ctx)
			go t.run(ctx) // not waited for: it may hang on its disk
		}
		mounts := t.mounts(s, device)
		if all[fs] = t; now.differs(t.woken, stepOf(p.Filesystem)) || !slices.Equal(mounts, t.mounted) || t.outlived() {
			t.woken, t.mounted = now, mounts
			wait.Wake(t.wake)
		}
	}
	for fs, t := range ts.all {
		if all[fs] == nil && t.stop != nil {
			t.stop()
		}
	}
	ts.all = all
}

// outlived says whether an entry still names a pod that has ended.
func (t *tracker) outlived() bool {
	l, known := t.entries.Load(), t.o.surveyed.Load().lookUp()
	return l != nil && slices.ContainsFunc(*l, func(e Entry) bool { return e.Owner.UID != "" && !known.runs(e.Owner.UID) })
}

func newTracker(o *Observer, fs index.FS) *tracker {
	return &tracker{o: o, fs: fs, wake: make(chan struct{}, 1), created: map[string]time.Time{}}
}

// tracked says whether a filesystem gets a tracker. One that is a volume does not: the kubelet must be able to unmount it
// at any time.
func tracked(s *State, p fsstats.Place) bool {
	return p.Role != fsstats.Volume || slices.ContainsFunc(s.Host.volumes, func(v *volume) bool { return !v.whole && v.spot.Device == p.Filesystem.Device })
}

// entries are the results of all trackers.
func (ts *trackers) entries() (out Ledger) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	for _, t := range ts.all {
		if l := t.entries.Load(); l != nil {
			out = append(out, *l...)
		}
	}
	return out
}

// Investigate has the writers of a short filesystem searched for, even if it no longer changes. It does not
// block.
func (o *Observer) Investigate(device string) {
	for _, p := range o.State().Layout.Places {
		o.trackers.mu.Lock()
		t := o.trackers.all[fsOf(p.Filesystem)]
		o.trackers.mu.Unlock()
		if t != nil && p.Filesystem.Device.String() == device {
			t.wanted.Store(true)
			wait.Wake(t.wake)
		}
	}
}

// place is the tracker's filesystem in a state.
func (t *tracker) place(s *State) (p fsstats.Place, ok bool) {
	i := slices.IndexFunc(s.Layout.Places, func(p fsstats.Place) bool { return fsOf(p.Filesystem) == t.fs })
	if i < 0 {
		return p, false
	}
	return s.Layout.Places[i], true
}

func (t *tracker) run(ctx context.Context) {
	defer func() {
		if r := recover(); r != nil {
			t.o.log.Error("writers are no longer tracked, report this as a bug of cleave", zap.String("filesystem", string(t.fs)), zap.Any("panic", r))
		}
	}()
	defer t.listener.Close()
	if _, saved := t.o.saved.Saved().Writers[t.fs]; saved {
		wait.Wake(t.wake)
	}
	for measured := time.Now(); ; {
		rest := restingEvery
		if p, ok := t.place(t.o.State()); ok && t.poll(p) {
			rest = wait.Beat(publishPeriod)
		}
		select {
		case <-ctx.Done():
			return
		case <-t.wake:
		case <-time.After(rest):
			if t.collect(t.o.State()); t.written.files.Empty() && len(t.written.deleted) == 0 || time.Since(measured) < max(restingEvery, calmRest*t.budget.cost) {
				continue
			}
		}
		for woken, more := time.Now(), true; more; {
			if more = t.step(ctx); t.pace.movedAt.After(woken) {
				t.o.saved.SaveSoon()
			}
		}
		measured = time.Now()
	}
}

// poll checks a filesystem whose growth would otherwise be noticed late, and says whether this one
// needs polling.
func (t *tracker) poll(p fsstats.Place) (needed bool) {
	if needed = p.Role.Further() && !t.indexed(); needed {
		_, _ = t.o.disks.space(p.Path) //nolint:errcheck // the survey reports it
	}
	if !p.Filesystem.FreesAtCommit() {
		return needed
	}
	// btrfs does not count new data as used until writeback, so watch the dirty pages.
	if dirty, ok := hint.Dirty(); ok {
		if clamp.Int64(dirty)-t.dirty >= stepOf(p.Filesystem).bytes {
			t.pace.keepTracing(time.Now().Add(traceFor))
			wait.Wake(t.wake)
		}
		t.dirty = clamp.Int64(dirty)
	}
	return true
}

// indexed says whether the index has a folder on the filesystem.
func (t *tracker) indexed() bool {
	return slices.ContainsFunc(t.o.State().Ledger, func(e Entry) bool { return e.FS == t.fs && e.Part.Path != "" })
}

// step works for about a second, and says whether there is more to do.
func (t *tracker) step(ctx context.Context) (more bool) {
	began, s := time.Now(), t.o.State()
	place, ok := t.place(s)
	if !ok {
		return false
	}
	f, err := t.o.FilesystemOf(place.Path)
	if err != nil || fsOf(f) != t.fs {
		return false
	}
	if place.Role.Further() {
		t.o.disks.note(f)
	}
	disk, step, usage := s.Host.Disk(f.Device), stepOf(f), unindexed(f, s.Accounts[f.Device])
	if disk.NewAfter = t.newContainers(); len(disk.NewAfter) > 0 {
		t.pace.keepTracing(began.Add(traceRound / 2))
		t.o.Wanted()
	}
	for _, p := range s.Host.HostPaths {
		c := p.Container
		if disk.NewAfter[c.ID] = c.CreatedAt; slices.Contains(t.heard, c.ID) && t.heardAt.After(c.CreatedAt) {
			disk.NewAfter[c.ID] = t.heardAt
		}
	}
	measured := t.restoreWriters(ctx, s, disk, step) || t.refresh(ctx, s, disk)
	if t.written.unproved.exceeds(amount{}, step) { // another writer may have joined, or one that maps its files
		t.written.unproved = amount{}
		t.pace.keepTracing(began.Add(traceFor))
		t.wanted.Store(true)
	}
	if f.InodesTotal == nil {
		t.written.explained.inodes = 0
	}
	unexplained := usage.minus(t.written.explained)
	if t.pace.note(began, usage, unexplained, step, measured) {
		t.o.Wanted() // it may be a new container's
	}
	if began.After(t.pace.nextSearch) && (t.wanted.Swap(false) || t.pace.searchOverdue(began) || len(t.written.deleted) > 0) {
		cost := index.CostOf(func() { t.searchOpen(ctx, s, disk) })
		ended := time.Now()
		measured = t.refresh(ctx, s, disk)
		t.pace.noteSearch(ended, cost, usage.minus(t.written.explained))
	}
	trace, more := t.pace.next(began, unexplained, measured)
	if trace {
		t.trace(ctx, s, disk, traceRound)
	}
	return more && wait.For(ctx, traceRound-time.Since(began), nil)
}

// refresh measures the known files and publishes them, and says whether that was all of them.
func (t *tracker) refresh(ctx context.Context, s *State, disk writes.Disk) (measured bool) {
	all, active := t.budget.allows(time.Now())
	if !all && !active {
		return false
	}
	var entries Ledger
	began := time.Now()
	cost := index.CostOf(func() {
		t.collect(s)
		entries = t.written.measure(ctx, t.o.surveyed.Load().lookUp(), s.Host, disk, t.fs, all)
		if all && ctx.Err() == nil {
			t.saveWriters(disk.Device)
		}
	})
	if t.budget.spend(time.Now(), cost, all); all {
		t.heard, t.heardAt = t.listener.Containers(), began.Add(-traceRound) // a write is reported at its end
	}
	if old := t.entries.Swap(&entries); len(entries) > 0 || old != nil && len(*old) > 0 {
		wait.Wake(t.o.news)
	}
	return all
}

// mounts are the hostPaths of running containers on a disk, the newest containers first.
func (t *tracker) mounts(s *State, device fsstats.Device) (mounts []writes.Mount) {
	for _, p := range slices.SortedStableFunc(slices.Values(s.Host.HostPaths), func(a, b HostPath) int {
		return cmp.Or(b.Container.CreatedAt.Compare(a.Container.CreatedAt), cmp.Compare(a.Container.ID, b.Container.ID))
	}) {
		if pid, ok := t.o.meter.tasks.FirstOf(p.Container.ID); ok && p.Spot.Device == device {
			mounts = append(mounts, writes.Mount{Container: p.Container.ID, PID: pid, Path: p.At})
		}
	}
	return mounts
}

// collect notes what containers have written since the last call, on the disks for which pods are evicted.
func (t *tracker) collect(s *State) {
	if p, ok := t.place(s); ok && t.o.once == nil && !p.Role.Further() {
		t.listener.Collect(s.Host.Disk(p.Filesystem.Device), &t.written.files, t.mounts(s, p.Filesystem.Device))
	}
}

// trace traces the disk's writes for a while.
func (t *tracker) trace(ctx context.Context, s *State, disk writes.Disk, while time.Duration) {
	disk.EmptyFiles = t.pace.emptyFiles
	err := disk.Trace(ctx, &t.written.files, t.mounts(s, disk.Device), while)
	if problem := fmt.Sprint(err); err != nil && problem != t.problem {
		t.problem = problem
		t.o.log.Warn("writes are not traced, writers are found by their open files only", zap.Error(err))
	}
}

// searchOpen looks for the writers that no trace has seen, by their open files.
func (t *tracker) searchOpen(ctx context.Context, s *State, disk writes.Disk) {
	containers, ofHost := holdersOf(s.Workloads, t.o.Processes)
	disk.Heard = t.listener.Heard()
	disk.AddOpenFiles(ctx, &t.written.files, ofHost, "/", "/")
	for _, p := range s.Host.HostPaths {
		if p.Spot.Device == disk.Device {
			disk.AddOpenFiles(ctx, &t.written.files, t.o.Processes(p.Container.ID), p.Path, p.At)
		}
	}
	before := t.written.deleted
	t.written.deleted = deletedOn(ctx, disk, containers, ofHost)
	place, _ := t.place(s)
	for holder, files := range t.written.deleted {
		if files.Bytes-before[holder].Bytes >= stepOf(place.Filesystem).bytes && !t.o.once.measuring() {
			t.o.meter.index.Hurry(t.fs) // it may still count them in their folders
		}
	}
}
