package walk

import (
	"cmp"
	"slices"
	"time"

	"golang.org/x/sys/unix"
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
