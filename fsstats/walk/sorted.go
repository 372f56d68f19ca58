package walk

import (
	"cmp"
	"encoding/binary"
	"slices"

	"golang.org/x/sys/unix"
)

// A directory lists its entries in the order of their names' hashes. Once its inodes no longer fit into the cache, each
// would be a read of its own, so a large one is read in large portions, which are checked in the order of their inodes.
// Subdirectories always are: what the kernel reads ahead for one is then needed next, before it is reclaimed.

const (
	// largeDirBytes is the size from which a directory is large: some 15 000 names.
	largeDirBytes = 512 << 10
	// sortedBytes is the size of such a portion: some 200 000 names.
	sortedBytes = 6 << 20
)

// sorting has a token for each portion that the process may hold. Another walk does without, and waits for none: it may
// be on a filesystem that hangs.
var sorting = make(chan struct{}, 2)

// queueSubdirs adds those of a portion to the names that wait.
func (w *walker) queueSubdirs() {
	slices.SortFunc(w.subdirs, func(a, b entry) int { return cmp.Compare(a.inode, b.inode) })
	for _, e := range w.subdirs {
		w.names = append(w.names, e.name...)
	}
	if clear(w.subdirs); cap(w.subdirs) > bufferBytes/8 {
		w.subdirs = nil
	}
	w.subdirs = w.subdirs[:0]
}

// readSorted returns a large portion that begins with the entries in first. atEnd says that there are no more.
func (w *walker) readSorted(fd int, first []byte) (entries []byte, atEnd bool, err error) {
	all := append(make([]byte, 0, sortedBytes+bufferBytes), first...)
	var starts []uint32
	var offset int64
	for at, names := 0, len(w.names); ; {
		for at < len(all) {
			e, size, ok := parseEntry(all[at:])
			if !ok {
				return all, false, nil // the caller reports it
			}
			if e.kind == unix.DT_DIR || e.kind == unix.DT_UNKNOWN {
				names += len(e.name)
			}
			starts, offset, at = append(starts, uint32(at)), e.offset, at+size
		}
		if len(all) >= sortedBytes || names > waitingBytes {
			break
		}
		var n int
		if n, err = w.list.readDir(fd, all[len(all):len(all)+bufferBytes]); err != nil || n == 0 {
			atEnd = true
			break
		}
		all = all[:len(all)+n]
	}
	slices.SortFunc(starts, func(a, b uint32) int {
		return cmp.Compare(binary.NativeEndian.Uint64(all[a:]), binary.NativeEndian.Uint64(all[b:]))
	})
	entries = make([]byte, 0, len(all))
	for _, at := range starts {
		entry := all[at:][:binary.NativeEndian.Uint16(all[at+16:])]
		binary.NativeEndian.PutUint64(entry[8:], uint64(offset)) // whichever comes last says where the next portion begins
		entries = append(entries, entry...)
	}
	return entries, atEnd, err
}
