package reclaim

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"sync"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/snapshot/ondisk"
	"github.com/cleave-cri/cleave/snapshot/split/rootdir"
)

// RuntimeFiles are containerd's files, for when it can't answer or can't write. With the zero value none is touched.
type RuntimeFiles struct {
	// Store is what they had before the survey; nil if they could not be read.
	*ondisk.Store
	// Down says why containerd is not asked, and what to do next; nil if it answers.
	Down error

	// mu is held while this process has the database open, which would look like a running containerd.
	mu sync.Mutex
}

// whileStopped calls do unless a process has containerd's database open. A containerd that starts meanwhile waits.
func (f *RuntimeFiles) whileStopped(do func() error) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	err := ifUnused(filepath.Join(f.Root, ondisk.Database), do)
	if errors.Is(err, rootdir.ErrInUse) {
		return kept(errors.New("containerd is running again"))
	}
	return err
}

// reserve gives the databases room to grow, if there is any.
func (f *RuntimeFiles) reserve() {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, path := range f.Databases() {
		_ = ondisk.Reserve(path) //nolint:errcheck // the next write shows whether it was needed
	}
}

// ifUnused calls do unless a file is open.
func ifUnused(path string, do func() error) error {
	root, err := rootdir.Open(filepath.Dir(path))
	if err != nil {
		return err
	}
	return errors.Join(root.IfUnused(filepath.Base(path), func(rootdir.Place) error { return do() }), root.Close())
}

// removeIn removes trees below a folder, in order. Below the folder it follows no symlink and enters no mount.
func removeIn(folder string, names ...string) error {
	root, err := rootdir.Open(folder)
	if err != nil {
		return err
	}
	for i := 0; i < len(names) && err == nil; i++ {
		err = root.RemoveTree(names[i], func() error { return nil }, func(rootdir.Removed) {})
	}
	return errors.Join(err, root.Close())
}

// emptyLayer deletes the files in the writable layer of a dead container, and says whether it had any. The folder stays:
// containerd measures it.
func emptyLayer(upper string) (bool, error) {
	entries, err := os.ReadDir(upper)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err = errors.Join(err, unmounted(upper)); err != nil {
		return false, kept(err)
	}
	names := make([]string, len(entries))
	for i, e := range entries {
		names[i] = e.Name()
	}
	return len(names) > 0, removeIn(upper, names...)
}

// unmounted returns nil if no overlay has a folder as its writable layer.
func unmounted(upper string) error {
	own, err := os.Lstat(upper)
	if err != nil {
		return err
	}
	if !own.IsDir() {
		return errors.New("its writable layer is not a folder")
	}
	var mounted error
	err = fsstats.EachMount(func(m fsstats.Mount) {
		// Only a folder with the same number is looked at: another may be on a disk that hangs.
		if path := m.Upper(); filepath.Base(filepath.Dir(path)) == filepath.Base(filepath.Dir(upper)) {
			if other, err := os.Stat(path); err == nil && os.SameFile(own, other) {
				mounted = errors.New("its writable layer is mounted")
			}
		}
	})
	return errors.Join(err, mounted)
}
