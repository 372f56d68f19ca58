package fsstats

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// Spot is a file or folder of a filesystem, wherever that is mounted. Through bind mounts one spot
// has several paths.
type Spot struct {
	Device Device
	// Path starts at the root of the filesystem.
	Path string
}

// Within says whether s is the given folder or lies below it.
func (s Spot) Within(folder Spot) bool {
	return s.Device == folder.Device && Within(s.Path, folder.Path)
}

// Within says whether a clean, absolute path is the given folder or lies below it.
func Within(path, folder string) bool {
	rest, ok := strings.CutPrefix(path, strings.TrimSuffix(folder, "/"))
	return ok && folder != "" && path != "" && (rest == "" || rest[0] == '/')
}

// Spot is the folder that is mounted.
func (m Mount) Spot() Spot { return Spot{m.Device, m.Root} }

// Local says whether the mount is of a writable filesystem whose space is this node's: on a disk or
// in memory.
func (m Mount) Local() bool {
	return m.stores() && m.Options != "ro" && !strings.HasPrefix(m.Options, "ro,")
}

// OnThisMachine reports whether the filesystem is on a disk of this machine or in its memory, and so has no server.
func (m Mount) OnThisMachine() bool { return m.stores() || m.Type == "overlay" || m.Device.Major != 0 }

func (m Mount) stores() bool {
	return slices.Contains([]string{"ext2", "ext3", "ext4", "xfs", "btrfs", "zfs", "f2fs", "bcachefs", "tmpfs"}, m.Type)
}

// MountTable translates between paths and spots without asking any filesystem. Paths must be clean,
// absolute and without symlinks.
type MountTable []Mount

// Of returns the mount that a path is on; the zero value if there is none.
func (t MountTable) Of(path string) (on Mount) {
	for i := range t {
		if len(t[i].Mountpoint) >= len(on.Mountpoint) && Within(path, t[i].Mountpoint) {
			on = t[i]
		}
	}
	return on
}

// Resolve follows the symlinks of any absolute path, below a root such as /proc/1/root. Unlike the
// other methods it asks filesystems, but none that has a server, which may hang.
func (t MountTable) Resolve(root, path string) string {
	done, rest := "/", strings.Split(path, "/")
	for links := 0; len(rest) > 0 && links < maxLinks; {
		next := filepath.Join(done, rest[0])
		if m := t.Of(next); !m.stores() && !slices.Contains([]string{"overlay", "squashfs", "erofs"}, m.Type) {
			break
		}
		target, err := os.Readlink(root + next)
		if rest = rest[1:]; err != nil {
			done = next
			continue
		}
		if links++; filepath.IsAbs(target) {
			done = "/"
		}
		rest = append(strings.Split(target, "/"), rest...)
	}
	return filepath.Join(append([]string{done}, rest...)...)
}

// Locate returns the spot of a path.
func (t MountTable) Locate(path string) Spot {
	m := t.Of(path)
	return Spot{m.Device, filepath.Join(m.Root, strings.TrimPrefix(path, m.Mountpoint))}
}

// PathOf returns a path to a spot, through the mount that shows most of its filesystem; empty if no
// mount shows it.
func (t MountTable) PathOf(s Spot) string {
	for _, m := range t.widestFirst(s.Device) {
		if !s.Within(m.Spot()) {
			continue
		}
		if path := filepath.Join(m.Mountpoint, strings.TrimPrefix(s.Path, m.Root)); t.Locate(path) == s {
			return path
		}
	}
	return ""
}

// Tops returns the mountpoints to walk, without crossing mounts, to visit each mounted part of a
// filesystem once. The first covers the most.
func (t MountTable) Tops(device Device) (tops []string) {
	for _, m := range t.widestFirst(device) {
		if t.PathOf(m.Spot()) == m.Mountpoint && !slices.Contains(tops, m.Mountpoint) {
			tops = append(tops, m.Mountpoint)
		}
	}
	return tops
}

func (t MountTable) widestFirst(device Device) (mounts []Mount) {
	for i := range t {
		if t[i].Device == device {
			mounts = append(mounts, t[i])
		}
	}
	slices.SortStableFunc(mounts, func(a, b Mount) int {
		return cmp.Or(cmp.Compare(len(a.Root), len(b.Root)), cmp.Compare(len(a.Mountpoint), len(b.Mountpoint)))
	})
	return mounts
}
