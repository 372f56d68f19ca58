// Package idledisk finds a disk of the machine that could take load off a full one.
package idledisk

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/assessment/known"
)

// Disk is a local disk that is mostly empty, or not mounted.
type Disk struct {
	Source string `json:"source"`
	// Mountpoint is empty if it has none. Bytes is then its size, and otherwise what is available.
	Mountpoint string `json:"mountpoint,omitempty"`
	Bytes      uint64 `json:"bytes"`
}

// notLocal matches the devices that are in memory, or on a server.
var notLocal = regexp.MustCompile(`^(z?ram|rbd|nbd|drbd|sr|zd|pvc-)`)

// Find returns the largest with at least some bytes, a mounted one first; nil if there is none. host leads to the host's
// root folder, and taken are the filesystems that pods or the runtime use.
func Find(host string, mounts fsstats.MountTable, taken []fsstats.Device, leastBytes uint64) (best *Disk) {
	for _, disks := range [][]Disk{mounted(host, mounts, taken), unmounted(host, mounts)} {
		for _, d := range disks {
			if d.Bytes >= leastBytes && (best == nil || d.Bytes > best.Bytes) {
				best = &d
			}
		}
		if best != nil {
			break
		}
	}
	return best
}

func mounted(host string, mounts fsstats.MountTable, taken []fsstats.Device) (out []Disk) {
	const readOnly = 1 // ST_RDONLY
	for _, m := range mounts {
		if !suits(m) || slices.Contains(taken, m.Device) || m.Device == mounts.Of("/").Device || mounts.Of(m.Mountpoint).Device != m.Device {
			continue
		}
		var fs syscall.Statfs_t
		if syscall.Statfs(host+m.Mountpoint+"/.", &fs) == nil && fs.Flags&readOnly == 0 && fs.Bavail >= fs.Blocks/2 {
			out = append(out, Disk{m.Source, m.Mountpoint, fs.Bavail * uint64(fs.Bsize)})
		}
	}
	return out
}

// suits says that a mount can have containerd's files, and has no other purpose that its path shows.
func suits(m fsstats.Mount) bool {
	_, hasOwner := known.Lookup(m.Mountpoint)
	system := func(folder string) bool { return fsstats.Within(m.Mountpoint, folder) }
	return m.Local() && (m.Type == "btrfs" || m.Root == "/" && (m.Type == "ext4" || m.Type == "xfs")) && !hasOwner &&
		!notLocal.MatchString(filepath.Base(m.Source)) && !slices.ContainsFunc(strings.Fields("/boot /etc /run /tmp /usr /var/log /var/tmp"), system)
}

// unmounted are the whole disks of which the kernel uses no part. A program may still use one raw, as Ceph does.
func unmounted(host string, mounts fsstats.MountTable) (out []Disk) {
	swaps, _ := os.ReadFile("/proc/swaps") //nolint:errcheck // a kernel without swap
	inUse := func(folder string) bool {
		name := filepath.Base(folder)
		return len(slices.Concat(glob(folder+"/holders/*"), glob(host+"/sys/fs/*/"+name), glob(host+"/sys/fs/btrfs/*/devices/"+name))) > 0 ||
			strings.Contains(string(swaps), "/dev/"+name+" ") ||
			slices.ContainsFunc(mounts, func(m fsstats.Mount) bool { return m.Device.String() == attribute(folder, "dev") })
	}
	for _, folder := range glob(host + "/sys/block/*") {
		name := filepath.Base(folder)
		sectors, err := strconv.ParseUint(attribute(folder, "size"), 10, 64)
		switch {
		case err != nil, notLocal.MatchString(name), attribute(folder, "ro") != "0", attribute(folder, "removable") == "1":
		case len(glob(folder+"/device")) == 0, len(glob(host+"/dev/"+name)) == 0: // it is virtual, or not this container's
		case !inUse(folder) && !slices.ContainsFunc(glob(folder+"/"+name+"*"), inUse):
			out = append(out, Disk{Source: "/dev/" + name, Bytes: sectors * 512})
		}
	}
	return out
}

func glob(pattern string) []string {
	paths, _ := filepath.Glob(pattern) //nolint:errcheck // names of devices are no bad patterns
	return paths
}

func attribute(folder, name string) string {
	text, _ := os.ReadFile(folder + "/" + name) //nolint:errcheck // the device has no such attribute
	return strings.TrimSpace(string(text))
}
