package ondisk

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime/debug"

	bolt "go.etcd.io/bbolt"
	"golang.org/x/sys/unix"

	"github.com/cleave-cri/cleave/internal/lib/bounded"
)

// attempts is how often a database is copied while it changes.
const attempts = 5

// viewCopy reads a copy of a database, in memory. The file itself can't be opened with bbolt: containerd holds its
// lock, also while it hangs, and a reader's lock would keep containerd from starting.
func viewCopy(path string, read func(*bolt.Tx) error) (err error) {
	copied, err := copyOf(path)
	if err != nil {
		return err
	}
	defer copied.Close() //nolint:errcheck // bbolt has closed it, unless it has panicked
	// bbolt panics on a damaged file, or follows it beyond its end.
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("it is damaged: %v", r)
		}
	}()
	db, err := bolt.Open(path, 0, &bolt.Options{ReadOnly: true, OpenFile: func(string, int, os.FileMode) (*os.File, error) { return copied, nil }})
	if err != nil {
		return err
	}
	return errors.Join(db.View(read), db.Close())
}

// copyOf returns a consistent copy. A transaction overwrites no page of the one before it, and ends by writing one of
// the first two pages: if these have not changed, the copy has the whole of a transaction.
func copyOf(path string) (*os.File, error) {
	file, err := os.OpenFile(path, os.O_RDONLY|unix.O_NOATIME|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	defer file.Close() //nolint:errcheck // only read
	mostBytes := bounded.CopyBytes()
	fd, err := unix.MemfdCreate("containerd's database", unix.MFD_CLOEXEC)
	if err != nil {
		return nil, os.NewSyscallError("memfd_create", err)
	}
	copied := os.NewFile(uintptr(fd), path)
	before, after := make([]byte, 2*os.Getpagesize()), make([]byte, 2*os.Getpagesize())
	for range attempts {
		_, errBefore := file.ReadAt(before, 0)
		size, errCopy := io.Copy(io.NewOffsetWriter(copied, 0), io.NewSectionReader(file, 0, mostBytes+1))
		_, errAfter := file.ReadAt(after, 0)
		if err = errors.Join(errBefore, errCopy, errAfter); err == nil && size > mostBytes {
			err = fmt.Errorf("it is larger than %d MiB", mostBytes>>20)
		}
		if err != nil {
			return nil, errors.Join(err, copied.Close())
		}
		if bytes.Equal(before, after) {
			return copied, nil
		}
	}
	return nil, errors.Join(errors.New("it keeps changing"), copied.Close())
}
