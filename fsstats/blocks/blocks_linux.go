// Package blocks asks a mounted filesystem what no walk shows: its size, its metadata, which extents are shared, and what
// lies beneath mount points. It opens no device, and only [Filesystem.Borrow] and [Filesystem.Repay] change anything. Most calls need
// CAP_SYS_ADMIN, and all may hang with their disk.
//
// It imports fsstats/pace of this module; any package may import it.
package blocks

import (
	"context"
	"errors"
	"io/fs"
	"math"
	"os"
	"runtime"
	"strconv"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Filesystem is an open folder, through which its filesystem is asked.
type Filesystem struct {
	dir *os.File
	// kind is the type as in the mount table.
	kind string
}

// Open opens the filesystem of a folder. kind is its type, such as "xfs".
func Open(folder, kind string) (Filesystem, error) {
	dir, err := os.OpenFile(folder, os.O_RDONLY|unix.O_DIRECTORY, 0)
	return Filesystem{dir, kind}, err
}

// Close closes the folder.
func (f Filesystem) Close() { _ = f.dir.Close() } //nolint:errcheck // only read

func ioctl[T any](f *os.File, name string, request uintptr, arg *T) error {
	defer runtime.KeepAlive(f)
	for {
		switch _, _, errno := unix.Syscall(unix.SYS_IOCTL, f.Fd(), request, uintptr(unsafe.Pointer(arg))); errno {
		case 0:
			return nil
		case unix.EINTR:
		default:
			return os.NewSyscallError(name, errno)
		}
	}
}

func pathOf(fd int) string { return "/proc/self/fd/" + strconv.Itoa(fd) }

// Uncover calls do with a path to a copy of a mount in which nothing else is mounted. The copy is attached nowhere, so no
// other process sees it, and it ends with the call (open_tree(2), Linux 5.2).
func Uncover(mountpoint string, do func(path string) error) error {
	fd, err := unix.OpenTree(unix.AT_FDCWD, mountpoint, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC|unix.AT_NO_AUTOMOUNT)
	if err != nil {
		return &fs.PathError{Op: "open_tree", Path: mountpoint, Err: err}
	}
	defer unix.Close(fd) //nolint:errcheck // only read
	return do(pathOf(fd))
}

// MetadataBytes is the part of df's used space that the filesystem keeps for itself. That leaves out the journal and inode
// tables of ext4 and the log of xfs, which are no part of df's size either. Unless thorough, it may be a lower bound on a large xfs.
func (f Filesystem) MetadataBytes(ctx context.Context, thorough bool) (int64, error) {
	switch f.kind {
	case "xfs":
		return f.xfsMetadata(ctx, thorough)
	case "btrfs":
		return f.btrfsMetadata()
	}
	return 0, nil
}

// SizeBytes is how much of its device the filesystem covers. capacityBytes is its size by df. The error is
// [errors.ErrUnsupported] if the filesystem does not say.
func (f Filesystem) SizeBytes(ctx context.Context, capacityBytes uint64) (int64, error) {
	switch f.kind {
	case "xfs":
		g, err := f.xfsGeometry()
		return g.dataBlocks * int64(g.blockBytes), err
	case "btrfs":
		d, err := f.BtrfsDevice()
		return d.sizeBytes, err
	case "ext4", "ext3":
		var end uint64
		err := f.eachMapping(ctx, capacityBytes, func(m *mapping) bool { end = max(end, m.physical+m.length); return true })
		if err != nil || end > 0 {
			return int64(end), err
		}
	}
	return 0, errors.ErrUnsupported
}

// mapping is struct fsmap of linux/fsmap.h.
type mapping struct {
	device, flags                   uint32
	physical, owner, offset, length uint64
	_                               [3]uint64
}

const (
	getFSMap                       = 0xc0c0583b
	mappingOfNoFile, mappingIsLast = 0x10, 0x20
)

// eachMapping lists the extents of the data device from an offset on, while do returns true (ioctl_getfsmap(2), Linux 4.12).
func (f Filesystem) eachMapping(ctx context.Context, from uint64, do func(*mapping) bool) error {
	var st unix.Stat_t
	if err := unix.Fstat(int(f.dir.Fd()), &st); err != nil {
		return os.NewSyscallError("fstat", err)
	}
	var q struct {
		_              [2]uint32
		count, entries uint32
		_              [6]uint64
		low, high      mapping
		found          [2048]mapping
	}
	q.count, q.low = uint32(len(q.found)), mapping{device: uint32(st.Dev), physical: from}
	q.high = mapping{device: uint32(st.Dev), flags: math.MaxUint32, physical: math.MaxUint64, owner: math.MaxUint64, offset: math.MaxUint64}
	for ctx.Err() == nil {
		if err := ioctl(f.dir, "FS_IOC_GETFSMAP", getFSMap, &q); err != nil || q.entries == 0 {
			return err
		}
		for i := range q.entries {
			if m := &q.found[i]; !do(m) || m.flags&mappingIsLast != 0 {
				return nil
			}
		}
		q.low = q.found[q.entries-1]
	}
	return ctx.Err()
}
