package rootdir

import (
	"errors"
	"fmt"
	"os"
	"strconv"

	"golang.org/x/sys/unix"
)

// ErrInUse says that a file is open or mapped.
var ErrInUse = errors.New("it is open or mapped")

// IfUnused calls do with the facts of a regular file, unless the file is open or mapped anywhere: in a
// process of any namespace, in flight over a socket, or as a loop device. The kernel grants a write lease
// only then, and blocks any open of the file until do has returned (fcntl(2), "Leases"). That needs
// CAP_LEASE for files of other users.
func (r *Root) IfUnused(name string, do func(Place) error) error {
	return r.on("check", name, func(dir int, base string) error {
		// Opening a device or a pipe would have effects, so the type is checked first.
		handle, err := openat2(dir, base, unix.O_PATH, 0)
		if err != nil {
			return err
		}
		defer closeFD(handle)
		if p, err := statx(handle, "", unix.AT_EMPTY_PATH); err != nil {
			return err
		} else if !p.IsFile() {
			return errors.New("it is not a regular file")
		}
		fd, err := retryInterrupted(func() (int, error) {
			return unix.Open("/proc/self/fd/"+strconv.Itoa(handle), unix.O_RDONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
		})
		if err == nil {
			defer closeFD(fd)
			_, err = unix.FcntlInt(uintptr(fd), unix.F_SETLEASE, unix.F_WRLCK)
		}
		if errors.Is(err, unix.EAGAIN) {
			return ErrInUse
		}
		if err != nil {
			return fmt.Errorf("take a lease, which shows whether it is open: %w", err)
		}
		// Closing is not enough while a process is being started, see Unlock.
		defer unix.FcntlInt(uintptr(fd), unix.F_SETLEASE, unix.F_UNLCK) //nolint:errcheck // then it ends with the descriptor
		p, err := statx(fd, "", unix.AT_EMPTY_PATH)
		if err != nil {
			return err
		}
		return do(p)
	})
}

// Writable returns why this process may not remove entries of the root; nil if it may.
func (r *Root) Writable() error {
	return r.Do("write to", func(fd int) error { return unix.Faccessat(fd, ".", unix.W_OK|unix.X_OK, 0) })
}

// OpenReal is [Open] for a path without symlinks. With one, the error is syscall.ELOOP.
func OpenReal(path string) (*Root, error) {
	how := unix.OpenHow{Flags: unix.O_RDONLY | unix.O_DIRECTORY | unix.O_CLOEXEC | unix.O_NONBLOCK, Resolve: unix.RESOLVE_NO_SYMLINKS}
	fd, err := retryInterrupted(func() (int, error) { return unix.Openat2(unix.AT_FDCWD, path, &how) })
	if err != nil {
		return nil, &os.PathError{Op: "open", Path: path, Err: err}
	}
	return &Root{path: path, file: os.NewFile(uintptr(fd), path)}, nil
}
