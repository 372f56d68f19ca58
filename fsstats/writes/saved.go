package writes

import (
	"cmp"
	"context"
	"maps"
	"path/filepath"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/fsstats/walk"
)

const (
	// mostSaved is how many folders are saved. One that needs more than mostSavedNames is left out.
	mostSaved, mostSavedNames = 128, 512
	// mostRestoredNames leaves room for the files that are written next.
	mostRestoredNames = mostNames / 2
)

// SavedFolder has the writers of a folder for the next process. Its JSON is a file format.
type SavedFolder struct {
	Path string `json:"path"`
	// Inode tells it from a folder that has taken its place.
	Inode uint64 `json:"inode"`
	// At is when it was measured, with the result Bytes and Inodes.
	At     time.Time `json:"at"`
	Bytes  int64     `json:"bytes"`
	Inodes int64     `json:"inodes"`
	// Tree is the writer of everything below. Without one, files have the writers of their shape,
	// unless they are in ByName.
	Tree    *Writer             `json:"tree,omitempty"`
	ByShape map[string][]Writer `json:"byShape,omitempty"`
	ByName  map[string][]Writer `json:"byName,omitempty"`
	// Until has the shapes whose writers are known only up to a time before At.
	Until map[string]time.Time `json:"until,omitempty"`
}

// Writers lists the folder's writers, some of them several times.
func (s SavedFolder) Writers() []Writer {
	if s.Tree != nil {
		return []Writer{*s.Tree}
	}
	return slices.Concat(slices.AppendSeq(slices.Collect(maps.Values(s.ByShape)), maps.Values(s.ByName))...)
}

// Save returns the largest folders as of their last measurement, the largest first. Other goroutines
// may read the result.
func (f *Files) Save() (out []SavedFolder) {
	size := func(dir string) int64 { return f.folders[dir].bytes + f.folders[dir].inodes*4096 } // empty files count, too
	dirs := slices.SortedFunc(maps.Keys(f.folders), func(a, b string) int { return cmp.Or(cmp.Compare(size(b), size(a)), cmp.Compare(a, b)) })
	for _, dir := range dirs[:min(len(dirs), mostSaved)] {
		in := f.folders[dir]
		s := SavedFolder{
			Path: dir, Inode: in.inode, At: in.at, Bytes: in.bytes, Inodes: in.inodes,
			Tree: in.tree, ByShape: map[string][]Writer{}, ByName: map[string][]Writer{}, Until: map[string]time.Time{},
		}
		for shape, p := range in.past {
			s.ByShape[shape], s.Until[shape] = p.writers, p.until
		}
		for shape, ws := range in.byShape {
			if ws.known() {
				s.ByShape[shape] = ws
				delete(s.Until, shape)
			}
		}
		for name, ws := range in.byName {
			if ws.known() && !slices.Equal(ws, s.ByShape[shapeOf(name)]) {
				s.ByName[name] = ws
			}
		}
		if !s.At.IsZero() && len(s.ByName) <= mostSavedNames {
			out = append(out, s)
		}
	}
	return out
}

// Restore returns the writers of what has not changed since it was saved: anyone may have written the
// rest. They are no proof of a write, so nothing counts as added before one is seen.
func Restore(ctx context.Context, d Disk, saved []SavedFolder) Files {
	f := Files{folders: map[string]*folder{}}
	for _, s := range saved {
		// Once the clock was set back, a later change can look like an earlier one.
		if !filepath.IsAbs(s.Path) || d.owned(s.Path) || s.At.After(time.Now()) || d.inodeOf(s.Path) != s.Inode {
			continue
		}
		if s.Tree == nil {
			f.restoreFiles(ctx, d, s)
		} else if now, err := walk.Measure(ctx, d.Root+s.Path, walk.Options{}); err == nil && now.Bytes == s.Bytes && now.Inodes == s.Inodes {
			f.folders[s.Path] = &folder{tree: s.Tree}
		}
	}
	return f
}

// pastWriters wrote those files of a shape that have not changed after a time.
type pastWriters struct {
	writers writers
	until   time.Time
}

// ofShape returns the writers of a shape.
func (s SavedFolder) ofShape(shape string) pastWriters {
	return pastWriters{s.ByShape[shape], cmp.Or(s.Until[shape], s.At)}
}

// ofFile returns the writers of a file.
func (s SavedFolder) ofFile(name string) pastWriters {
	if own, ok := s.ByName[name]; ok {
		return pastWriters{own, s.At}
	}
	return s.ofShape(shapeOf(name))
}

// restoreFiles restores the writers of a folder's unchanged files. Later files go to the writers of their
// shape only if no file of that shape has changed.
func (f *Files) restoreFiles(ctx context.Context, d Disk, s SavedFolder) {
	in := &folder{byName: map[string]writers{}, byShape: map[string]writers{}, past: map[string]pastWriters{}}
	changed := map[string]bool{}
	err := d.list(ctx, s.Path, func(name string) bool { return s.ofFile(name).writers.known() }, func(e entry) {
		if p := s.ofFile(e.name); e.changed.After(p.until) {
			changed[shapeOf(e.name)] = true
		} else if s.ByName[e.name] != nil || f.names+len(in.byName) < mostRestoredNames {
			in.byName[e.name] = p.writers
		}
	})
	if err != nil {
		return
	}
	for shape, ws := range s.ByShape {
		if changed[shape] {
			in.past[shape] = s.ofShape(shape)
		} else {
			in.byShape[shape] = ws
		}
	}
	for _, w := range s.Writers() {
		in.restored = in.restored.with(w)
	}
	f.folders[s.Path], f.names = in, f.names+len(in.byName)
}
