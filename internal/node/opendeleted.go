package node

import (
	"cmp"
	"context"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/fsstats/orphan"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
	"github.com/cleave-cri/cleave/internal/node/owners"
	"github.com/cleave-cri/cleave/snapshot"
)

const (
	// openMinChange is by how much a filesystem's unattributed usage has to change before
	// deleted files that are still open are searched for; on a small one, a fiftieth of it.
	openMinChange = 32 << 20
	// openEvery is the shortest time between two searches. Near a disk's line it is at most openRest times
	// as long as the last one took, or openCalmRest times without a change.
	openEvery, openRest, openCalmRest = 10 * time.Second, 20, 50
	// openSettle is how long such a change has to last: a file that was just
	// written is in no owner's figure yet.
	openSettle = 2 * time.Second
	// openMaxAge is when a search that found something is repeated even without a sign.
	openMaxAge = 5 * time.Minute
	// openEntriesPerSecond is how many open files are examined per second.
	openEntriesPerSecond = 50_000
	// openTimeout bounds a search; what was found until then counts.
	openTimeout = 30 * time.Second
)

// openFiles finds deleted files that containers still have open, when a filesystem's
// unattributed usage has changed.
type openFiles struct {
	processes func(container string) []int
	where     func(path string) (fsstats.Filesystem, error)

	// counted says that the index has the figures of a complete search.
	counted atomic.Bool

	mu     sync.Mutex
	report orphan.Report // of the last search; guarded by mu

	// Used by one goroutine only.
	searched time.Time
	// unattributed are the unattributed bytes at the last search, by filesystem.
	unattributed map[index.FS]int64
	// moved is since when a gap differs from then.
	moved time.Time
	// again asks for one more search without a sign. Either the last one found much more than the one before, and the
	// files may have grown a little since, or it left a change unexplained.
	again bool
	// urgent says that a disk is near its line: a change then needs no time to settle.
	urgent bool
	// took is how long the last search took.
	took time.Duration
	// least is the change that counts; 0 stands for openMinChange.
	least int64
	// watched are the filesystems of the layout, of which some may be in memory.
	watched []fsstats.Device
}

// watch sets the filesystems, and the change that counts on them.
func (o *openFiles) watch(l fsstats.Layout) {
	o.least, o.watched = openMinChange, o.watched[:0]
	for _, p := range l.Places {
		if o.watched = append(o.watched, p.Filesystem.Device); !p.Role.Further() {
			o.least = min(o.least, max(clamp.Int64(p.Filesystem.CapacityBytes/50), 1<<20))
		}
	}
}

// counts says whether a change of so many bytes is large enough.
func (o *openFiles) counts(bytes int64) bool { return bytes >= cmp.Or(o.least, openMinChange) }

// last is the report of the last search.
func (o *openFiles) last() orphan.Report {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.report
}

// held lists the containers that hold such files and the filesystems of these, in no order.
func (o *openFiles) held() (out []owners.OpenFile) {
	for place, sum := range o.last().Sums {
		if sum.Bytes > 0 {
			out = append(out, owners.OpenFile{Container: place.Holder, Device: place.Device.String()})
		}
	}
	return out
}

// devices maps the names of their parts in the index to these filesystems.
func (o *openFiles) devices() map[string]fsstats.Device {
	out := map[string]fsstats.Device{}
	for place := range o.last().Sums {
		out[owners.OpenDeletedOn(place.Device.String())] = place.Device
	}
	return out
}

// differs says whether the unattributed bytes of a filesystem have changed enough since the last search.
func (o *openFiles) differs(unattributed map[index.FS]int64) bool {
	for fs, gap := range unattributed {
		change := gap - o.unattributed[fs]
		if o.counts(max(change, -change)) {
			return true
		}
	}
	return false
}

// due says whether to search now, given the unattributed bytes. The first search needs no sign.
func (o *openFiles) due(now time.Time, unattributed map[index.FS]int64) bool {
	if !o.counted.Load() && (o.searched.IsZero() || now.Sub(o.searched) >= openEvery) {
		return true
	}
	moved := o.differs(unattributed)
	switch {
	case !moved:
		o.moved = time.Time{}
	case o.moved.IsZero():
		o.moved = now
	}
	// Deleting a file that had no owner changes no figure, so near the line a search needs no sign.
	if since := now.Sub(o.searched); o.urgent && (moved && since >= openRest*o.took || since >= max(openSettle, openCalmRest*o.took)) {
		return true
	}
	if now.Sub(o.searched) < openEvery {
		return false
	}
	found := len(o.held()) > 0 || len(o.last().Shared) > 0
	return o.again || moved && (o.urgent || now.Sub(o.moved) >= openSettle) || found && now.Sub(o.searched) >= openMaxAge
}

// settle notes what a search has left unattributed. A change gets a second search. After a rise, the first may have come
// before the file was deleted, or before a survey had found its container. After a fall, it may have counted a file that
// was closed before it ended.
func (o *openFiles) settle(unattributed map[index.FS]int64) {
	o.again = o.again || o.differs(unattributed)
	o.unattributed = unattributed
}

// holdersOf lists the processes of the running containers, grouped by pod, and all others but this one.
func holdersOf(w Workloads, processes func(container string) []int) (holders []orphan.Holder, others []int) {
	// First of all: a process that a container forks in between must not pass for the host's.
	all, _ := orphan.AllProcesses() //nolint:errcheck // then those of containers can't be read either
	listed := map[int]bool{os.Getpid(): true}
	for _, c := range w.Containers {
		if pids := processes(c.ID); len(pids) > 0 {
			holders = append(holders, orphan.Holder{ID: c.ID, PIDs: pids, Group: c.SandboxID})
			for _, pid := range pids {
				listed[pid] = true
			}
		}
	}
	slices.SortFunc(holders, func(a, b orphan.Holder) int { return cmp.Compare(a.ID, b.ID) })
	return holders, slices.DeleteFunc(all, func(pid int) bool { return listed[pid] })
}

// search finds the files that come free when a pod ends, wherever they were and whatever wrote them. The report leaves
// out files that counted says are in another figure already.
func (o *openFiles) search(ctx context.Context, w Workloads, counted map[orphan.Place]bool) (orphan.Report, error) {
	holders, others := holdersOf(w, o.processes)
	limited, cancel := context.WithTimeout(ctx, openTimeout)
	defer cancel()
	report, err := orphan.Find(limited, holders, orphan.Options{
		EntriesPerSecond: openEntriesPerSecond,
		Memory:           o.watched,
		Others:           others,
		DeviceOf: func(path string) (fsstats.Device, error) {
			f, err := o.where(path)
			return f.Device, err
		},
	})
	if ctx.Err() != nil {
		return report, ctx.Err()
	}
	leaveOut(&report, counted)
	o.searched, o.moved, o.took = time.Now(), time.Time{}, time.Since(report.Started)
	o.mu.Lock()
	defer o.mu.Unlock()
	o.again, o.report = len(o.grownOn(o.report, report)) > 0, report
	return report, err
}

// grownOn lists the devices on which a report has much more than an earlier one.
func (o *openFiles) grownOn(before, now orphan.Report) (devices []fsstats.Device) {
	had := bytesIn(before)
	for device, bytes := range bytesIn(now) {
		if o.counts(bytes - had[device]) {
			devices = append(devices, device)
		}
	}
	return devices
}

// bytesIn is what a report has on each device, including files that several pods hold.
func bytesIn(report orphan.Report) map[fsstats.Device]int64 {
	bytes := map[fsstats.Device]int64{}
	for _, sums := range []map[orphan.Place]orphan.Sum{report.Sums, report.Shared} {
		for place, sum := range sums {
			bytes[place.Device] += sum.Bytes
		}
	}
	return bytes
}

// leaveOut subtracts from a report's sums the files in writable layers that are
// counted already: the kernel's counter of a project includes those of its layer, but
// not those in volumes.
func leaveOut(report *orphan.Report, counted map[orphan.Place]bool) {
	for place, layer := range report.Overlays {
		if !counted[place] {
			continue
		}
		sum := report.Sums[place]
		sum.Bytes, sum.Files = sum.Bytes-layer.Bytes, sum.Files-layer.Files
		if report.Sums[place] = sum; sum.Files <= 0 {
			delete(report.Sums, place)
		}
	}
}

// unattributedOf are the unattributed bytes, by filesystem.
func unattributedOf(p *State) map[index.FS]int64 {
	out := map[index.FS]int64{}
	for _, place := range p.Layout.Places {
		out[fsOf(place.Filesystem)] = p.Accounts[place.Filesystem.Device].UnattributedBytes
	}
	return out
}

// watchOpenDeleted searches for deleted files that are still open when openFiles.due says so,
// until ctx ends.
func (o *Observer) watchOpenDeleted(ctx context.Context) {
	for s := o.State(); s.AwaitNext(ctx, publishPeriod); {
		s = o.State()
		o.meter.open.watch(s.Layout)
		o.meter.open.urgent = o.meter.hurry.anyNearLine()
		// Only once the containers are known.
		if o.surveyed.Load().asked && o.meter.open.due(time.Now(), unattributedOf(s)) {
			o.searchOpen(ctx)
		}
	}
}

// counted says for which containers' layers the figures include deleted files, on a node with
// projects: those that are the kernel's counters. A layer without a project is walked, and a walk
// does not see them.
func (s *survey) counted(v *index.View) map[orphan.Place]bool {
	layers := map[orphan.Place]bool{}
	for _, l := range s.layers {
		if l.layer.Class != snapshot.Container || !l.reported || l.filesystem == nil {
			continue
		}
		if f := figureIn(v, l.key).Figure; f == nil || f.How != index.Walked && f.How != index.Updated {
			layers[orphan.Place{Holder: l.layer.ContainerID, Device: l.filesystem.Device}] = true
		}
	}
	return layers
}

// newestOf maps device numbers to filesystems. If two had the same number one after
// the other, it is the one seen last.
func newestOf(known map[index.FS]fsstats.Filesystem) map[fsstats.Device]index.FS {
	out := map[fsstats.Device]index.FS{}
	for fs, f := range known {
		if other, taken := out[f.Device]; !taken || known[other].MeasuredAt.Before(f.MeasuredAt) {
			out[f.Device] = fs
		}
	}
	return out
}

// searchOpen searches for them and passes the result to the index.
func (o *Observer) searchOpen(ctx context.Context) {
	s, before := o.surveyed.Load(), o.meter.open.last()
	var counted map[orphan.Place]bool
	if o.meter.projects {
		counted = s.counted(o.meter.index.View())
	}
	report, err := o.meter.open.search(ctx, s.workloads, counted)
	if ctx.Err() != nil {
		return
	}
	if err != nil {
		o.log.Warn("not all open files were checked", zap.Error(err))
	}
	o.setOwners()
	filesystems := newestOf(o.disks.known(s))
	var figures []index.Put
	for place, sum := range report.Sums {
		key := index.Key{Kind: owners.Container, ID: place.Holder, Part: owners.OpenDeletedOn(place.Device.String())}
		figures = append(figures, index.Put{Key: key, FS: filesystems[place.Device], Figure: index.Figure{
			Bytes: sum.Bytes, Inodes: sum.Files, Started: report.Started, Finished: report.Finished,
			How: "open files", Partial: report.Partial,
		}})
	}
	o.meter.index.PutAll(figures)
	// Deleting an open file frees nothing, so the index has no sign of it, and would go on counting it in its folder.
	if !before.Started.IsZero() {
		for _, device := range o.meter.open.grownOn(before, report) {
			o.meter.index.Hurry(filesystems[device])
		}
	}
	if err == nil && !report.Partial {
		o.meter.open.counted.Store(true)
	}
	o.publish()
	o.meter.open.settle(unattributedOf(o.State()))
}
