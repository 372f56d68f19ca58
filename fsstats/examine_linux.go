package fsstats

import (
	"errors"
	"os"
	"slices"

	"golang.org/x/sys/unix"
)

// Access is what the kernel says about creating files at a path, when none is created.
type Access struct {
	Directory bool
	// Immutable says that the file is immutable or append-only (ioctl_iflags(2)).
	Immutable bool
	// ReadOnly says that the mount or its filesystem is.
	ReadOnly bool
}

// Examine follows a path and returns its access. It changes nothing, and blocks for as long as the filesystem does.
func Examine(path string) (Access, error) {
	var file unix.Statx_t
	_, err := retryInterrupted(func() (int, error) {
		return 0, unix.Statx(unix.AT_FDCWD, path, unix.AT_NO_AUTOMOUNT, unix.STATX_TYPE, &file)
	})
	if err != nil {
		return Access{}, &os.PathError{Op: "stat", Path: path, Err: err}
	}
	var fs unix.Statfs_t
	if _, err := retryInterrupted(func() (int, error) { return 0, unix.Statfs(path, &fs) }); err != nil {
		return Access{}, &os.PathError{Op: "statfs", Path: path, Err: err}
	}
	// An ext4 that has shut down still answers both from memory, but refuses attributes (fs/ext4/xattr.c: ext4_xattr_get).
	if fs.Type == unix.EXT4_SUPER_MAGIC {
		if _, err := unix.Getxattr(path, "user.cleave", nil); errors.Is(err, unix.EIO) {
			return Access{}, &os.PathError{Op: "getxattr", Path: path, Err: err}
		}
	}
	return Access{
		Directory: file.Mode&unix.S_IFMT == unix.S_IFDIR,
		Immutable: file.Attributes&(unix.STATX_ATTR_IMMUTABLE|unix.STATX_ATTR_APPEND) != 0,
		ReadOnly:  fs.Flags&unix.ST_RDONLY != 0,
	}, nil
}

// Failed reports whether an error says that a filesystem itself has failed: its device, its structures or its server.
func Failed(err error) bool {
	return slices.ContainsFunc([]error{unix.EIO, unix.EUCLEAN, unix.EBADMSG, unix.ENOTCONN, unix.ESTALE}, func(target error) bool {
		return errors.Is(err, target)
	})
}
