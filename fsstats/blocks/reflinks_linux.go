package blocks

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math"
	"os"
	"slices"
	"sync"

	"golang.org/x/sys/unix"
)

// The request and flags of linux/fiemap.h.
const getExtents, extentIsLast, extentIsShared = 0xc020660b, 0x1, 0x2000

// mostShared is how many different shared extents are remembered, in some 10 MiB.
const mostShared = 200_000

type extent struct{ start, length int64 }

// Reflinks finds the bytes that files of one filesystem share. The zero value is ready; several goroutines may use it.
type Reflinks struct {
	mu      sync.Mutex
	extents map[extent]struct{} // guarded by mu
	// counted is the sum of their lengths, once for each file; guarded by mu.
	counted int64
	err     error // guarded by mu
}

// Add notes the shared extents of a file in an open folder.
func (r *Reflinks) Add(dir int, name string) {
	if err := r.add(dir, name); err != nil && !errors.Is(err, fs.ErrNotExist) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.err = fmt.Errorf("read the extents of %q: %w", name, err)
	}
}

func (r *Reflinks) add(dir int, name string) error {
	// A pod may have put a device or a pipe in its place, which must not be opened.
	fd, err := unix.Openat(dir, name, unix.O_PATH|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd) //nolint:errcheck // only read
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil || st.Mode&unix.S_IFMT != unix.S_IFREG {
		return err
	}
	file, err := os.OpenFile(pathOf(fd), os.O_RDONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return err
	}
	defer file.Close() //nolint:errcheck // only read
	var q struct {
		start, length        int64
		_, entries, count, _ uint32
		found                [64]struct {
			logical, physical, length, _, _ int64
			flags, _, _, _                  uint32
		}
	}
	for {
		q.length, q.count = math.MaxInt64-q.start, uint32(len(q.found))
		if err := ioctl(file, "FS_IOC_FIEMAP", getExtents, &q); err != nil || q.entries == 0 {
			return err
		}
		for _, e := range q.found[:q.entries] {
			if e.flags&extentIsShared != 0 && !r.note(extent{e.physical, e.length}) {
				return fmt.Errorf("more than %d extents are shared", mostShared)
			}
			if e.flags&extentIsLast != 0 {
				return nil
			}
			q.start = e.logical + e.length
		}
	}
}

// note returns false if there is no room for the extent.
func (r *Reflinks) note(e extent) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.extents == nil {
		r.extents = map[extent]struct{}{}
	}
	if _, known := r.extents[e]; !known && len(r.extents) == mostShared {
		return false
	}
	r.extents[e], r.counted = struct{}{}, r.counted+e.length
	return true
}

// SavedBytes is how much less the files take than du counts for them. With an error it is a lower bound.
func (r *Reflinks) SavedBytes() (int64, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	saved, end := r.counted, int64(0)
	for _, e := range slices.SortedFunc(maps.Keys(r.extents), func(a, b extent) int { return cmp.Compare(a.start, b.start) }) {
		if to := e.start + e.length; to > end {
			saved, end = saved-(to-max(e.start, end)), to
		}
	}
	return saved, r.err
}
