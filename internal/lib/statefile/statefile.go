// Package statefile opens, locks and allocates the files in which cleave keeps its state. Their space is
// allocated once, so that writing never needs any: state matters most when the disk is full.
package statefile

import (
	"errors"
	"fmt"
	"os"
	"syscall"

	"golang.org/x/sys/unix"
)

// noCopyOnWrite is FS_NOCOW_FL of linux/fs.h.
const noCopyOnWrite = 0x0080_0000

// ErrLocked says that another process has a file open for writing.
var ErrLocked = errors.New("another process writes to it")

// Open opens a regular file, or creates one that only its owner may read, and returns its size. It
// follows no symlink. With exclusive the file is locked until it is closed; the error then wraps
// [ErrLocked] if another process has it.
func Open(path string, exclusive bool) (_ *os.File, size int64, err error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|unix.O_NOFOLLOW, 0o600)
	if err != nil {
		return nil, 0, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(fmt.Errorf("%s: %w", path, err), f.Close())
		}
	}()
	if exclusive {
		if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); errors.Is(err, unix.EWOULDBLOCK) {
			return nil, 0, ErrLocked
		} else if err != nil {
			return nil, 0, err
		}
	}
	info, err := f.Stat()
	if err != nil {
		return nil, 0, err
	}
	if !info.Mode().IsRegular() {
		return nil, 0, errors.New("it is not a regular file; remove it")
	}
	return f, info.Size(), nil
}

// Preallocate allocates space for a file, so that later writes need none (fallocate(2)). On
// copy-on-write filesystems it requests writing in place, which only works while the file is empty
// (chattr(1), C). Space that is already allocated is not requested again: a full xfs refuses that.
func Preallocate(f *os.File, bytes int64) error {
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if st, ok := info.Sys().(*syscall.Stat_t); ok && info.Size() >= bytes && st.Blocks*512 >= bytes {
		return nil
	}
	conn, err := f.SyscallConn()
	if err != nil {
		return err
	}
	var inner error
	if err := conn.Control(func(fd uintptr) {
		// Other filesystems have no such flag, and don't need it. If setting it fails, only the
		// guarantee is lost.
		if flags, err := unix.IoctlGetInt(int(fd), unix.FS_IOC_GETFLAGS); err == nil && flags&noCopyOnWrite == 0 {
			_ = unix.IoctlSetPointerInt(int(fd), unix.FS_IOC_SETFLAGS, flags|noCopyOnWrite) //nolint:errcheck // see above
		}
		for {
			if inner = unix.Fallocate(int(fd), 0, 0, bytes); !errors.Is(inner, unix.EINTR) {
				return
			}
		}
	}); err != nil {
		return err
	}
	if errors.Is(inner, unix.EOPNOTSUPP) {
		inner = fmt.Errorf("%w: the filesystem can't allocate space in advance", errors.ErrUnsupported)
	}
	return inner
}

// SyncDir makes the names in a folder survive a power failure.
func SyncDir(path string) error {
	d, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}
