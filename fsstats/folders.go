package fsstats

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"syscall"
)

// mostFolders is how many entries of one folder are listed: a node has some hundred pods, but any
// process that may write to the log folder, such as a log collector, can create any number there.
const mostFolders = 20_000

// FoldersIn lists the folders in a folder by name, without following symlinks; a missing folder has
// none. Filesystems mounted in it are not touched. If there are too many, it returns some with the error.
func FoldersIn(path string) (names []string, err error) {
	// os.Open would try to poll it, with five more system calls.
	fd, err := syscall.Open(path, syscall.O_RDONLY|syscall.O_DIRECTORY|syscall.O_CLOEXEC, 0)
	if errors.Is(err, syscall.EINTR) {
		return FoldersIn(path)
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: path, Err: err}
	}
	dir := os.NewFile(uintptr(fd), path)
	defer dir.Close() //nolint:errcheck // only read
	for {
		entries, err := dir.ReadDir(1000)
		for _, e := range entries {
			if e.IsDir() {
				names = append(names, e.Name())
			}
		}
		switch {
		case len(names) > mostFolders:
			return names, fmt.Errorf("list the folders in %s: there are more than %d", path, mostFolders)
		case errors.Is(err, io.EOF):
			slices.Sort(names)
			return names, nil
		case errors.Is(err, fs.ErrNotExist): // it was removed while it was open
			return nil, nil
		case err != nil:
			return nil, err
		}
	}
}
