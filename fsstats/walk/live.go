package walk

import (
	"cmp"
	"context"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cleave-cri/cleave/internal/lib/kernelcache"
)

const (
	// LiveFor is for how long after its last change a file counts as being written.
	LiveFor = 3 * time.Second
	// mostLiveFiles is how many of those a [Result] has.
	mostLiveFiles = 16
)

// LiveFile is a file that was being written. A second look at it tells how fast, without a second walk.
type LiveFile struct {
	// Path begins with the root of the walk.
	Path                string
	Bytes, Preallocated int64
	At                  time.Time
}

// noteLive adds the entry that was just checked to the walker's result.
func (w *walker) noteLive(name []byte) {
	bytes, live := int64(w.attr.blocks)*512, w.usage.Live
	if len(w.stack) > namedLevels || len(live) == mostLiveFiles && bytes <= live[mostLiveFiles-1].Bytes {
		return
	}
	folder := w.path(len(w.stack) - 1)
	path := folder + "/" + unix.ByteSliceToString(name)
	w.usage.Live = withLive(live, LiveFile{path, bytes, Preallocated(w.attr.blocks, w.attr.size), time.Now()})
	if w.liveIn != nil {
		w.liveIn(folder)
	}
}

func withLive(list []LiveFile, f LiveFile) []LiveFile {
	at, _ := slices.BinarySearchFunc(list, f, func(a, b LiveFile) int { return cmp.Compare(b.Bytes, a.Bytes) })
	list = slices.Insert(list, at, f)
	return list[:min(len(list), mostLiveFiles)]
}

// Again is the file now. ok is false if it is gone.
func (f LiveFile) Again() (_ LiveFile, ok bool) {
	name, err := unix.BytePtrFromString(f.Path)
	var a attributes
	if err != nil || statx(unix.AT_FDCWD, name, statFlags, 0, &a) != nil {
		return f, false
	}
	return LiveFile{f.Path, int64(a.blocks) * 512, Preallocated(a.blocks, a.size), time.Now()}, true
}

// IfNew is the usage of a file or a tree, without what is reserved past the ends of files. It is zero for a mount, and for what
// was created before a moment, and so was only renamed or linked since.
func IfNew(ctx context.Context, path string, since time.Time) (bytes, inodes int64) {
	const tick = 10 * time.Millisecond // of the clock that files get their times from
	var s unix.Statx_t
	kernelcache.Charge(1)
	switch err := unix.Statx(unix.AT_FDCWD, path, unix.AT_SYMLINK_NOFOLLOW|unix.AT_NO_AUTOMOUNT, unix.STATX_BASIC_STATS|unix.STATX_BTIME, &s); {
	case err != nil, s.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0:
		return 0, 0
	case s.Mask&unix.STATX_BTIME != 0 && since.Sub(time.Unix(s.Btime.Sec, int64(s.Btime.Nsec))) > tick:
		return 0, 0
	case s.Mode&unix.S_IFMT == unix.S_IFDIR:
		tree, _ := Measure(ctx, path, Options{}) //nolint:errcheck // a part is a lower bound
		return tree.Bytes - tree.Preallocated, tree.Inodes
	}
	return int64(min(s.Blocks*512, s.Size)), 1
}
