package writes

import (
	"cmp"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/fsstats"
)

// The limits of what is remembered. Beyond them files have no writer.
const (
	mostFolders = 1024
	mostNames   = 16_384
	// mostShapes is for one folder, mostWriters for one file or shape.
	mostShapes, mostWriters = 64, 4
	// A tree counts as one writer's once that writer, and no other, was seen in treeFrom of its
	// folders, or in numberedFrom if their names differ only in numbers.
	treeFrom, numberedFrom = 16, 4
)

// Files remembers who has written the files of one filesystem. The zero value knows none. One
// goroutine uses it.
type Files struct {
	folders map[string]*folder
	// names counts the files that are remembered one by one.
	names int
	// added counts the folders that are new since trees were last looked for.
	added int
	// collectedAt is when a [Listener] last began to report.
	collectedAt time.Time
}

// folder has the writers of the files directly in a folder, or of a whole tree.
type folder struct {
	byName, byShape map[string]writers
	// tree is the writer of everything below; nil if files are told apart.
	tree *Writer
	// shares are the result of the last measurement, bytes and inodes their sum.
	shares        []share
	bytes, inodes int64
	// inode is the folder's own number at that measurement.
	inode uint64
	// active says that it was written since then, or had changed by then.
	active bool
	// restored are the writers that it had before a restart. They keep it out of another's tree.
	restored writers
	// past has those writers by shape, where other files of the shape were written unseen.
	past map[string]pastWriters
	// seen says that this process has seen a write. Only such folders make a tree.
	seen bool
	baseline
}

// share is what a set of writers has in a folder.
type share struct {
	dir     string
	writers []Writer
	usage   *Usage
}

// writers are those of a file, the latest last. An unknown one is alone.
type writers []Writer

func (ws writers) with(w Writer) writers {
	if slices.Contains(ws, w) || w == (Writer{}) && len(ws) > 0 {
		return ws
	}
	if !ws.known() {
		return writers{w}
	}
	return append(slices.Clone(ws[max(0, len(ws)+1-mostWriters):]), w)
}

func (ws writers) known() bool { return len(ws) > 0 && ws[0] != Writer{} }

// Empty says that no writer is known.
func (f *Files) Empty() bool { return len(f.folders) == 0 }

// Add notes that a file of a disk was written.
func (f *Files) Add(d Disk, path string, w Writer) { f.add(d, path, w, time.Now()) }

func (f *Files) add(d Disk, path string, w Writer, until time.Time) {
	dir, name := filepath.Dir(path), filepath.Base(path)
	if root, tree := f.treeOf(dir); tree != nil {
		if w == *tree || w == (Writer{}) {
			f.folders[root].active, f.folders[root].seen = true, true
			f.folders[root].wrote("", w, until)
			return
		}
		delete(f.folders, root) // it is shared after all
	}
	in := f.folders[dir]
	if in == nil {
		if f.added++; f.added >= treeFrom {
			f.findTrees(d)
			f.add(d, path, w, until)
			return
		}
		if len(f.folders) >= mostFolders {
			return
		}
		if f.folders == nil {
			f.folders = map[string]*folder{}
		}
		in = &folder{byName: map[string]writers{}, byShape: map[string]writers{}}
		f.folders[dir] = in
	}
	in.active, in.seen = true, true
	if shape := shapeOf(name); len(in.byShape) < mostShapes || in.byShape[shape] != nil {
		in.byShape[shape] = in.byShape[shape].with(w)
		in.wrote(shape, w, until)
	}
	if in.byName[name] == nil {
		if f.names >= mostNames {
			return
		}
		f.names++
	}
	in.byName[name] = in.byName[name].with(w)
}

// writersOf returns the writers of a file in the folder; none if it has none.
func (in *folder) writersOf(name string) writers {
	own := in.byName[name]
	if like := in.byShape[shapeOf(name)]; !own.known() && len(like) > 0 {
		return like
	}
	return own
}

// writersOf returns the writers of a file; none if it has none.
func (f *Files) writersOf(dir, name string) writers {
	if _, tree := f.treeOf(dir); tree != nil {
		return writers{*tree}
	}
	if in := f.folders[dir]; in != nil {
		return in.writersOf(name)
	}
	return nil
}

// treeOf finds the tree that a folder is in.
func (f *Files) treeOf(dir string) (root string, w *Writer) {
	for ; dir != "/"; dir = filepath.Dir(dir) {
		if in := f.folders[dir]; in != nil && in.tree != nil {
			return dir, in.tree
		}
	}
	return "", nil
}

// findTrees replaces many folders of one writer by the tree that has them, the innermost first.
func (f *Files) findTrees(d Disk) {
	f.added = 0
	type below struct {
		folders int
		writers writers
		// shape is that of all subfolders that lead to them, unless they are mixed.
		shape, last    string
		mixed, several bool
	}
	all := map[string]below{}
	for dir, in := range f.folders {
		for name := ""; dir != "/"; name, dir = filepath.Base(dir), filepath.Dir(dir) {
			b := all[dir]
			if name != "" {
				b.mixed, b.several = b.mixed || b.last != "" && shapeOf(name) != b.shape, b.several || b.last != "" && name != b.last
				b.shape, b.last = shapeOf(name), name
			}
			if in.tree != nil {
				b.writers = b.writers.with(*in.tree)
			}
			for _, ws := range in.byShape {
				for _, w := range ws {
					b.writers = b.writers.with(w)
				}
			}
			for _, w := range in.restored {
				b.writers = b.writers.with(w)
			}
			if in.seen {
				b.folders++
			}
			all[dir] = b
		}
	}
	for _, root := range slices.SortedFunc(maps.Keys(all), func(a, b string) int { return cmp.Or(len(b)-len(a), cmp.Compare(a, b)) }) {
		b := all[root]
		if enough := b.folders >= treeFrom || b.folders >= numberedFrom && b.several && !b.mixed; !enough || len(b.writers) != 1 || !b.writers.known() || d.Shared(root) {
			continue
		}
		tree := &folder{tree: &b.writers[0], active: true, seen: true}
		tree.wrote("", b.writers[0], time.Now())
		for dir, in := range f.folders {
			if fsstats.Within(dir, root) {
				tree.shares, tree.inodes = append(tree.shares, in.shares...), tree.inodes+in.inodes
				delete(f.folders, dir)
			}
		}
		f.folders[root] = tree
		f.findTrees(d)
		return
	}
}

// shapeOf is a file's name without its numbers, and without the suffix of compression: "0007.chunk"
// and "5f3a9c1e.chunk" have one shape, and so have "syslog" and "syslog.2.gz".
func shapeOf(name string) string {
	for _, suffix := range []string{".gz", ".xz", ".zst"} {
		name = strings.TrimSuffix(name, suffix)
	}
	var shape []byte
	for word := range strings.FieldsFuncSeq(name, func(r rune) bool { return r == '.' || r == '-' || r == '_' || r == '@' }) {
		if len(word) >= 4 && strings.Trim(word, "0123456789abcdefABCDEF") == "" {
			continue
		}
		for i := range len(word) {
			if word[i] < '0' || word[i] > '9' {
				shape = append(shape, word[i])
			}
		}
	}
	return string(shape)
}
