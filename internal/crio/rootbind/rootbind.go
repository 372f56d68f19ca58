// Package rootbind gives each container's writable layer a second path that cAdvisor's handler for
// CRI-O accepts: it measures the folder "diff" in a container's root (KSS-10), while overlayfs in
// containerd calls that folder "fs", and it follows no symlink there, so the second path is a bind
// mount:
//
//	/run/cleave/roots/ID/diff   the container's upper folder, read-only
//
// The split snapshotter itself calls the folder "diff" and does not need this.
//
// The mounts are unbindable, so that they don't appear in containers that mount the host's files,
// and they stay when cleave ends: the kubelet continues to measure while cleave is restarted. The
// next process finds them and cleans them up. Only empty folders and the package's own mounts are
// ever removed, in the folder that it was given.
package rootbind

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/cleave-cri/cleave/snapshot/split/rootdir"
)

// The errors of this package.
var (
	// ErrNotSupported says that the kernel lacks a feature.
	ErrNotSupported = fmt.Errorf("bind mounts of containers' roots need Linux 5.12: %w", errors.ErrUnsupported)
	// ErrID says that a name is not a container ID.
	ErrID = errors.New("not a container ID")
)

// diff is the last element of a root, the one that cAdvisor adds.
const diff = "diff"

// layersMax bounds how many mounts are removed from one folder. There is one, unless another
// process has mounted over it.
const layersMax = 16

// ids matches the IDs that containerd allows (containerd, pkg/identifiers), except names that are
// special to a filesystem.
var ids = regexp.MustCompile(`^[A-Za-z0-9]+(?:[._-][A-Za-z0-9]+)*$`)

const idMax = 76

// Roots is a folder of roots. Its methods may be called from several goroutines.
type Roots struct {
	path string

	mu  sync.Mutex
	dir *rootdir.Root // guarded by mu
}

// Open opens a folder of roots, and creates it if it is missing; its parent has to exist. The
// folder is mounted over itself, so that mounts in it don't appear in other mount namespaces.
func Open(path string) (*Roots, error) {
	path, err := filepath.Abs(path)
	if err != nil {
		return nil, fmt.Errorf("open the folder of roots: %w", err)
	}
	if err := os.Mkdir(path, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, fmt.Errorf("create the folder of roots: %w", err)
	}
	dir, err := rootdir.Open(path)
	if err != nil {
		return nil, fmt.Errorf("open the folder of roots: %w", err)
	}
	place, err := dir.Place()
	if err == nil && !place.IsMountRootKnown {
		err = ErrNotSupported
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("read the folder of roots: %w", err), dir.Close())
	}
	if !place.IsMountRoot {
		// By descriptors, so that this is the folder that was opened.
		if err := dir.Do("mount", func(fd int) error { return bind(fd, fd, &unix.MountAttr{}) }); err != nil {
			return nil, errors.Join(err, dir.Close())
		}
		// The open descriptor is of the folder below the mount.
		under := dir
		dir, err = rootdir.Open(path)
		if err = errors.Join(err, under.Close()); err != nil {
			return nil, fmt.Errorf("open the folder of roots: %w", err)
		}
		if place, err = dir.Place(); err != nil || !place.IsMountRoot {
			return nil, errors.Join(fmt.Errorf("the folder of roots %s was replaced while it was opened", path), err, dir.Close())
		}
	}
	// Also if the folder is already mounted, by a process that died before this step.
	if err := dir.Do("make private", func(fd int) error {
		return setattr(fd, &unix.MountAttr{Propagation: unix.MS_UNBINDABLE})
	}); err != nil {
		return nil, errors.Join(err, dir.Close())
	}
	return &Roots{path: path, dir: dir}, nil
}

// Close closes the folder. The mounts stay.
func (r *Roots) Close() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.dir.Close()
}

// Path returns the root of a container, whether or not it is bound.
func (r *Roots) Path(containerID string) string { return filepath.Join(r.path, containerID) }

// Bind mounts a container's upper folder as "diff" in its root, and returns the root. It does
// nothing if that is already so, and replaces the mount of another folder.
func (r *Roots) Bind(containerID, upper string) (root string, err error) {
	if err := valid(containerID); err != nil {
		return "", err
	}
	source, err := os.OpenFile(upper, unix.O_PATH|unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return "", fmt.Errorf("open the writable layer of container %s: %w", containerID, err)
	}
	defer func() { err = errors.Join(err, source.Close()) }()
	var want unix.Stat_t
	if err := onFile(source, func(fd int) error { return unix.Fstat(fd, &want) }); err != nil {
		return "", fmt.Errorf("read the writable layer of container %s: %w", containerID, err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	place := filepath.Join(containerID, diff)
	if err := errors.Join(r.dir.Ensure(containerID, 0o700), r.dir.Ensure(place, 0o700)); err != nil {
		return "", fmt.Errorf("create the root of container %s: %w", containerID, err)
	}
	now, err := r.dir.Stat(place)
	if err != nil {
		return "", err
	}
	if now.IsMountRoot && now.Device == want.Dev && now.Inode == want.Ino {
		return r.Path(containerID), nil
	}
	if err := r.unmountLocked(containerID); err != nil {
		return "", err
	}
	target, err := r.dir.Open(place)
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, target.Close()) }()
	err = onFile(source, func(from int) error {
		return onFile(target, func(to int) error {
			return bind(from, to, &unix.MountAttr{
				Attr_set:    unix.MOUNT_ATTR_RDONLY | unix.MOUNT_ATTR_NOSUID | unix.MOUNT_ATTR_NODEV | unix.MOUNT_ATTR_NOEXEC,
				Propagation: unix.MS_UNBINDABLE,
			})
		})
	})
	if err != nil {
		return "", fmt.Errorf("bind the writable layer of container %s: %w", containerID, err)
	}
	return r.Path(containerID), nil
}

// Remove removes a container's root; the writable layer is not touched. A missing root is no error.
func (r *Roots) Remove(containerID string) error {
	if err := valid(containerID); err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.removeLocked(containerID)
}

func (r *Roots) removeLocked(id string) error {
	if _, err := r.dir.Stat(id); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err := r.unmountLocked(id); err != nil {
		return err
	}
	// Both fail if the folder is not empty.
	if err := r.dir.RemoveDir(filepath.Join(id, diff)); err != nil {
		return err
	}
	return r.dir.RemoveDir(id)
}

// unmountLocked removes all mounts from a root's diff. Mounts elsewhere are not touched: the root
// itself must not be a mount (RESOLVE_NO_XDEV).
func (r *Roots) unmountLocked(id string) error {
	for range layersMax {
		place, err := r.dir.Stat(filepath.Join(id, diff))
		if errors.Is(err, fs.ErrNotExist) || err == nil && !place.IsMountRoot {
			return nil
		}
		if err != nil {
			return err
		}
		root, err := r.dir.Open(id)
		if err != nil {
			return err
		}
		// umount2 accepts no descriptors; the path through /proc leads to the open folder.
		// Detached, because cAdvisor may be walking in it.
		err = unix.Unmount(filepath.Join(rootdir.FDPath(root), diff), unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW)
		if err = errors.Join(err, root.Close()); err != nil {
			return fmt.Errorf("unmount %s: %w", filepath.Join(r.path, id, diff), err)
		}
	}
	return fmt.Errorf("unmount %s: %d mounts are on it and more", filepath.Join(r.path, id, diff), layersMax)
}

// List returns the containers that have a root here, in order. Names that are not container IDs are
// left out.
func (r *Roots) List() ([]string, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.listLocked()
}

func (r *Roots) listLocked() ([]string, error) {
	names, err := r.dir.Names(".")
	if err != nil {
		return nil, err
	}
	names = slices.DeleteFunc(names, func(name string) bool { return valid(name) != nil })
	slices.Sort(names)
	return names, nil
}

// Tidy removes the roots of containers that no longer exist, and returns their IDs. exists is
// called for each just before, and must be certain: a caller that could not ask the runtime does
// not call Tidy. A root that can't be removed is left, and the error says why; the others are still
// removed.
func (r *Roots) Tidy(exists func(containerID string) bool) (removed []string, err error) {
	names, err := r.List()
	if err != nil {
		return nil, err
	}
	for _, id := range names {
		if exists(id) {
			continue
		}
		if removeErr := r.Remove(id); removeErr != nil {
			err = errors.Join(err, removeErr)
			continue
		}
		removed = append(removed, id)
	}
	return removed, err
}

// Clear removes everything, including the folder, for a node that goes back to containerd alone.
// The Roots can't be used after that.
func (r *Roots) Clear() error {
	_, err := r.Tidy(func(string) bool { return false })
	r.mu.Lock()
	defer r.mu.Unlock()
	if err = errors.Join(err, r.dir.Close()); err != nil {
		return err
	}
	if err := unix.Unmount(r.path, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW); err != nil {
		return &os.PathError{Op: "unmount", Path: r.path, Err: err}
	}
	// This fails if the folder is not empty, or still mounted.
	if err := unix.Rmdir(r.path); err != nil {
		return &os.PathError{Op: "remove", Path: r.path, Err: err}
	}
	return nil
}

func valid(id string) error {
	if len(id) > idMax || !ids.MatchString(id) {
		return fmt.Errorf("%.100q: %w", id, ErrID)
	}
	return nil
}

// bind mounts one open folder on another, with attributes that are in effect before the mount
// becomes visible (open_tree(2), mount_setattr(2), move_mount(2)).
func bind(from, to int, attr *unix.MountAttr) error {
	tree, err := unix.OpenTree(from, "", unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC|unix.AT_EMPTY_PATH)
	if err != nil {
		return kernelError("open_tree", err)
	}
	defer unix.Close(tree) //nolint:errcheck // mounted or not, nothing is lost
	if err := setattr(tree, attr); err != nil {
		return err
	}
	return kernelError("move_mount", unix.MoveMount(tree, "", to, "", unix.MOVE_MOUNT_F_EMPTY_PATH|unix.MOVE_MOUNT_T_EMPTY_PATH))
}

func setattr(mount int, attr *unix.MountAttr) error {
	if *attr == (unix.MountAttr{}) {
		return nil
	}
	return kernelError("mount_setattr", unix.MountSetattr(mount, "", unix.AT_EMPTY_PATH, attr))
}

func kernelError(call string, err error) error {
	if errors.Is(err, unix.ENOSYS) {
		return ErrNotSupported
	}
	return os.NewSyscallError(call, err)
}

// onFile calls f with a file's descriptor, which stays open meanwhile.
func onFile(file *os.File, f func(fd int) error) error {
	conn, err := file.SyscallConn()
	if err != nil {
		return err
	}
	var inner error
	if err := conn.Control(func(fd uintptr) { inner = f(int(fd)) }); err != nil {
		return err
	}
	return inner
}
