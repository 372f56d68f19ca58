// Package fsstats finds the filesystem that a path is really on, its capacity and usage as the
// kernel reports them, and how a node's filesystems are laid out. It imports nothing else of this
// module.
//
// # What a filesystem is
//
// Two paths are on one filesystem if the mounts they are on have the same device number in
// /proc/self/mountinfo, field 3 (proc_pid_mountinfo(5)). That number is the superblock's, so it is
// the same through bind mounts, and for all subvolumes of one btrfs. The st_dev of stat(2) is not
// good enough: btrfs gives each subvolume its own (btrfs(5), "subvolumes"), and mountinfo knows
// none of those. Which mount a path is on is asked from the kernel (STATX_MNT_ID of statx(2), Linux
// 5.8; before that "mnt_id" of /proc/self/fdinfo, proc_pid_fdinfo(5), Linux 3.15). Path prefixes
// are never compared, and symlinks are followed by the kernel only.
//
// Limits of this rule: filesystems of one ZFS pool have a device number each although they share
// their space, and so have the shares of one NFS server.
package fsstats

import (
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"strconv"
	"sync"
	"time"
)

// Errors that callers can distinguish with errors.Is. A path that does not exist is reported as
// fs.ErrNotExist, one that may not be searched as fs.ErrPermission.
var (
	// ErrMountUnknown says that the mount of a path is not in this process's mount table, also not
	// after reading it again: it was unmounted lazily, or it lies outside this process's root
	// directory.
	ErrMountUnknown = errors.New("mount is not in this process's mount table")
	// ErrNoCapacity says that neither a path nor any of its parents is on a filesystem with a
	// capacity above zero.
	ErrNoCapacity = errors.New("no parent directory is on a filesystem with a capacity")
	// ErrNotAbsolute says that a path does not start at the root directory.
	ErrNotAbsolute = errors.New("path is not absolute")
	// ErrNoAnswer says that the kernel has not answered about a path in time: a network filesystem
	// whose server does not respond, a frozen filesystem, a disk that hangs.
	ErrNoAnswer = errors.New("the filesystem does not answer")
)

// Device is the number of a filesystem's superblock as in mountinfo. For a filesystem on one block
// device it is that device's number; btrfs, overlayfs, tmpfs and network filesystems have a made-up
// one with major number 0. It is stable as long as the filesystem is mounted, not over reboots.
type Device struct {
	Major uint32 `json:"major"`
	Minor uint32 `json:"minor"`
}

// String gives the form that mountinfo and lsblk use: "8:17".
func (d Device) String() string {
	return strconv.FormatUint(uint64(d.Major), 10) + ":" + strconv.FormatUint(uint64(d.Minor), 10)
}

// Filesystem is one filesystem with its figures at one moment. Figures come from statfs(2); they
// are those of the whole filesystem, unless a project quota with a limit covers the path, in which
// case ext4 and xfs answer with the project's figures.
type Filesystem struct {
	// Device identifies the filesystem; see the package comment.
	Device Device `json:"device"`
	// FSID is f_fsid of statfs(2) as 16 hex digits, empty if the kernel has none. ext4 and btrfs
	// derive it from their UUID, xfs from the device's number. On btrfs it has 8 digits, since the
	// others depend on the subvolume.
	FSID string `json:"fsid,omitempty"`
	// Source is what was mounted, for instance "/dev/sdb1" (mountinfo field 10).
	Source string `json:"source"`
	// Type is the kernel's name of the filesystem type, for instance "ext4".
	Type string `json:"type"`
	// Mountpoint is where the mount that holds the path sits. One filesystem may be mounted at
	// several places; do not compare Mountpoints, compare Devices.
	Mountpoint string `json:"mountpoint"`

	// CapacityBytes is f_blocks: all blocks that the filesystem hands out, including those kept for
	// root. 0 for filesystems that store nothing (proc, sysfs, an automount point that was not
	// triggered yet).
	CapacityBytes uint64 `json:"capacityBytes"`
	// AvailableBytes is f_bavail: what a process without privileges can still write. It is the
	// figure the kubelet's thresholds look at.
	AvailableBytes uint64 `json:"availableBytes"`
	// FreeBytes is f_bfree: what root can still write. FreeBytes - AvailableBytes is the reserve
	// for root (5 % on a default ext4).
	FreeBytes uint64 `json:"freeBytes"`
	// UsedBytes is f_blocks - f_bfree. It is not CapacityBytes - AvailableBytes: the reserve for
	// root is neither used nor available.
	UsedBytes uint64 `json:"usedBytes"`

	// InodesTotal and InodesFree are f_files and f_ffree. Both are nil if the filesystem has no
	// limit of inodes (f_files is 0, as on btrfs): an inode threshold does not apply to it. xfs
	// creates inodes as it needs them and reports how many would fit, so its total changes.
	InodesTotal *uint64 `json:"inodesTotal,omitempty"`
	InodesFree  *uint64 `json:"inodesFree,omitempty"`

	// MeasuredAt is when statfs(2) was called.
	MeasuredAt time.Time `json:"measuredAt"`
}

// UsedReserveBytes estimates how much has to be freed before any space is available. statfs does not show the size of
// root's reserve once it is being used, so this takes mkfs' default: 5 % of the device, which is larger than df's size.
func (f Filesystem) UsedReserveBytes() int64 {
	if f.AvailableBytes > 0 || f.Type != "ext4" && f.Type != "ext3" {
		return 0
	}
	return max(int64(f.CapacityBytes/18)-int64(f.FreeBytes), 0)
}

// Same says whether f and g are one filesystem. Comparing devices is not enough if time has passed
// between f and g: the kernel reuses the number of a removed device.
func (f Filesystem) Same(g Filesystem) bool {
	return f.Device == g.Device && f.FSID == g.FSID && f.Type == g.Type
}

// ID names the filesystem as precisely as Same compares, for instance "8:17 ext4 6b1c5e0fd2b1a9c4".
// It is for maps and files of cleave's own; users see it only when debugging.
func (f Filesystem) ID() string {
	return f.Device.String() + " " + f.Type + " " + f.FSID
}

// InodesUsed gives f_files - f_ffree; ok is false if the filesystem has no limit of inodes, because
// then the kernel has no number either.
func (f Filesystem) InodesUsed() (used uint64, ok bool) {
	if f.InodesTotal == nil || f.InodesFree == nil {
		return 0, false
	}
	return saturatingSub(*f.InodesTotal, *f.InodesFree), true
}

// Prober asks the kernel of the mount namespace it runs in. It holds no open files; its methods may
// be called from several goroutines.
//
// A probe blocks as long as the kernel does: forever on a network filesystem whose server does not
// respond. Nothing can cancel that. So each path is probed in a goroutine of its own, which is
// abandoned with [ErrNoAnswer] after the limit; while it hangs the same path is not probed again. A
// hanging path blocks at most one goroutine and one kernel thread, and does not affect the others,
// up to a thousand that hang at once.
type Prober struct {
	src source
	now func() time.Time
	// limit is how long a path may take, zero for any time.
	limit time.Duration

	mu sync.Mutex
	// hanging are the paths whose question was abandoned, with the time when it was asked; guarded
	// by mu.
	hanging map[string]time.Time
}

// probeLimit is how long a path may take: statfs and an open without reading take microseconds, and
// some hundred milliseconds on a network filesystem in trouble.
const probeLimit = 2 * time.Second

// mostHanging is how many paths may hang at once; beyond that no other path is probed until one
// answers. The Go runtime ends a program that has 10 000 threads (runtime/debug, SetMaxThreads),
// and each hanging path holds one.
const mostHanging = 1000

// NewProber returns a Prober for this process's mount namespace.
func NewProber() *Prober {
	return &Prober{src: kernelSource{}, now: time.Now, limit: probeLimit}
}

// ask runs a question about a path and waits for its answer within the limit.
func ask[T any](p *Prober, path string, question func() (T, error)) (T, error) {
	if p.limit <= 0 {
		return question()
	}
	var none T
	began := p.now()
	if since, hangs := p.hangs(path); hangs {
		return none, noAnswer(path, since)
	}
	if p.full() {
		return none, fmt.Errorf("find filesystem of %q: %w: not tried, because %d other paths hang", path, ErrNoAnswer, mostHanging)
	}
	type answer struct {
		value T
		err   error
	}
	answers := make(chan answer, 1)
	go func() {
		value, err := question()
		answers <- answer{value, err}
		p.forget(path)
	}()
	timer := time.NewTimer(p.limit)
	defer timer.Stop()
	select {
	case a := <-answers:
		return a.value, a.err
	case <-timer.C:
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	select {
	case a := <-answers: // just now; forget comes after it and may have been here already
		return a.value, a.err
	default:
	}
	if p.hanging == nil {
		p.hanging = map[string]time.Time{}
	}
	p.hanging[path] = began
	return none, noAnswer(path, began)
}

// noAnswer returns the same text for as long as a path hangs, so that a log that reports only
// changes has it once.
func noAnswer(path string, since time.Time) error {
	return fmt.Errorf("find filesystem of %q: %w since %s", path, ErrNoAnswer, since.UTC().Format("2006-01-02 15:04:05Z"))
}

func (p *Prober) hangs(path string) (since time.Time, hangs bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	since, hangs = p.hanging[path]
	return since, hangs
}

func (p *Prober) full() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.hanging) >= mostHanging
}

func (p *Prober) forget(path string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.hanging, path)
}

// FilesystemOf says on which filesystem path is, following symlinks, and measures it. path must be
// absolute and exist; it may be any kind of file, not just a directory. Nothing is opened for
// reading and no automount is triggered.
//
// Errors wrap ErrNotAbsolute, fs.ErrNotExist, fs.ErrPermission, ErrMountUnknown, ErrNoAnswer or the
// kernel's own error number.
func (p *Prober) FilesystemOf(path string) (Filesystem, error) {
	return ask(p, path, func() (Filesystem, error) {
		s := session{src: p.src, now: p.now}
		_, f, err := s.filesystemOf(path)
		return f, err
	})
}

// source is what this package asks of the kernel.
type source interface {
	// look follows path to its end and says where that is. A missing path is an error that wraps
	// fs.ErrNotExist.
	look(path string) (location, error)
	// readlink gives the target of path, without following it, and false if path is not a symlink.
	readlink(path string) (target string, isLink bool)
	// mount finds a mount in the mount table; ok is false if it is not there.
	mount(id uint64) (m mount, ok bool, err error)
}

// location is a place in the directory tree.
type location struct {
	path    string // absolute, without symlinks and dots
	mountID uint64
	// device and inode identify the file.
	device Device
	inode  uint64
	space  space
	// on is its mount, if the source knows that without the mount table.
	on *mount
}

// space is the answer of statfs(2), in blocks of blockBytes.
type space struct {
	blockBytes                uint64
	blocks, free, available   uint64
	inodesTotal, inodesUnused uint64
	fsid                      string
}

// mount is one line of the mount table.
type mount struct {
	device                         Device
	mountpoint, fstype, from, root string
}

// session is one question to the kernel. All its parts share one reading of the mount table.
type session struct {
	src   source
	now   func() time.Time
	table map[uint64]mount
}

func (s *session) mount(id uint64) (mount, bool, error) {
	if m, ok := s.table[id]; ok {
		return m, true, nil
	}
	m, ok, err := s.src.mount(id)
	if ok {
		if s.table == nil {
			s.table = map[uint64]mount{}
		}
		s.table[id] = m
	}
	return m, ok, err
}

func (s *session) filesystemOf(path string) (location, Filesystem, error) {
	if !filepath.IsAbs(path) {
		return location{}, Filesystem{}, fmt.Errorf("find filesystem of %q: %w", path, ErrNotAbsolute)
	}
	// A mount may appear or disappear between looking at the path and reading the table. The kernel
	// reuses mount IDs, so the path is looked at twice as well.
	for attempt := 0; ; attempt++ {
		at := s.now()
		sp, err := s.src.look(path)
		if err != nil {
			return location{}, Filesystem{}, fmt.Errorf("find filesystem of %q: %w", path, err)
		}
		if sp.on != nil {
			return sp, newFilesystem(*sp.on, sp.space, at), nil
		}
		m, ok, err := s.mount(sp.mountID)
		switch {
		case err != nil:
			return location{}, Filesystem{}, fmt.Errorf("read mount table: %w", err)
		case ok:
			return sp, newFilesystem(m, sp.space, at), nil
		}
		if attempt > 0 {
			return location{}, Filesystem{}, fmt.Errorf("find filesystem of %q (mount %d): %w", path, sp.mountID, ErrMountUnknown)
		}
	}
}

// newFilesystem combines the answers of the mount table and statfs.
func newFilesystem(m mount, sp space, at time.Time) Filesystem {
	available := sp.available
	if available > math.MaxInt64 {
		// A filesystem filled beyond root's reserve: a negative number in an unsigned field.
		available = 0
	}
	f := Filesystem{
		Device:         m.device,
		FSID:           sp.fsid,
		Source:         m.from,
		Type:           m.fstype,
		Mountpoint:     m.mountpoint,
		CapacityBytes:  saturatingMul(sp.blocks, sp.blockBytes),
		AvailableBytes: saturatingMul(available, sp.blockBytes),
		FreeBytes:      saturatingMul(sp.free, sp.blockBytes),
		UsedBytes:      saturatingMul(saturatingSub(sp.blocks, sp.free), sp.blockBytes),
		MeasuredAt:     at,
	}
	if sp.inodesTotal > 0 {
		total, unused := sp.inodesTotal, sp.inodesUnused
		f.InodesTotal, f.InodesFree = &total, &unused
	}
	return f
}

func saturatingSub(a, b uint64) uint64 {
	if b > a {
		return 0
	}
	return a - b
}

func saturatingMul(a, b uint64) uint64 {
	if b != 0 && a > math.MaxUint64/b {
		return math.MaxUint64
	}
	return a * b
}
