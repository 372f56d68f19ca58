package fsstats

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// kernelSource asks the kernel.
type kernelSource struct{}

var _ source = kernelSource{}

// look opens path with O_PATH (no permission on the file itself is needed, no device is touched, no
// automount triggered; open(2)), so that the answers below are all about one file, whatever happens
// to the path meanwhile.
func (kernelSource) look(path string) (location, error) {
	fd, err := retryInterrupted(func() (int, error) {
		return unix.Open(path, unix.O_PATH|unix.O_CLOEXEC, 0)
	})
	if err != nil {
		return location{}, &os.PathError{Op: "open", Path: path, Err: err}
	}
	defer unix.Close(fd) //nolint:errcheck // opened with O_PATH: nothing is lost

	self := "/proc/self/fd/" + strconv.Itoa(fd)
	name, err := os.Readlink(self)
	if err != nil {
		return location{}, err
	}
	stx, err := statMount(fd)
	if err != nil {
		return location{}, err
	}
	// The kernel appends " (deleted)" to the name of a file that has lost its name; a file may also
	// really have such a name.
	if stx.Nlink == 0 && strings.HasSuffix(name, " (deleted)") {
		return location{}, &os.PathError{Op: "open", Path: path, Err: unix.ENOENT}
	}
	if !filepath.IsAbs(name) {
		return location{}, fmt.Errorf("%s is outside of the root directory (%s): %w", path, name, ErrMountUnknown)
	}

	var st unix.Statfs_t
	if _, err := retryInterrupted(func() (int, error) { return 0, unix.Fstatfs(fd, &st) }); err != nil {
		return location{}, &os.PathError{Op: "statfs", Path: path, Err: err}
	}
	return location{path: name, mountID: stx.Mnt_id, device: Device{stx.Dev_major, stx.Dev_minor}, inode: stx.Ino, space: spaceOf(&st)}, nil
}

func (kernelSource) readlink(path string) (string, bool) {
	target, err := os.Readlink(path)
	return target, err == nil
}

func (kernelSource) mount(id uint64) (mount, bool, error) {
	table, err := readMounts(func(other uint64) bool { return other == id })
	m, ok := table[id]
	return m, ok, err
}

func readMounts(wanted func(id uint64) bool) (map[uint64]mount, error) {
	f, err := os.Open("/proc/self/mountinfo")
	if err != nil {
		return nil, err
	}
	defer f.Close() //nolint:errcheck // only read
	return parseMounts(f, wanted)
}

// statMount gives the ID of the mount that fd is on, as in field 1 of mountinfo, and the file's device, inode and link count.
func statMount(fd int) (stx unix.Statx_t, err error) {
	// DONT_SYNC: a network filesystem need not ask its server (statx(2)).
	const flags = unix.AT_EMPTY_PATH | unix.AT_STATX_DONT_SYNC
	_, err = retryInterrupted(func() (int, error) {
		return 0, unix.Statx(fd, "", flags, unix.STATX_INO|unix.STATX_NLINK|unix.STATX_MNT_ID, &stx)
	})
	if err != nil {
		return stx, os.NewSyscallError("statx", err)
	}
	if stx.Mask&unix.STATX_MNT_ID == 0 {
		stx.Mnt_id, err = mountIDFromFdinfo(fd)
	}
	return stx, err
}

// mountIDFromFdinfo is for kernels before 5.8.
func mountIDFromFdinfo(fd int) (uint64, error) {
	f, err := os.Open("/proc/self/fdinfo/" + strconv.Itoa(fd))
	if err != nil {
		return 0, err
	}
	defer f.Close() //nolint:errcheck // only read
	lines := bufio.NewScanner(f)
	for lines.Scan() {
		if value, ok := strings.CutPrefix(lines.Text(), "mnt_id:"); ok {
			return strconv.ParseUint(strings.TrimSpace(value), 10, 64)
		}
	}
	if err := lines.Err(); err != nil {
		return 0, err
	}
	return 0, fmt.Errorf("%s has no mnt_id: %w", f.Name(), errors.ErrUnsupported)
}

// spaceOf takes the needed fields from statfs's answer. The unit of its blocks is f_frsize, as in
// statvfs(3); some filesystems leave that at 0 and mean f_bsize.
func spaceOf(st *unix.Statfs_t) space {
	unit := st.Frsize
	if unit <= 0 {
		unit = st.Bsize
	}
	return space{
		blockBytes:   uint64(max(unit, 0)),
		blocks:       st.Blocks,
		free:         st.Bfree,
		available:    st.Bavail,
		inodesTotal:  st.Files,
		inodesUnused: st.Ffree,
		fsid:         fsidOf(st),
	}
}

// fsidOf leaves out what differs within one filesystem: btrfs mixes the ID of the
// subvolume into f_fsid (fs/btrfs/super.c: btrfs_statfs), for all usual IDs into the
// second half alone.
func fsidOf(st *unix.Statfs_t) string {
	id := st.Fsid
	if id.Val == [2]int32{} {
		return ""
	}
	if st.Type == unix.BTRFS_SUPER_MAGIC {
		return fmt.Sprintf("%08x", uint32(id.Val[0]))
	}
	return fmt.Sprintf("%08x%08x", uint32(id.Val[0]), uint32(id.Val[1]))
}

// maxAsked is how many mounts a cachedSource remembers.
const maxAsked = 1024

// cachedSource is the kernel with a cached mount table that is read again only after a change: on a
// node with hundreds of pods reading takes milliseconds. It keeps the mounts that were asked about,
// and finds all of them again in one reading.
type cachedSource struct {
	kernelSource
	// watched is an open mountinfo of its own: the kernel remembers per open file which changes it
	// has reported (proc_pid_mounts(5)).
	watched *os.File
	// reading is held while the table is read: all roles ask at the same moment, and one reading serves them.
	reading sync.Mutex

	mu     sync.Mutex
	table  map[uint64]mount // guarded by mu; nil: has to be read
	asked  map[uint64]bool  // guarded by mu; the table has those of them that exist
	closed bool             // guarded by mu
	// found are the mounts of the locations that were looked at since foundSince; guarded by mu.
	found      map[location]*mount
	foundSince time.Time
}

// foundFor is how long the mount of a location is remembered. The kernel reuses mount IDs, so another mount of the same
// filesystem can show the same file at the same path.
const foundFor = time.Minute

var _ source = (*cachedSource)(nil)

func newCachedSource() (*cachedSource, error) {
	f, err := openMountinfo()
	if err != nil {
		return nil, err
	}
	return &cachedSource{watched: f, asked: map[uint64]bool{}}, nil
}

// close makes later callers get os.ErrClosed.
func (c *cachedSource) close() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closed, c.found = true, nil
	return c.watched.Close()
}

// look knows the mount of a path that still leads to the same file through the same mount. Each pod changes the mount
// table, and that is no reason to read it again.
func (c *cachedSource) look(path string) (location, error) {
	at, err := c.kernelSource.look(path)
	if err != nil {
		return at, err
	}
	key := at
	key.space = space{fsid: at.space.fsid}
	c.mu.Lock()
	if c.found == nil || time.Since(c.foundSince) > foundFor {
		c.found, c.foundSince = map[location]*mount{}, time.Now()
	}
	found := c.found
	at.on = found[key]
	c.mu.Unlock()
	if at.on != nil {
		return at, nil
	}
	if m, ok, err := c.mount(at.mountID); err == nil && ok && Within(at.path, m.mountpoint) { // else the caller finds out why
		c.mu.Lock()
		defer c.mu.Unlock()
		at.on, found[key] = &m, &m
	}
	return at, nil
}

// mount checks each time whether the table has changed, which is exact and takes less than a
// microsecond.
func (c *cachedSource) mount(id uint64) (mount, bool, error) {
	c.reading.Lock()
	defer c.reading.Unlock()
	c.mu.Lock()
	err := c.forgetChangedLocked()
	if m, ok := c.table[id]; err != nil || c.table != nil && c.asked[id] {
		c.mu.Unlock()
		return m, ok, err
	}
	asked := maps.Clone(c.asked)
	c.mu.Unlock()
	if len(asked) >= maxAsked {
		clear(asked)
	}
	asked[id] = true
	table, err := readMounts(func(id uint64) bool { return asked[id] })
	if err != nil {
		return mount{}, false, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.table, c.asked = table, asked
	m, ok := table[id]
	return m, ok, c.forgetChangedLocked() // it may have changed while it was read
}

func (c *cachedSource) forgetChangedLocked() error {
	if c.closed {
		return fmt.Errorf("watch the mount table: %w", os.ErrClosed)
	}
	changed, err := pollMounts(int(c.watched.Fd()), -1, 0)
	if changed {
		c.table = nil
	}
	return err
}

// openMountinfo opens the mount table for poll(2) alone: not through Go's poller, which would
// consume the changes.
func openMountinfo() (*os.File, error) {
	fd, err := retryInterrupted(func() (int, error) {
		return unix.Open("/proc/self/mountinfo", unix.O_RDONLY|unix.O_CLOEXEC, 0)
	})
	if err != nil {
		return nil, fmt.Errorf("watch the mount table: %w", &os.PathError{Op: "open", Path: "/proc/self/mountinfo", Err: err})
	}
	return os.NewFile(uintptr(fd), "/proc/self/mountinfo"), nil
}

// pollMounts waits until the mount table has changed since fd, a mountinfo, was opened or last
// asked about, until stop is readable, or for a number of milliseconds; -1 means no limit.
func pollMounts(fd, stop, milliseconds int) (changed bool, err error) {
	fds := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLPRI}, {Fd: int32(stop), Events: unix.POLLIN}}
	_, err = retryInterrupted(func() (int, error) { return unix.Poll(fds, milliseconds) })
	if err != nil {
		return false, fmt.Errorf("watch the mount table: %w", os.NewSyscallError("poll", err))
	}
	return fds[0].Revents&(unix.POLLPRI|unix.POLLERR) != 0, nil
}

// watchMounts calls changed after each change of the mount table, until ctx ends. It blocks a
// thread in the kernel meanwhile.
func watchMounts(ctx context.Context, changed func()) (err error) {
	f, err := openMountinfo()
	if err != nil {
		return err
	}
	defer f.Close() //nolint:errcheck // only read
	stop, end, err := os.Pipe()
	if err != nil {
		return fmt.Errorf("watch the mount table: %w", err)
	}
	defer stop.Close() //nolint:errcheck // nothing was written to it
	over := context.AfterFunc(ctx, func() {
		_ = end.Close() //nolint:errcheck // it wakes the thread up
	})
	defer func() {
		if over() {
			err = errors.Join(err, end.Close())
		}
	}()
	for ctx.Err() == nil {
		is, err := pollMounts(int(f.Fd()), int(stop.Fd()), -1)
		if err != nil {
			return err
		}
		if is {
			changed()
			wait(ctx, mountsGap, nil) // the changes meanwhile count as one
		}
	}
	return nil
}

// retryInterrupted repeats a call that a signal interrupted: the Go runtime sends itself signals,
// and slow filesystems abort on any.
func retryInterrupted[T any](call func() (T, error)) (T, error) {
	for {
		v, err := call()
		if !errors.Is(err, unix.EINTR) {
			return v, err
		}
	}
}
