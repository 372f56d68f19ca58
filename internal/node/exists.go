package node

import (
	"errors"
	"os"
	"syscall"
	"time"

	"golang.org/x/sync/singleflight"
)

// statLimit is how long a filesystem may take to say whether a path exists.
const statLimit = time.Second

// pendingStats lets a path on a filesystem that hangs hold one thread, however often it is asked for.
var pendingStats singleflight.Group

// exists and absent are both false for a path on a disk that fails or hangs, or that this user may not search.
func exists(path string) bool { return statError(path) == nil }

func absent(path string) bool {
	err := statError(path)
	return errors.Is(err, os.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}

func statError(path string) error {
	answer := pendingStats.DoChan(path, func() (any, error) { return os.Stat(path) })
	select {
	case result := <-answer:
		return result.Err
	case <-time.After(statLimit):
		return os.ErrDeadlineExceeded
	}
}
