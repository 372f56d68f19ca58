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
	"github.com/cleave-cri/cleave/internal/clamp"
	"github.com/cleave-cri/cleave/internal/wait"
)

const (
	// traceRound is how long one trace lasts. Traces go on for traceFor after growth that nothing
	// explains, and while known writers go on there is one every traceEvery: others may have joined.
	traceRound, traceFor, traceEvery = time.Second, 4 * time.Second, 30 * time.Second
	// staleFor is how long after a trace the next one waits for known files to be measured.
	staleFor = 10 * time.Second
	// calmAfter is how long a disk has to stay the same for its tracker to rest. It then measures
	// every restingEvery.
	calmAfter, restingEvery = 5 * time.Second, time.Minute
	// searchAfter is how long growth has to stay unexplained before open files are
	// searched for it, searchEvery the shortest time between two such searches.
	searchAfter, searchEvery = 2 * time.Second, 10 * time.Second
	// measureRest and searchRest are the pauses after that work, as multiples of its processor time.
	// With the traces that is less than a twentieth of a core. calmRest is the pause after measuring a
	// disk that does not change.
	measureRest, searchRest, calmRest = 80, 100, 5000
	// emptyBytes is the mean size below which new files count as empty.
	emptyBytes = 512
)

// amount is space and inodes.
type amount struct{ bytes, inodes int64 }

func (a amount) plus(b amount) amount { return amount{a.bytes + b.bytes, a.inodes + b.inodes} }

func (a amount) minus(b amount) amount { return amount{a.bytes - b.bytes, a.inodes - b.inodes} }

func (a amount) atMost(b amount) amount {
	return amount{min(a.bytes, b.bytes), min(a.inodes, b.inodes)}
}

func (a amount) atLeast(b amount) amount {
	return amount{max(a.bytes, b.bytes), max(a.inodes, b.inodes)}
}

// exceeds says whether a is at least a step above b, in either unit.
func (a amount) exceeds(b, step amount) bool {
	return a.bytes-b.bytes >= step.bytes || a.inodes-b.inodes >= step.inodes
}

func (a amount) differs(b, step amount) bool { return a.exceeds(b, step) || b.exceeds(a, step) }

// usedOf is what is used of a filesystem, with no inodes where the kernel counts none.
func usedOf(f fsstats.Filesystem) amount {
	inodes, _ := f.InodesUsed()
	return amount{clamp.Int64(f.UsedBytes), clamp.Int64(inodes)}
}

// usedBeyond is what some owners leave of that.
func usedBeyond(f fsstats.Filesystem, owned amount) amount {
	if _, counted := f.InodesUsed(); !counted {
		owned.inodes = 0
	}
	return usedOf(f).minus(owned)
}

// stepOf is the least change of a filesystem that counts: a two-hundredth of it, up to a limit.
func stepOf(f fsstats.Filesystem) amount {
	step := amount{max(min(clamp.Int64(f.CapacityBytes/200), 16<<20), 64<<10), 2000}
	if f.InodesTotal != nil {
		step.inodes = max(min(clamp.Int64(*f.InodesTotal/200), step.inodes), 16)
	}
	return step
}

// unindexed is what is used of a filesystem outside of the index's folders.
func unindexed(f fsstats.Filesystem, a Account) amount {
	var indexed amount
	for _, c := range a.Classes {
		if c.Class != ClassHostPath && c.Class != ClassHost && c.Class != ClassHostOpen {
			indexed = indexed.plus(amount{clamp.Int64(c.Bytes), clamp.Int64(c.Inodes)})
		}
	}
	return usedBeyond(f, indexed)
}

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
	written
	pace
	listener writes.Listener
	// heard are the containers whose writes up to heardAt were all known at the last measurement.
	heard []string
}

// pace is when a tracker does what.
type pace struct {
	// traced and searched are the unexplained usage up to which that was done, moved the last usage
	// that differed from the one before.
	traced, searched, moved amount
	movedAt, tracedAt       time.Time
	traceUntil              time.Time
	// recent is the unexplained usage in the last steps, the newest last.
	recent []amount
	// unexplainedAt is since when there is more unexplained usage than was searched for.
	unexplainedAt           time.Time
	nextMeasure, nextSearch time.Time
	heardAt                 time.Time
	// nextActive is when active folders may be measured again, while measuring all of them rests.
	nextActive time.Time
	// cost is the processor time of the last measurement.
	cost time.Duration
	// dirty is the size of the node's dirty pages at the last poll.
	dirty int64
	// emptyFiles says that the last unexplained growth was of inodes, with hardly any bytes.
	emptyFiles bool
}

// followDown lowers the marks to the most that was unexplained in the last steps: freed space must not hide the
// next writer. A shorter dip is only the index catching up.
func (p *pace) followDown(unexplained amount) {
	const steps = 3
	if p.recent = append(p.recent, unexplained); len(p.recent) < steps {
		return
	}
	for _, earlier := range p.recent {
		unexplained = unexplained.atLeast(earlier)
	}
	p.traced, p.searched, p.recent = p.traced.atMost(unexplained), p.searched.atMost(unexplained), p.recent[1:]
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
			t.woken, t.pace = now, pace{traced: now, searched: now, moved: now}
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
			if t.collect(t.o.State()); t.files.Empty() && len(t.deleted) == 0 || time.Since(measured) < max(restingEvery, calmRest*t.cost) {
				continue
			}
		}
		for t.step(ctx) {
		}
		measured = time.Now()
	}
}

// poll checks a filesystem whose growth would otherwise be noticed late, and says whether this one
// needs polling.
func (t *tracker) poll(p fsstats.Place) (needed bool) {
	if needed = p.Role.Further() && !t.indexed(); needed {
		_, _ = t.o.space(p.Path) //nolint:errcheck // the survey reports it
	}
	if !p.Filesystem.FreesAtCommit() {
		return needed
	}
	// btrfs does not count new data as used until writeback, so watch the dirty pages.
	if dirty, ok := hint.Dirty(); ok {
		if clamp.Int64(dirty)-t.dirty >= stepOf(p.Filesystem).bytes {
			t.traceUntil = time.Now().Add(traceFor)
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
		t.o.note(f)
	}
	disk, step, usage := s.Host.Disk(f.Device), stepOf(f), unindexed(f, s.Accounts[f.Device])
	if usage.differs(t.moved, step) {
		t.moved, t.movedAt = usage, began
	}
	if disk.NewAfter = t.newContainers(); len(disk.NewAfter) > 0 {
		t.traceUntil = began.Add(max(t.traceUntil.Sub(began), traceRound/2))
		t.o.Wanted()
	}
	for _, p := range s.Host.HostPaths {
		c := p.Container
		if disk.NewAfter[c.ID] = c.CreatedAt; slices.Contains(t.heard, c.ID) && t.heardAt.After(c.CreatedAt) {
			disk.NewAfter[c.ID] = t.heardAt
		}
	}
	measured := t.refresh(ctx, s, disk)
	if t.unproved.exceeds(amount{}, step) { // another writer may have joined, or one that maps its files
		t.unproved, t.traceUntil = amount{}, began.Add(traceFor)
		t.wanted.Store(true)
	}
	if f.InodesTotal == nil {
		t.explained.inodes = 0
	}
	unexplained := usage.minus(t.explained)
	t.followDown(unexplained)
	// While measuring rests, what known writers add looks unexplained, too.
	if unexplained.exceeds(t.traced, step) && (measured || began.Sub(t.tracedAt) >= staleFor) {
		grown := unexplained.minus(t.traced)
		t.emptyFiles = grown.inodes >= step.inodes && grown.bytes < grown.inodes*emptyBytes
		t.traced, t.traceUntil = unexplained, began.Add(traceFor)
		t.o.Wanted() // it may be a new container's
	}
	if !unexplained.exceeds(t.searched, step) {
		t.unexplainedAt = time.Time{}
	} else if t.unexplainedAt.IsZero() && measured {
		t.unexplainedAt = began
	}
	overdue := !t.unexplainedAt.IsZero() && began.Sub(t.unexplainedAt) >= searchAfter
	if began.After(t.nextSearch) && (t.wanted.Swap(false) || overdue || len(t.deleted) > 0) {
		cost := index.CostOf(func() { t.searchOpen(ctx, s, disk) })
		t.nextSearch, t.unexplainedAt = time.Now().Add(max(searchEvery, searchRest*cost)), time.Time{}
		measured = t.refresh(ctx, s, disk)
		t.searched = usage.minus(t.explained)
	}
	moving := began.Sub(t.movedAt) < calmAfter
	tracing := began.Before(t.traceUntil) || moving && began.Sub(t.tracedAt) >= traceEvery
	if tracing {
		t.tracedAt = began
		t.trace(ctx, s, disk, traceRound)
	}
	if more = tracing || moving || !measured || !t.unexplainedAt.IsZero(); !more {
		t.traced, t.searched = unexplained, unexplained // from now on a smaller rise counts, too
	}
	return more && wait.For(ctx, traceRound-time.Since(began), nil)
}

// refresh measures the known files and publishes them, and says whether that was all of them. During a long
// rest it measures only active folders: many files of one writer must not hide the next one.
func (t *tracker) refresh(ctx context.Context, s *State, disk writes.Disk) (measured bool) {
	rest := time.Until(t.nextMeasure)
	all := rest <= 0
	if !all && (rest < 2*traceRound || time.Now().Before(t.nextActive)) {
		return false
	}
	var entries Ledger
	began := time.Now()
	cost := index.CostOf(func() {
		t.collect(s)
		entries = t.measure(ctx, t.o.surveyed.Load().lookUp(), s.Host, disk, t.fs, all)
	})
	if next := time.Now().Add(measureRest * cost); all {
		t.cost, t.nextMeasure, t.heard, t.heardAt = cost, next, t.listener.Containers(), began.Add(-traceRound) // a write is reported at its end
	} else {
		t.nextActive = next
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
		if pid, ok := t.o.tasks.FirstOf(p.Container.ID); ok && p.Spot.Device == device {
			mounts = append(mounts, writes.Mount{Container: p.Container.ID, PID: pid, Path: p.At})
		}
	}
	return mounts
}

// collect notes what containers have written since the last call, on the disks for which pods are evicted.
func (t *tracker) collect(s *State) {
	if p, ok := t.place(s); ok && t.o.once == nil && !p.Role.Further() {
		t.listener.Collect(s.Host.Disk(p.Filesystem.Device), &t.files, t.mounts(s, p.Filesystem.Device))
	}
}

// trace traces the disk's writes for a while.
func (t *tracker) trace(ctx context.Context, s *State, disk writes.Disk, while time.Duration) {
	disk.EmptyFiles = t.emptyFiles
	err := disk.Trace(ctx, &t.files, t.mounts(s, disk.Device), while)
	if problem := fmt.Sprint(err); err != nil && problem != t.problem {
		t.problem = problem
		t.o.log.Warn("writes are not traced, writers are found by their open files only", zap.Error(err))
	}
}
