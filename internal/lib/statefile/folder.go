package statefile

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// ErrFolderLocked says that another process uses the state folder.
var ErrFolderLocked = errors.New("another cleave uses this state folder")

const lockName = "lock"

// Unwritable says that an error comes from a full or read-only disk.
func Unwritable(err error) bool {
	return errors.Is(err, syscall.EROFS) || errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// LockFolder creates the state folder if it is missing and takes its lock, which
// lasts until the file is closed, in this process and in those that inherited it.
// If no file can be created, the folder itself is locked.
func LockFolder(dir string) (*os.File, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, fmt.Errorf("make the state folder: %w", err)
	}
	path := filepath.Join(dir, lockName)
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|syscall.O_CLOEXEC, 0o600)
	if Unwritable(err) {
		// An existing lock file does as well.
		for _, other := range []string{path, dir} {
			if old, oldErr := os.OpenFile(other, os.O_RDONLY|syscall.O_CLOEXEC, 0); oldErr == nil {
				f, err = old, nil
				break
			}
		}
	}
	if err == nil && f.Name() != dir {
		if err := folderFree(dir); err != nil {
			return nil, errors.Join(fmt.Errorf("lock the state folder %s: %w", dir, err), f.Close())
		}
	}
	if err != nil {
		return nil, fmt.Errorf("open the lock of the state folder: %w: choose another folder (stateDir), or run `cleave serve --passthrough`, which needs none", err)
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		owner := lockOwner(path)
		if errors.Is(err, unix.EWOULDBLOCK) {
			err = fmt.Errorf("%w: stop process %s first, or choose another folder (stateDir)", ErrFolderLocked, owner)
		}
		return nil, errors.Join(fmt.Errorf("lock the state folder %s: %w", dir, err), f.Close())
	}
	WriteOwner(f)
	return f, nil
}

// folderFree returns an error if another process has locked the folder itself,
// because it could not create a file there.
func folderFree(dir string) error {
	f, err := os.OpenFile(dir, os.O_RDONLY|syscall.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	if err = unix.Flock(int(f.Fd()), unix.LOCK_SH|unix.LOCK_NB); errors.Is(err, unix.EWOULDBLOCK) {
		err = fmt.Errorf("%w: stop it first, or choose another folder (stateDir)", ErrFolderLocked)
	}
	return errors.Join(err, f.Close())
}

// IsLock reports whether an open file is the lock of a state folder.
func IsLock(f *os.File, dir string) bool {
	own, err := f.Stat()
	if err != nil {
		return false
	}
	for _, path := range []string{filepath.Join(dir, lockName), dir} {
		if there, err := os.Stat(path); err == nil && os.SameFile(own, there) {
			return true
		}
	}
	return false
}

// WriteOwner writes this process's PID to the lock file, for messages only: on a
// full or read-only disk it is missing or old, and cleave serves all the same. It
// writes before it truncates, so that an allocated block is never given up.
func WriteOwner(f *os.File) {
	note := strconv.Itoa(os.Getpid()) + "\n"
	if _, err := f.WriteAt([]byte(note), 0); err != nil {
		return
	}
	_ = f.Truncate(int64(len(note))) //nolint:errcheck // for messages only
}

// Owner is the process that has noted itself in the lock of a state folder; 0 if none has. It may
// have ended since.
func Owner(dir string) int {
	pid, _ := strconv.Atoi(lockOwner(filepath.Join(dir, lockName))) //nolint:errcheck // then it is 0
	return pid
}

func lockOwner(path string) string {
	pid, err := os.ReadFile(path)
	if err != nil || len(pid) == 0 {
		return "(unknown)"
	}
	first, _, _ := strings.Cut(string(pid), "\n")
	return first
}
