package hostfiles

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/cleave-cri/cleave/snapshot/split/rootdir"
)

const (
	// MostFiles is how many files a search returns. It bounds memory, and the size of a record.
	MostFiles = 5000
	// batch is how many names of a folder are read at once.
	batch = 1024
)

// Found is the result of a search.
type Found struct {
	// Files are the oldest that may be deleted, the oldest first.
	Files []File
	// Problems has, by pattern, the first reason why files were left out that an operator can remedy.
	Problems map[string]error
	// Unchecked says why files were left out of which it is unknown whether they are open.
	Unchecked error
}

// Find searches the patterns whose folders are on the scope's filesystem, and asks no other. Files
// without blocks are of use only for inodes. When ctx ends it returns what it has found.
func (s Scope) Find(ctx context.Context, inodes bool) Found {
	w := s.list(ctx, inodes)
	found := Found{Problems: w.problems}
	for _, c := range w.candidates {
		switch err := s.ifUnchanged(c.File, func(*rootdir.Root, string) {}); {
		case err == nil, s.readOnly && errors.Is(err, syscall.EACCES): // the unit may lease only root's files
			found.Files = append(found.Files, c.File)
		case errors.As(err, new(syscall.Errno)) && !errors.Is(err, fs.ErrNotExist):
			w.note(c.pattern, err)
			found.Unchecked = err
		}
	}
	return found
}

// list finds the oldest files that may be deleted unless they are open. It opens none.
func (s Scope) list(ctx context.Context, inodes bool) *search {
	w := &search{Scope: s, inodes: inodes, now: time.Now(), problems: map[string]error{}}
	for _, p := range s.Patterns {
		if s.Mounts.Of(p.Folder).Device != s.Device {
			continue
		}
		if w.pattern = p; isAudit(p.Path) {
			w.note(p.Path, errAudit)
			continue
		}
		root, err := s.open(p.Folder)
		if err == nil {
			err = errors.Join(w.visit(ctx, root, strings.Split(strings.TrimPrefix(p.Path, p.Folder+"/"), "/")), root.Close())
		}
		w.note(p.Path, err)
	}
	w.trim()
	return w
}

// search is one pass over the patterns.
type search struct {
	Scope
	inodes bool
	now    time.Time
	// pattern is the one that is being searched.
	pattern    Pattern
	candidates []candidate
	problems   map[string]error
}

type candidate struct {
	File
	pattern string
}

func (w *search) note(pattern string, err error) {
	if err != nil && w.problems[pattern] == nil {
		w.problems[pattern] = err
	}
}

// visit searches a folder for the remaining elements of the pattern.
func (w *search) visit(ctx context.Context, folder *rootdir.Root, elements []string) error {
	here, err := folder.Place()
	if err != nil {
		return err
	}
	dir, err := folder.Open(".")
	if err != nil {
		return err
	}
	defer dir.Close() //nolint:errcheck // only read
	var denied error
	switch {
	case len(elements) > 1:
	case here.Immutable:
		denied = fmt.Errorf("%s is immutable or append-only", folder.Path())
	case !w.readOnly:
		denied = folder.Writable()
	}
	for {
		if err := ctx.Err(); err != nil {
			return fmt.Errorf("there are too many files to look at all: %w", err)
		}
		names, err := dir.Readdirnames(batch)
		switch {
		case errors.Is(err, io.EOF) && folder.Path() == w.pattern.Folder:
			return denied // also before there is anything to delete
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		}
		for _, name := range names {
			if !matches(elements[0], name) {
				continue
			}
			p, err := folder.Stat(name)
			switch {
			case err != nil, p.Device != here.Device, p.Mount != here.Mount:
			case len(elements) > 1:
				w.descend(ctx, folder, name, elements[1:])
			case denied != nil:
				return denied
			default:
				w.add(File{Path: path.Join(folder.Path(), name), folder: w.pattern.Folder, place: p})
			}
		}
	}
}

// descend visits an entry if it is a folder that may be searched.
func (w *search) descend(ctx context.Context, parent *rootdir.Root, name string, elements []string) {
	folder, err := parent.Sub(name) // fails for a file, a symlink and a mount
	if err != nil {
		return
	}
	defer folder.Close() //nolint:errcheck // only read
	if !w.protects(folder.Path()) {
		w.note(w.pattern.Path, w.visit(ctx, folder, elements))
	}
}

// add keeps a file if it may be deleted, and if that frees something.
func (w *search) add(f File) {
	if p := f.place; !p.IsFile() || p.Links != 1 || p.Immutable || p.Blocks == 0 && !w.inodes || !w.oldEnough(f, w.now) {
		return
	}
	if isAudit(f.Path) || w.only != nil && !w.only(f) {
		return
	}
	if w.candidates = append(w.candidates, candidate{f, w.pattern.Path}); len(w.candidates) >= 2*MostFiles {
		w.trim()
	}
}

// trim keeps the oldest candidates, each once.
func (w *search) trim() {
	slices.SortFunc(w.candidates, func(a, b candidate) int {
		return cmp.Or(cmp.Compare(a.place.Modified, b.place.Modified), cmp.Compare(a.place.Inode, b.place.Inode), cmp.Compare(a.place.Device, b.place.Device))
	})
	w.candidates = slices.CompactFunc(w.candidates, func(a, b candidate) bool { return a.place.Inode == b.place.Inode && a.place.Device == b.place.Device })
	w.candidates = w.candidates[:min(len(w.candidates), MostFiles)]
}
