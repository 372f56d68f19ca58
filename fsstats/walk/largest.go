package walk

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"golang.org/x/sys/unix"
)

// mostHoldings is the highest number of folders, and of files, in a list.
const mostHoldings = 1000

// Holding is a file or a folder with its usage; a folder's includes everything below it.
type Holding struct {
	// Path is relative to the root of the walk and begins with a slash. It has the names' bytes as
	// the filesystem has them, which need not be valid text. Of more than 64 levels it has the last
	// ones, after an ellipsis.
	Path  string
	Bytes int64
	// Inodes is 1 for a file.
	Inodes int64
}

// Largest is the usage of a tree and the largest things in it.
type Largest struct {
	Result
	// Folders and Files are sorted, the largest first. A folder is left out if nine tenths of it
	// are one thing in it, because that is what the user is looking for; so is the root.
	Folders, Files []Holding
}

// Order is what Largest is sorted by.
type Order int

// The orders.
const (
	// ByBytes finds what uses the space.
	ByBytes Order = iota
	// ByInodes finds what uses the inodes: files are then not listed.
	ByInodes
)

// FindLargest walks like [Measure], with one worker, and lists the most largest folders and files.
// When ctx ends it returns ctx's error with the results so far; a folder's figures are then a lower
// bound.
func FindLargest(ctx context.Context, root string, opt Options, order Order, most int) (Largest, error) {
	return findLargest(ctx, root, opt, order, most, kernelLister{})
}

func findLargest(ctx context.Context, root string, opt Options, order Order, most int, list lister) (Largest, error) {
	if most < 0 || most > mostHoldings {
		return Largest{}, errors.New("list the largest: the number must be from 0 to 1000")
	}
	opt.Workers = 1
	rank := &ranking{order: order, most: most}
	usage, err := measureInto(ctx, root, opt, list, maxLinked, nil, rank)
	return Largest{Result: usage, Folders: sorted(rank.folders, order), Files: sorted(rank.files, order)}, err
}

// ranking keeps the largest things that a walk finds. A nil pointer keeps nothing.
type ranking struct {
	order          Order
	most           int
	levels         []sum // of the directories on the walker's stack
	folders, files []Holding
}

// sum is the usage found so far in a directory that is being walked.
type sum struct {
	bytes, inodes int64
	// most is the value, in the chosen order, of the largest single thing in it.
	most int64
}

func (r *ranking) of(bytes, inodes int64) int64 {
	if r.order == ByInodes {
		return inodes
	}
	return bytes
}

// enter is called when a directory is pushed on the stack.
func (r *ranking) enter(a *attributes) {
	if r != nil {
		r.levels = append(r.levels, sum{bytes: int64(a.blocks) * 512, inodes: 1})
	}
}

// leave is called just before the directory at the top of the walker's stack is popped.
func (r *ranking) leave(w *walker) {
	if r == nil || len(r.levels) == 0 {
		return // the root could not be read
	}
	level := len(r.levels) - 1
	s := r.levels[level]
	r.levels = r.levels[:level]
	if level == 0 {
		return
	}
	value := r.of(s.bytes, s.inodes)
	above := &r.levels[level-1]
	above.bytes += s.bytes
	above.inodes += s.inodes
	above.most = max(above.most, value)
	if s.most < value-value/10 && r.fits(r.folders, value) {
		r.folders = r.insert(r.folders, Holding{Path: w.below(level), Bytes: s.bytes, Inodes: s.inodes})
	}
}

// end leaves the directories that an interrupted walk has not left.
func (r *ranking) end(w *walker) {
	for r != nil && len(r.levels) > 0 {
		r.leave(w)
	}
}

// file notes an entry that is not a directory, in the directory at the top. name ends with a zero
// byte.
func (r *ranking) file(w *walker, name []byte, a *attributes) {
	if r == nil {
		return
	}
	level := len(r.levels) - 1
	s := &r.levels[level]
	bytes := int64(a.blocks) * 512
	s.bytes += bytes
	s.inodes++
	s.most = max(s.most, r.of(bytes, 1))
	if r.order == ByBytes && r.fits(r.files, bytes) {
		r.files = r.insert(r.files, Holding{Path: w.below(level) + "/" + unix.ByteSliceToString(name), Bytes: bytes, Inodes: 1})
	}
}

// fits says whether something of that size belongs in the list.
func (r *ranking) fits(list []Holding, value int64) bool {
	if value == 0 || r.most == 0 {
		return false
	}
	return len(list) < r.most || value > r.of(list[len(list)-1].Bytes, list[len(list)-1].Inodes)
}

// insert keeps the list sorted, the largest first, and within its maximum length.
func (r *ranking) insert(list []Holding, h Holding) []Holding {
	value := r.of(h.Bytes, h.Inodes)
	at, _ := slices.BinarySearchFunc(list, value, func(l Holding, v int64) int {
		if r.of(l.Bytes, l.Inodes) >= v {
			return -1
		}
		return 1
	})
	list = slices.Insert(list, at, h)
	return list[:min(len(list), r.most)]
}

// sorted sorts by size, and things of the same size by path.
func sorted(list []Holding, order Order) []Holding {
	r := &ranking{order: order}
	slices.SortFunc(list, func(a, b Holding) int {
		return cmp.Or(cmp.Compare(r.of(b.Bytes, b.Inodes), r.of(a.Bytes, a.Inodes)), cmp.Compare(a.Path, b.Path))
	})
	return list
}
