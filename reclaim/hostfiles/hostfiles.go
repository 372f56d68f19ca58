// Package hostfiles finds and deletes the files of the host that an operator's patterns allow, such as
// rotated logs and core dumps. It follows no symlink, crosses no mount, and leaves whatever is open.
// Its functions block for as long as the filesystem does.
//
// Only cleave itself may import it.
package hostfiles

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/snapshot/split/rootdir"
)

// Pattern allows the deletion of some files.
type Pattern struct {
	// Path is clean and absolute, with the wildcards of [path.Match]. Folder is the part before the
	// first element that has one.
	Path, Folder string
	// MinAge is how long ago a file must have been written to.
	MinAge time.Duration
}

// Scope says what may be deleted on one filesystem.
type Scope struct {
	Patterns []Pattern
	Device   fsstats.Device
	// Mounts are the host's. Protected are folders in which nothing is deleted, by whatever path they are
	// reached.
	Mounts    fsstats.MountTable
	Protected []fsstats.Spot
	// FilesystemOf asks the kernel for the filesystem of a path.
	FilesystemOf func(path string) (fsstats.Filesystem, error)

	// readOnly also finds files that this process may not delete.
	readOnly bool
	// only, if set, picks from the files that match.
	only func(File) bool
}

// File is a file that may be deleted, as it was found.
type File struct {
	Path string
	// folder is that of its pattern.
	folder string
	place  rootdir.Place
}

// Bytes is the size of its blocks.
func (f File) Bytes() int64 { return int64(min(f.place.Blocks, 1<<40)) * 512 }

// WrittenAt is when it was last written to.
func (f File) WrittenAt() time.Time { return time.Unix(0, f.place.Modified) }

// ErrChanged says that a file is no longer as it was found, or that this could not be checked.
var ErrChanged = errors.New("it is not as it was found")

var errProtected = errors.New("it is in a folder of the system, the kubelet, the runtime, a volume or cleave")

// open opens the folder of a pattern.
func (s Scope) open(folder string) (*rootdir.Root, error) {
	if s.protects(folder) {
		return nil, errProtected
	}
	root, err := rootdir.OpenReal(folder)
	if err != nil {
		return nil, err
	}
	f, err := s.FilesystemOf(folder)
	if err == nil && f.Device != s.Device {
		err = fmt.Errorf("cleave sees %s on another filesystem than the host does", folder)
	}
	if err != nil {
		return nil, errors.Join(err, root.Close())
	}
	return root, nil
}

func (s Scope) protects(folder string) bool {
	return slices.ContainsFunc(s.Protected, s.Mounts.Locate(folder).Within)
}

// oldEnough says whether a file has the minimum age of every pattern that matches it.
func (s Scope) oldEnough(f File, now time.Time) bool {
	age := now.Sub(f.WrittenAt())
	return !slices.ContainsFunc(s.Patterns, func(p Pattern) bool { return age < p.MinAge && matches(p.Path, f.Path) })
}

// matches is [path.Match], except that no wildcard matches the dot of a hidden name, as in a shell.
func matches(pattern, name string) bool {
	ok, err := path.Match(pattern, name)
	return ok && err == nil && (!strings.HasPrefix(name, ".") || strings.HasPrefix(pattern, "."))
}

// Remove deletes a file, if it is still the one that was found, may still be deleted, and is not open.
// Otherwise the error wraps [ErrChanged].
func (s Scope) Remove(f File) error {
	var failed error
	err := s.ifUnchanged(f, func(folder *rootdir.Root, name string) { failed = folder.RemoveFile(name) })
	if err != nil {
		return fmt.Errorf("%w: %w", ErrChanged, err)
	}
	return failed
}

// ifUnchanged checks a file again, and calls do while nothing can open it.
func (s Scope) ifUnchanged(f File, do func(folder *rootdir.Root, name string)) error {
	dir, name := path.Split(f.Path)
	if s.protects(dir) {
		return errProtected
	}
	root, err := s.open(f.folder)
	if err != nil {
		return err
	}
	defer root.Close() //nolint:errcheck // a folder has nothing to flush
	folder, err := root.Sub(path.Clean("." + strings.TrimPrefix(dir, f.folder)))
	if err != nil {
		return err
	}
	defer folder.Close() //nolint:errcheck // the same
	return folder.IfUnused(name, func(leased rootdir.Place) error {
		// A lease does not prevent a rotation, and files are removed by name: so the name is checked last.
		named, err := folder.Stat(name)
		switch {
		case err != nil:
			return err
		case !leased.Same(f.place) || !named.Same(f.place):
			return errors.New("another file has its name")
		case named != f.place:
			return errors.New("it was written to, linked or renamed")
		case !s.oldEnough(f, time.Now()):
			return errors.New("it is not old enough")
		}
		do(folder, name)
		return nil
	})
}
