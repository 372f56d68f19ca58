package testnode

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

// Space is what statfs(2) says of a filesystem. FreeBytes includes root's reserve.
type Space struct {
	CapacityBytes, FreeBytes, AvailableBytes, FreeInodes int64
}

// SpaceOf measures the filesystem of a path.
func SpaceOf(t testing.TB, path string) Space {
	t.Helper()
	var st syscall.Statfs_t
	Must(t, syscall.Statfs(path, &st))
	return Space{
		CapacityBytes: int64(st.Blocks) * st.Bsize, FreeBytes: int64(st.Bfree) * st.Bsize,
		AvailableBytes: int64(st.Bavail) * st.Bsize, FreeInodes: int64(st.Ffree),
	}
}

// Allocate makes a file use at least so many bytes. It creates the file if need be.
func Allocate(t testing.TB, file string, bytes int64) {
	t.Helper()
	f, err := os.OpenFile(file, os.O_WRONLY|os.O_CREATE, 0o644)
	Must(t, err)
	Must(t, syscall.Fallocate(int(f.Fd()), 0, 0, bytes), f.Close())
}

// Leave fills a disk with a new file, until so many bytes are available.
func Leave(t testing.TB, file string, bytes int64) {
	t.Helper()
	Allocate(t, file, SpaceOf(t, filepath.Dir(file)).AvailableBytes-bytes)
}
