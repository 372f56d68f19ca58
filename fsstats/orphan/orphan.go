// Package orphan finds files that have lost their last name and still use space, because a process
// has them open or mapped: du can't see them and statfs counts them. It imports fsstats,
// fsstats/pace and internal/lib/process of this module.
//
// # How they are found
//
// Through /proc/PID/fd and /proc/PID/maps of the processes that the caller names (proc_pid_fd(5),
// proc_pid_maps(5)). It first reads the name of an open file, which asks no filesystem. Only if the
// kernel says that the file is deleted does it ask for the attributes (statx(2) through the
// descriptor's link, AT_STATX_DONT_SYNC, so that a network or FUSE filesystem answers from memory).
// Nothing is opened, so nothing is kept alive, and a filesystem that hangs is not waited for. A
// file that still has another name does not count: directory walks find it.
//
// # Which filesystem they are on
//
// The filesystem of the mount that they were opened through, looked up in the process's own mount
// table. A file of an overlay is in the overlay's upper folder.
//
// # What is not found
//
// Files that only the kernel holds (the backing file of a loop device, a swap file), files in
// flight over a unix socket, and files of processes that the caller did not name. Files in memory
// (memfd, tmpfs, SysV) are left out, except for [Options.Memory]. The size of a file that is only mapped
// is known only with CAP_SYS_ADMIN or CAP_CHECKPOINT_RESTORE.
package orphan

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/pace"
)

const (
	// maxErrors is how many errors a Report keeps.
	maxErrors = 8
	// maxFiles is how many files a Report lists individually: the largest. The sums include all.
	maxFiles = 1000
	// maxSeen is how many files are remembered, so that none counts twice. maxSmall is how many of
	// them may belong to one owner and be smaller than largeBytes: an owner with very many small
	// open files can't hide a large one or another owner's files. Files beyond these limits don't
	// count and are reported.
	maxSeen, maxSmall = 1 << 18, 1 << 16
	largeBytes        = 1 << 20
	// maxPlaces is how many owners and filesystems have a sum of their own.
	maxPlaces = 1 << 14
)

var (
	errManyFiles  = errors.New("too many deleted files are open to count them all")
	errManyMounts = errors.New("its mount table has too many mounts to read them all")
)

// Holder is a group of processes that the caller treats as one owner, such as a container.
type Holder struct {
	ID   string
	PIDs []int
	// Group names the holders that end together, such as a pod's containers. A file that a process outside the
	// group holds, too, does not come free then, and counts in [Report.Shared]. Empty means that this is not checked.
	Group string
}

// Options say how to search.
type Options struct {
	// EntriesPerSecond is how many open files and mappings are checked per second at most; 0 or
	// less means no limit. One costs about 1 µs.
	EntriesPerSecond int
	// DeviceOf says on which filesystem a path of this mount namespace is. It is called for the
	// upper folders of overlays. Without it files of overlays are Unplaced.
	DeviceOf func(path string) (fsstats.Device, error)
	// Memory are the filesystems in memory whose files count like those of a disk.
	Memory []fsstats.Device
	// Others are processes outside all holders. They are searched only for the files that a [Holder.Group] has.
	Others []int
}

// Place is an owner on a filesystem.
type Place struct {
	Holder string         `json:"holder"`
	Device fsstats.Device `json:"device"`
}

// File is one deleted file that is still in use.
type File struct {
	Place
	// Inode is its number; together with StatDevice it identifies the file.
	Inode      uint64         `json:"inode"`
	StatDevice fsstats.Device `json:"statDevice"`
	// Bytes is 512 × st_blocks.
	Bytes int64 `json:"bytes"`
	// PID is one process that has it, Name the file's last name there.
	PID  int    `json:"pid"`
	Name string `json:"name"`
	// Mapped says that it was found only as a mapping.
	Mapped bool `json:"mapped,omitempty"`
}

// Sum is what an owner holds on one filesystem.
type Sum struct {
	Bytes int64 `json:"bytes"`
	Files int64 `json:"files"`
}

// Report is the result of a search between Started and Finished.
type Report struct {
	// Sums include all files. A file that several owners hold counts once, for the first of them in
	// the caller's order.
	Sums map[Place]Sum `json:"-"`
	// Overlays is the part of Sums in upper folders of overlays: files of a container's writable
	// layer, and not of a volume.
	Overlays map[Place]Sum `json:"-"`
	// Shared is what Sums leave out because of a [Holder.Group].
	Shared map[Place]Sum `json:"-"`
	// Files are the largest of them, the largest first.
	Files []File `json:"files"`
	// Unplaced are files whose filesystem is unknown.
	Unplaced Sum       `json:"unplaced"`
	Started  time.Time `json:"started"`
	Finished time.Time `json:"finished"`
	// Partial says that the sums are a lower bound: something could not be read or ctx ended.
	// Processes that ended meanwhile don't count as unreadable.
	Partial    bool    `json:"partial,omitempty"`
	Unreadable int64   `json:"unreadable,omitempty"`
	Errors     []error `json:"-"`
	// Entries is how many open files and mappings were checked.
	Entries int64 `json:"entries"`
}

// Find searches the processes of all holders. The error is ctx's, with the results so far; all
// other errors are in the Report.
func Find(ctx context.Context, holders []Holder, opt Options) (Report, error) {
	s := &search{
		opt:     opt,
		pace:    pace.NewBudget(opt.EntriesPerSecond).Worker(),
		seen:    map[identity]bool{},
		grouped: map[identity]groupFile{},
		tables:  map[string]mountTable{},
		uppers:  map[string]fsstats.Device{},
		nested:  map[fsstats.Device]mount{},
	}
	s.report.Started, s.report.Sums, s.report.Overlays = time.Now(), map[Place]Sum{}, map[Place]Sum{}
	s.report.Shared = map[Place]Sum{}
	var err error
	for _, h := range holders {
		s.small, s.group = 0, h.Group
		for _, pid := range h.PIDs {
			if err = s.process(ctx, h.ID, pid); err != nil {
				break
			}
		}
		if err != nil {
			break
		}
	}
	s.group, s.outside = "", true
	for _, pid := range opt.Others {
		if err == nil && len(s.grouped) > 0 {
			err = s.process(ctx, "", pid)
		}
	}
	s.trim()
	s.report.Finished = time.Now()
	s.report.Partial = err != nil || s.report.Unreadable > 0
	if err != nil {
		return s.report, fmt.Errorf("find deleted files that are still open: %w", err)
	}
	return s.report, nil
}

type identity struct {
	device fsstats.Device
	inode  uint64
}

// groupFile is a file that only one group is known to hold.
type groupFile struct {
	group   string
	at      Place
	bytes   int64
	overlay bool
}

// search is one call of Find.
type search struct {
	opt    Options
	pace   *pace.Worker
	report Report
	// seen are the files that were already counted. small is how many of them are small and belong
	// to the present owner.
	seen  map[identity]bool
	small int
	// grouped are those of them that may still turn out to be shared.
	grouped map[identity]groupFile
	// group is the present holder's; outside says that the present process is one of [Options.Others].
	group   string
	outside bool
	// tables are mount tables by mount namespace, and mounts is the number of their mounts; uppers
	// are the filesystems of overlays' upper folders.
	tables map[string]mountTable
	mounts int
	uppers map[string]fsstats.Device
	// nested are the results of nestedUpper, by overlay.
	nested map[fsstats.Device]mount
}

func (s *search) process(ctx context.Context, holder string, pid int) error {
	p, err := openProcess(pid)
	if err != nil {
		s.unreadable(pid, err)
		return nil
	}
	defer p.close()
	found := func(link, name string, mapped bool) error {
		return s.look(p, holder, link, name, mapped)
	}
	err = p.descriptors(func() error { return s.entry(ctx) }, found)
	if err == nil {
		err = p.mappings(func() error { return s.entry(ctx) }, found)
	}
	if err != nil && ctx.Err() == nil {
		s.unreadable(pid, err)
		return nil
	}
	return err
}

func (s *search) entry(ctx context.Context) error {
	s.report.Entries++
	return s.pace.Entry(ctx)
}

// look counts the file that a link of /proc/PID leads to, if it is deleted.
func (s *search) look(p *process, holder, link, name string, mapped bool) error {
	a, err := p.stat(link)
	if err != nil {
		s.unreadable(p.pid, fmt.Errorf("%s, which was %q: %w", link, name, err))
		return nil
	}
	id := identity{a.device, a.inode}
	if f, ok := s.grouped[id]; ok && f.group != s.group {
		delete(s.grouped, id)
		add(s.report.Shared, f.at, f.bytes)
		if subtract(s.report.Sums, f.at, f.bytes); f.overlay {
			subtract(s.report.Overlays, f.at, f.bytes)
		}
	}
	if a.links > 0 || !a.regular || s.seen[id] || s.outside {
		return nil
	}
	device, where, err := s.place(p, a)
	if err != nil {
		s.unreadable(p.pid, err)
	}
	if where == inMemory {
		return nil
	}
	room := maxSeen
	if a.bytes < largeBytes {
		s.small++
		room = maxSeen / 2 // the rest is reserved for large ones
	}
	if len(s.seen) >= room || s.small > maxSmall && a.bytes < largeBytes {
		s.unreadable(p.pid, errManyFiles)
		return nil
	}
	s.seen[id] = true
	at := Place{Holder: holder, Device: device}
	if _, known := s.report.Sums[at]; where == unknown || !known && len(s.report.Sums) >= maxPlaces {
		s.report.Unplaced.Bytes += a.bytes
		s.report.Unplaced.Files++
		return nil
	}
	add(s.report.Sums, at, a.bytes)
	if s.group != "" && a.bytes > 0 && (a.bytes >= largeBytes || len(s.grouped) < maxSmall) {
		s.grouped[id] = groupFile{s.group, at, a.bytes, where == inOverlay}
	}
	if where == inOverlay {
		add(s.report.Overlays, at, a.bytes)
	}
	s.report.Files = append(s.report.Files, File{
		Place: at, Inode: a.inode, StatDevice: a.device, Bytes: a.bytes, PID: p.pid, Name: strings.TrimSuffix(name, deleted), Mapped: mapped,
	})
	if len(s.report.Files) >= 2*maxFiles {
		s.trim()
	}
	return nil
}

func add(sums map[Place]Sum, at Place, bytes int64) {
	sum := sums[at]
	sum.Bytes += bytes
	sum.Files++
	sums[at] = sum
}

func subtract(sums map[Place]Sum, at Place, bytes int64) {
	if sums[at] = (Sum{sums[at].Bytes - bytes, sums[at].Files - 1}); sums[at].Files == 0 {
		delete(sums, at)
	}
}

// trim keeps the largest files.
func (s *search) trim() {
	slices.SortFunc(s.report.Files, func(a, b File) int {
		return cmp.Or(cmp.Compare(b.Bytes, a.Bytes), cmp.Compare(a.Inode, b.Inode), cmp.Compare(a.Holder, b.Holder))
	})
	s.report.Files = s.report.Files[:min(len(s.report.Files), maxFiles)]
}

// storageKind says what kind of filesystem a file is on.
type storageKind int

const (
	onDisk    storageKind = iota
	inOverlay             // also on a disk, in an overlay's upper folder
	inMemory
	unknown
)

// place returns the filesystem of a file.
func (s *search) place(p *process, a attributes) (fsstats.Device, storageKind, error) {
	m, upper, ok, err := s.mountOf(p, a.mount)
	if upper != "" {
		m = s.nestedUpper(p, m, upper)
	}
	switch {
	case err != nil:
		return fsstats.Device{}, unknown, err
	case !ok && a.device.Major != 0: // a disk's own number
		return a.device, onDisk, nil
	case !ok: // unmounted lazily, or before Linux 5.8
		return fsstats.Device{}, unknown, nil
	case m.kind == memory && !slices.Contains(s.opt.Memory, m.device):
		return fsstats.Device{}, inMemory, nil
	case m.kind == onDevice, m.kind == memory:
		return m.device, onDisk, nil
	case upper == "" || s.opt.DeviceOf == nil:
		return fsstats.Device{}, unknown, nil
	}
	device, known := s.uppers[upper]
	if !known {
		device, err = s.opt.DeviceOf(upper)
		if err != nil {
			return fsstats.Device{}, unknown, fmt.Errorf("find the upper folder of an overlay: %w", err)
		}
		if len(s.uppers) >= maxPlaces {
			clear(s.uppers)
		}
		s.uppers[upper] = device
	}
	return device, inOverlay, nil
}

// memoryOnly are filesystem types that keep nothing on a disk.
var memoryOnly = map[string]bool{"tmpfs": true, "ramfs": true, "hugetlbfs": true, "devtmpfs": true, "proc": true, "sysfs": true, "mqueue": true}

// mountOf finds a mount in the process's table, or in this process's for files that were passed to
// the process.
func (s *search) mountOf(p *process, id uint64) (m mount, upper string, ok bool, _ error) {
	for _, pid := range []string{p.name, "self"} {
		namespace, err := namespaceOf(pid)
		if err != nil {
			return mount{}, "", false, err
		}
		table, known := s.tables[namespace]
		if !known {
			if table, err = readMounts(pid); err != nil {
				return mount{}, "", false, err
			}
			s.keep(p, namespace, table)
			if table.more > 0 {
				s.unreadable(p.pid, errManyMounts)
			}
		}
		if m, ok := table.mounts[id]; ok {
			return m, table.uppers[id], true, nil
		}
	}
	return mount{}, "", false, nil
}

// keep caches a table for the next process. If that makes too many, it drops all that this process
// does not need.
func (s *search) keep(p *process, namespace string, table mountTable) {
	if s.mounts += len(table.mounts); s.mounts > 2*mostMounts {
		own, err := namespaceOf(p.name)
		s.mounts = len(table.mounts)
		for name, other := range s.tables {
			if err == nil && name == own {
				s.mounts += len(other.mounts)
			} else {
				delete(s.tables, name)
			}
		}
	}
	s.tables[namespace] = table
}

// unreadable notes what could not be read, unless the process has just ended or the file was just
// closed.
func (s *search) unreadable(pid int, err error) {
	if errors.Is(err, errGone) || s.outside { // others add nothing to the sums
		return
	}
	s.report.Unreadable++
	if len(s.report.Errors) < maxErrors {
		s.report.Errors = append(s.report.Errors, fmt.Errorf("process %d: %w", pid, err))
	}
}
