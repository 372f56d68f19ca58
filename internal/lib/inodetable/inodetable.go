// Package inodetable reads the attributes of many files at once, by their inode numbers, from the inode tables on the block
// device of an ext4. It only reads, and answers only where a stat would give the same answer. For all other inodes the caller
// has to stat.
//
// xfs has no part in it. Its tables on the disk lag behind, and its bulkstat saves only a fifth of the time, since it loads each
// inode as a stat does. bulkstat also makes xfs free the blocks that a crash has left past the end of a file. Sums then differ from
// those of du, and on a frozen filesystem the call waits for the thaw.
package inodetable

import (
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

const (
	// MostExpected is how many inodes a [Reader] should be told of at once.
	MostExpected = 1024
	// spanInodes bounds one read: its inodes are within an aligned range of so many numbers.
	spanInodes = 256
	// mostGap is the largest difference between two numbers that are read together. Copying the inodes between those costs
	// less than another system call.
	mostGap = 64
	// sectorBytes is the unit of st_blocks.
	sectorBytes = 512
	// slackBytes is by how much a file's blocks may exceed its size without having been preallocated.
	slackBytes = 64 << 10
)

// ErrUnsupported says that the filesystem has no tables that can be trusted.
var ErrUnsupported = errors.New("its inode tables can't be used")

// Inode is a regular file.
type Inode struct {
	// Blocks is st_blocks.
	Blocks uint64
	// Size can lag behind st_size by less than 64 KiB while the file is written.
	Size  uint64
	Links uint32
	// Changed and Modified are st_ctime and st_mtime, in nanoseconds since 1970.
	Changed, Modified int64
}

// isDense reports whether the file exists, and is neither sparse nor preallocated. Writes to those need not show in a table.
func (n Inode) isDense() bool {
	bytes := n.Blocks * sectorBytes
	return n.Links > 0 && bytes >= n.Size && bytes-n.Size < slackBytes
}

// Mount is what the mount table says of a filesystem.
type Mount struct {
	// Options are the filesystem's own.
	Source, Options string
}

// Table has the inodes of one filesystem. Several goroutines may use it, each with a [Reader].
type Table struct {
	fd int
	layout
	// settled is the time before which all writes have got their blocks, in nanoseconds since 1970.
	settled int64
	// readAhead has a bit for each part of the tables that was read ahead. Beyond 134 million inodes parts share a bit.
	readAhead [1 << 12]atomic.Uint64
}

// Open opens the table of the filesystem that has an open directory. It calls mount only for an ext4.
func Open(dir int, mount func() (Mount, error)) (*Table, error) {
	var filesystem unix.Statfs_t
	if err := unix.Fstatfs(dir, &filesystem); err != nil {
		return nil, fmt.Errorf("find the type of the filesystem: %w", err)
	}
	if filesystem.Type != unix.EXT4_SUPER_MAGIC {
		return nil, fmt.Errorf("%w: it is no ext4", ErrUnsupported)
	}
	m, err := mount()
	if err != nil {
		return nil, err
	}
	return openExt4(dir, m)
}

// Close ends the use of the table and of its readers.
func (t *Table) Close() error { return unix.Close(t.fd) }

// Reader looks up inodes for one goroutine. It keeps nothing from one call of Expect to the next, so an inode is never older
// than the listing that has named it.
type Reader struct {
	device deviceReader
	// numbers are the expected ones, ascending. inodes and isRead have an element for each.
	numbers []uint64
	inodes  []Inode
	isRead  []bool
	reads   int64
}

// NewReader returns a reader that expects nothing.
func (t *Table) NewReader() *Reader {
	return &Reader{device: deviceReader{Table: t, buffer: make([]byte, spanInodes*t.inodeBytes)}}
}

// Expect names the inodes that are looked up next. The reader uses the slice until the next call.
func (r *Reader) Expect(numbers []uint64) {
	slices.Sort(numbers)
	r.numbers = slices.Compact(numbers)
	r.inodes = append(r.inodes[:0], make([]Inode, len(r.numbers))...)
	r.isRead = append(r.isRead[:0], make([]bool, len(r.numbers))...)
}

// Lookup returns an expected inode. ok is false if the file needs a stat. It reads at most once, with the inode's neighbours.
func (r *Reader) Lookup(number uint64) (_ Inode, ok bool) {
	i, isExpected := slices.BinarySearch(r.numbers, number)
	if !isExpected {
		return Inode{}, false
	}
	if !r.isRead[i] {
		r.readAround(i)
	}
	return r.inodes[i], r.inodes[i].isDense()
}

// TakeReads returns the number of reads since the last call.
func (r *Reader) TakeReads() (reads int64) {
	reads, r.reads = r.reads, 0
	return reads
}

func (r *Reader) readAround(i int) {
	from, end := i, i+1
	for from > 0 && r.joinsPrevious(from) {
		from--
	}
	for end < len(r.numbers) && r.joinsPrevious(end) {
		end++
	}
	for j := from; j < end; j++ {
		r.isRead[j] = true
	}
	r.device.read(r.numbers[from:end], r.inodes[from:end])
	r.reads++
}

func (r *Reader) joinsPrevious(i int) bool {
	previous, number := r.numbers[i-1], r.numbers[i]
	isSameSpan := (previous-1)/spanInodes == (number-1)/spanInodes // ext4 counts from 1
	return isSameSpan && number-previous <= mostGap
}
