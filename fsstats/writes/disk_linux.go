package writes

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/cleave-cri/cleave/fsstats/walk"

	"github.com/cleave-cri/cleave/fsstats"
)

// Disk is a filesystem as the host sees it. Its methods hang if it does.
type Disk struct {
	Device fsstats.Device
	// Root leads to the host's root folder, such as /proc/1/root; empty if this process has the same
	// mounts. Mounts are the host's, and so are all paths.
	Root   string
	Mounts fsstats.MountTable
	// Owned are the folders whose files have an owner already, and are left out.
	Owned []fsstats.Spot
	// EmptyFiles has a trace note files that were only opened for writing, too. They take inodes.
	EmptyFiles bool
	// NewAfter has for each container the time after which a file has to be made to count as its own new one: its
	// creation, or a later moment up to which all its writes are known.
	NewAfter map[string]time.Time
	// Heard are the containers whose writes a [Listener] reports.
	Heard []string

	// collectedAt is that of the [Files] that are being measured.
	collectedAt time.Time
}

// reachable says whether Root still leads to the host. One in /proc ends with its process.
func (d Disk) reachable() bool {
	_, err := os.Stat(d.Root + "/")
	return err == nil
}

func (d Disk) owned(path string) bool {
	spot := d.Mounts.Locate(path)
	return spot.Device != d.Device || slices.ContainsFunc(d.Owned, spot.Within)
}

// usual is the path by which [Files] knows a file, whichever mount leads to it; empty if it has an owner.
func (d Disk) usual(path string) string {
	if d.owned(path) {
		return ""
	}
	return d.Mounts.PathOf(d.Mounts.Locate(path))
}

// Shared says whether a folder is one that many programs use, such as /var/log.
func (d Disk) Shared(folder string) bool {
	spot := d.Mounts.Locate(folder)
	if slices.ContainsFunc(d.Owned, func(o fsstats.Spot) bool { return o.Within(spot) }) {
		return true
	}
	system := strings.Fields("/ /etc /home /mnt /opt /root /run /srv /tmp /usr /var /var/cache /var/lib /var/log /var/run /var/tmp")
	return slices.Contains(system, folder) || spot.Path != "/" && slices.Contains(system, spot.Path)
}

// openIn opens a folder below a root without following any symlink: pods can replace folders.
func openIn(root, path string, flags uint64) (int, error) {
	top, err := unix.Open(root+"/", unix.O_PATH|unix.O_CLOEXEC, 0)
	if err != nil {
		return -1, &fs.PathError{Op: "open", Path: root, Err: err}
	}
	defer unix.Close(top) //nolint:errcheck // opened with O_PATH
	fd, err := unix.Openat2(top, path, &unix.OpenHow{Flags: flags | unix.O_DIRECTORY | unix.O_CLOEXEC, Resolve: unix.RESOLVE_IN_ROOT | unix.RESOLVE_NO_SYMLINKS})
	if errors.Is(err, unix.ELOOP) || errors.Is(err, unix.ENOTDIR) {
		err = fs.ErrNotExist
	}
	if err != nil {
		return -1, &fs.PathError{Op: "open", Path: path, Err: err}
	}
	return fd, nil
}

// entry is a regular file or a folder.
type entry struct {
	name                string
	bytes, preallocated int64
	id                  fileID
	// born is zero if it is not known.
	born time.Time
	// changed is its ctime, which no program can set.
	changed time.Time
}

// list visits the wanted files of a folder.
func (d Disk) list(ctx context.Context, dir string, want func(name string) bool, visit func(entry)) error {
	fd, err := openIn(d.Root, dir, unix.O_RDONLY)
	if err != nil {
		return err
	}
	f := os.NewFile(uintptr(fd), dir)
	defer f.Close() //nolint:errcheck // only read
	for ctx.Err() == nil {
		entries, err := f.ReadDir(512)
		for _, e := range entries {
			if !e.Type().IsRegular() || !want(e.Name()) {
				continue
			}
			if found, ok := statAt(fd, e.Name()); ok {
				visit(found)
			}
		}
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
	}
	return ctx.Err()
}

// stat examines a folder.
func (d Disk) stat(dir string) (e entry, ok bool) { return statAt(unix.AT_FDCWD, d.Root+dir) }

// inodeOf is the inode number of a folder; 0 if it is missing, or behind a symlink.
func (d Disk) inodeOf(dir string) uint64 {
	fd, err := openIn(d.Root, dir, unix.O_PATH)
	if err != nil {
		return 0
	}
	defer unix.Close(fd) //nolint:errcheck // opened with O_PATH
	var st unix.Stat_t
	if unix.Fstat(fd, &st) != nil {
		return 0
	}
	return st.Ino
}

// statAt examines an entry of a folder. Each name of a file counts its share.
func statAt(dir int, name string) (e entry, ok bool) {
	var st unix.Statx_t
	const flags = unix.AT_SYMLINK_NOFOLLOW | unix.AT_NO_AUTOMOUNT | unix.AT_STATX_DONT_SYNC
	if unix.Statx(dir, name, flags, unix.STATX_BLOCKS|unix.STATX_SIZE|unix.STATX_NLINK|unix.STATX_INO|unix.STATX_BTIME|unix.STATX_CTIME, &st) != nil || st.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0 {
		return e, false
	}
	e = entry{name: name, bytes: int64(st.Blocks) * 512 / int64(max(st.Nlink, 1)), id: fileID{inode: st.Ino}}
	e.preallocated = walk.Preallocated(st.Blocks, st.Size) / int64(max(st.Nlink, 1))
	e.changed = time.Unix(st.Ctime.Sec, int64(st.Ctime.Nsec))
	if st.Mask&unix.STATX_BTIME != 0 {
		e.born = time.Unix(st.Btime.Sec, int64(st.Btime.Nsec))
		e.id.born = e.born.UnixNano()
	}
	return e, true
}
