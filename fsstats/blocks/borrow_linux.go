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
var ErrNotRestored = errors.New("it is halved until the next prune, or until the filesystem is mounted again")

// loanPrefix and a device's numbers name the file that has the size of its reserve while that is halved. Like the halving, the
// file ends with a reboot.
const loanPrefix = "/run/cleave-reserve-"

// Borrow calls allocate while half of the kernel's emergency reserve can be allocated. ext4 and xfs withhold that reserve
// even from root, and refill it first when space comes free. Repeated calls never reach the other half. After a kill during
// allocate it stays halved until the next call, [Filesystem.Repay] or the next mount.
func (f Filesystem) Borrow(allocate func()) error {
	if err := errors.Join(f.lock(), f.Repay()); err != nil {
		return err
	}
	size, resize, err := f.reserve()
	if err == nil {
		_ = os.WriteFile(f.loan(), strconv.AppendInt(nil, size, 10), 0o600) //nolint:errcheck // freeing space must not need any
		err = resize(size / 2)
	}
	if err != nil {
		return fmt.Errorf("borrow from the reserve of %s: %w", f.dir.Name(), err)
	}
	allocate()
	if err := resize(size); err != nil {
		return fmt.Errorf("restore the reserve of %s: %w; %w", f.dir.Name(), err, ErrNotRestored)
	}
	_ = os.Remove(f.loan()) //nolint:errcheck // Repay ignores a loan of a reserve that is whole
	return nil
}

// Repay restores the reserve if a process was killed in [Filesystem.Borrow]. A size that someone has set since then stays.
func (f Filesystem) Repay() error {
	if _, err := os.Stat(f.loan()); err != nil || f.lock() != nil { // there is no loan, or its borrower lives
		return nil
	}
	text, _ := os.ReadFile(f.loan())                   //nolint:errcheck // it has just been repaid
	whole, _ := strconv.ParseInt(string(text), 10, 64) //nolint:errcheck // it was killed before it had borrowed
	size, resize, err := f.reserve()
	if err == nil && whole > 0 && size == whole/2 {
		err = resize(whole)
	}
	if err != nil {
		return fmt.Errorf("restore the reserve of %s after a prune that was killed: %w; %w", f.dir.Name(), err, ErrNotRestored)
	}
	_ = os.Remove(f.loan()) //nolint:errcheck // as in Borrow
	return nil
}

// lock lasts until Close. Without it another borrower would take the half for the whole.
func (f Filesystem) lock() error {
	return os.NewSyscallError("flock", unix.Flock(int(f.dir.Fd()), unix.LOCK_EX|unix.LOCK_NB))
}

func (f Filesystem) loan() string { return loanPrefix + f.device() }

// device is major:minor; empty if that is unknown.
func (f Filesystem) device() string {
	var st unix.Stat_t
	if unix.Fstat(int(f.dir.Fd()), &st) != nil {
		return ""
	}
	return fmt.Sprintf("%d:%d", unix.Major(st.Dev), unix.Minor(st.Dev))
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
	device, err := os.Readlink("/sys/dev/block/" + f.device())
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
