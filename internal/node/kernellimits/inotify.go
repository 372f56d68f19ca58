package kernellimits

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"github.com/cleave-cri/cleave/internal/assessment/enospc"
	"github.com/cleave-cri/cleave/internal/lib/process"
)

// mostDescriptors bounds the search in a process, such as a proxy with a million sockets.
const mostDescriptors = 20_000

// inotify counts the watches and the instances of each user.
func inotify(ctx context.Context, nameOf func(pid int) string) (out []enospc.Limit) {
	watches, instances := map[uint64]map[string]int64{}, map[uint64]map[string]int64{}
	var seen []descriptor
	for _, name := range process.NamesIn("/proc", -1) {
		pid, err := strconv.Atoi(name)
		if err != nil || ctx.Err() != nil {
			continue
		}
		own := instancesOf(pid)
		if len(own) == 0 {
			continue
		}
		status, err := process.Read(pid, procfs.Proc.NewStatus)
		if err != nil {
			continue
		}
		user, holder := status.UIDs[1], nameOf(pid)
		if watches[user] == nil {
			watches[user], instances[user] = map[string]int64{}, map[string]int64{}
		}
		for _, d := range own {
			if at, inherited := slices.BinarySearchFunc(seen, d, descriptor.compare); !inherited {
				seen = slices.Insert(seen, at, d)
				watches[user][holder] += d.watches()
				instances[user][holder]++
			}
		}
	}
	// The second sysctl is that of this user namespace, and differs on a rootless node.
	w := lowest(enospc.Watches, "fs.inotify.max_user_watches", "user.max_inotify_watches")
	i := lowest(enospc.Instances, "fs.inotify.max_user_instances", "user.max_inotify_instances")
	for _, user := range slices.Sorted(maps.Keys(watches)) {
		w.User, i.User = &user, &user
		out = append(out, heldBy(w, watches[user]), heldBy(i, instances[user]))
	}
	return out
}

type descriptor struct{ pid, fd int }

func instancesOf(pid int) (out []descriptor) {
	folder := fmt.Sprintf("/proc/%d/fd/", pid)
	for _, name := range process.NamesIn(folder, mostDescriptors) {
		target, _ := os.Readlink(folder + name) //nolint:errcheck // it was closed
		if fd, err := strconv.Atoi(name); err == nil && target == "anon_inode:inotify" {
			out = append(out, descriptor{pid, fd})
		}
	}
	return out
}

// compare orders descriptors by their open files, with kcmp(2). Where that fails they count as different.
func (d descriptor) compare(other descriptor) int {
	const kcmpFile, equal, greater = 0, 0, 2
	switch order, _, errno := unix.Syscall6(unix.SYS_KCMP, uintptr(d.pid), uintptr(other.pid), kcmpFile, uintptr(d.fd), uintptr(other.fd), 0); {
	case errno == 0 && order == equal:
		return 0
	case errno == 0 && order == greater:
		return 1
	}
	return -1
}

func (d descriptor) watches() (n int64) {
	f, err := os.Open(fmt.Sprintf("/proc/%d/fdinfo/%d", d.pid, d.fd))
	if err != nil {
		return 0
	}
	defer f.Close() //nolint:errcheck // only read
	for lines := bufio.NewScanner(f); lines.Scan(); {
		if bytes.HasPrefix(lines.Bytes(), []byte("inotify ")) {
			n++
		}
	}
	return n
}
