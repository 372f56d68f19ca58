package blocks

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// ErrNotRestored is the only error of [Filesystem.Borrow] after which something has changed.
var ErrNotRestored = errors.New("it is halved until the filesystem is mounted again")

// Borrow calls allocate while half of the kernel's emergency reserve can be allocated. ext4 and xfs withhold that reserve
// even from root, and refill it first when space comes free. Repeated calls never reach the other half. Its size is not
// stored on the disk, so a kill during allocate leaves it halved only until the next mount.
func (f Filesystem) Borrow(allocate func()) error {
	// Another borrower would take the half for the whole. The lock ends with Close.
	if err := unix.Flock(int(f.dir.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		return os.NewSyscallError("flock", err)
	}
	size, resize, err := f.reserve()
	if err == nil {
		err = resize(size / 2)
	}
	if err != nil {
		return fmt.Errorf("borrow from the reserve of %s: %w", f.dir.Name(), err)
	}
	allocate()
	if err := resize(size); err != nil {
		return fmt.Errorf("restore the reserve of %s: %w; %w", f.dir.Name(), err, ErrNotRestored)
	}
	return nil
}

// reserve returns the size of the emergency reserve in the filesystem's unit, and the way to change it.
func (f Filesystem) reserve() (size int64, resize func(int64) error, err error) {
	switch f.kind {
	case "xfs":
		// On a full disk older kernels restore only a part of the size, or hang (fs/xfs/xfs_fsops.c: xfs_reserve_blocks).
		if kernelMajor() < 6 {
			break
		}
		var pool xfsReserve
		err = ioctl(f.dir, "XFS_IOC_GET_RESBLKS", xfsGetReserve, &pool)
		return pool.size, func(to int64) error { return ioctl(f.dir, "XFS_IOC_SET_RESBLKS", xfsSetReserve, &xfsReserve{size: to}) }, err
	case "ext4":
		path, err := f.ext4Setting("reserved_clusters")
		if err != nil {
			return 0, nil, err
		}
		text, err := os.ReadFile(path)
		if err == nil {
			size, err = strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64)
		}
		return size, func(to int64) error { return os.WriteFile(path, strconv.AppendInt(nil, to, 10), 0) }, err
	}
	return 0, nil, errors.ErrUnsupported
}

// ext4Setting is the path of one of the filesystem's files in sysfs.
func (f Filesystem) ext4Setting(name string) (string, error) {
	var st unix.Stat_t
	if err := unix.Fstat(int(f.dir.Fd()), &st); err != nil {
		return "", os.NewSyscallError("fstat", err)
	}
	device, err := os.Readlink(fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(st.Dev), unix.Minor(st.Dev)))
	return filepath.Join("/sys/fs/ext4", filepath.Base(device), name), err
}

// kernelMajor is the first number of the kernel's version; 0 if it is unknown.
func kernelMajor() (major int) {
	var u unix.Utsname
	if unix.Uname(&u) == nil {
		_, _ = fmt.Sscanf(unix.ByteSliceToString(u.Release[:]), "%d.", &major) //nolint:errcheck // then it stays 0
	}
	return major
}
