package disks

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/snapshot/split/rootdir"
)

// tryLock locks a file or folder until it is closed. It returns nil if another process holds the lock.
func tryLock(path string) (*os.File, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	switch err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); {
	case errors.Is(err, unix.EWOULDBLOCK):
		return nil, f.Close()
	case err != nil:
		return nil, errors.Join(fmt.Errorf("lock %s: %w", path, err), f.Close())
	}
	return f, nil
}

func awaitLock(ctx context.Context, path string) (*os.File, error) {
	for {
		if f, err := tryLock(path); f != nil || err != nil {
			return f, err
		}
		if !wait.For(ctx, 50*time.Millisecond, nil) {
			return nil, ctx.Err()
		}
	}
}

// inUse reports whether a process has locked a file, as bbolt and the split snapshotter do.
func inUse(path string) (bool, error) {
	f, err := tryLock(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return false, nil
	case f == nil:
		return err == nil, err
	}
	return false, f.Close()
}

// isMounted reports whether a part's target shows its source.
func (p part) isMounted() bool {
	source, errSource := os.Stat(p.source)
	target, errTarget := os.Stat(p.target)
	return errSource == nil && errTarget == nil && os.SameFile(source, target)
}

func (p part) mount() error {
	if err := errors.Join(p.unmount(), os.MkdirAll(p.source, 0o711), os.MkdirAll(p.target, 0o711)); err != nil {
		return err
	}
	if err := unix.Mount(p.source, p.target, "", unix.MS_BIND, ""); err != nil {
		return fmt.Errorf("mount %s on %s: %w", p.source, p.target, err)
	}
	return nil
}

// unmount detaches what is mounted on the target. Running containers keep what they have of it.
func (p part) unmount() error {
	for {
		switch err := unix.Unmount(p.target, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW); {
		case errors.Is(err, unix.EINVAL), errors.Is(err, unix.ENOENT):
			return nil
		case err != nil:
			return fmt.Errorf("unmount %s: %w", p.target, err)
		}
	}
}

// rootMount returns the real path of containerd's root. isPoint says that something is mounted there, and ontoItself that this
// is the folder itself.
func (l Layout) rootMount() (root string, isPoint, ontoItself bool, _ error) {
	mounts, err := fsstats.OwnMounts()
	if err != nil {
		return "", false, false, err
	}
	root = mounts.Resolve("", l.Root)
	on, beneath := mounts.Of(root), mounts.Locate(filepath.Dir(root))
	beneath.Path = filepath.Join(beneath.Path, filepath.Base(root))
	isPoint = on.Mountpoint == root
	return root, isPoint, isPoint && on.Spot() == beneath, nil
}

// pinRoot mounts containerd's root onto itself, so that it can't be renamed. The mounts in it would move along, and deleting
// the supposed backup would delete the files on the disks. The parts have to be mounted afterwards.
func (l Layout) pinRoot() error {
	root, isPoint, _, err := l.rootMount()
	if err != nil || isPoint {
		return err
	}
	for _, p := range l.parts() {
		if fsstats.Within(p.target, l.Root) {
			err = errors.Join(err, p.unmount())
		}
	}
	if err := errors.Join(err, os.MkdirAll(root, 0o711)); err != nil {
		return err
	}
	if err := unix.Mount(root, root, "", unix.MS_BIND|unix.MS_REC, ""); err != nil {
		return fmt.Errorf("mount %s onto itself: %w", root, err)
	}
	return nil
}

// unpinRoot undoes [Layout.pinRoot].
func (l Layout) unpinRoot() error {
	root, _, ontoItself, err := l.rootMount()
	if err != nil || !ontoItself {
		return err
	}
	// Otherwise the end of others' mounts in it would propagate to their originals (mount_namespaces(7)).
	if err := unix.Mount("", root, "", unix.MS_PRIVATE|unix.MS_REC, ""); err != nil {
		return fmt.Errorf("make the mount at %s private: %w", root, err)
	}
	if err := unix.Unmount(root, unix.MNT_DETACH); err != nil {
		return fmt.Errorf("unmount %s: %w", root, err)
	}
	return nil
}

// reserveBytes is allocated behind the end of containerd's database. bbolt copies each page that it changes, so on a full
// disk containerd could otherwise neither remove a container nor delete an image.
const reserveBytes = 64 << 20

// reserve keeps the file's size, since programs that read the database copy all of it.
func reserve(database string) error {
	f, err := os.OpenFile(database, os.O_RDWR|os.O_CREATE, 0o644)
	if err != nil {
		return err
	}
	info, err := f.Stat()
	if err == nil {
		err = os.NewSyscallError("fallocate", unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_KEEP_SIZE, 0, info.Size()+reserveBytes))
	}
	return errors.Join(err, f.Close())
}

// inFolder opens a folder for the time of a call.
func inFolder(path string, use func(*rootdir.Root) error) error {
	root, err := rootdir.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(use(root), root.Close())
}

func syncFilesystem(path string) error { return inFolder(path, (*rootdir.Root).SyncFilesystem) }

// removeTree deletes a file or a tree. It follows no link, and stops at a mount.
func removeTree(ctx context.Context, path string) error {
	err := inFolder(filepath.Dir(path), func(root *rootdir.Root) error {
		return root.RemoveTree(filepath.Base(path), ctx.Err, func(rootdir.Removed) {})
	})
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// mountOf is the mount that has a path, or would have it.
func mountOf(path string) (fsstats.Mount, error) {
	_, _ = os.Stat(path + "/.") //nolint:errcheck // this only triggers an automount
	mounts, err := fsstats.OwnMounts()
	return mounts.Of(mounts.Resolve("", path)), err
}
