package process

import (
	"cmp"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// Cgroups finds the folders of cgroups. Its methods may be called from several goroutines.
type Cgroups struct {
	// Mount is where the hierarchies are mounted, Proc where the proc filesystem is.
	Mount, Proc string

	// tops has for each hierarchy's mountpoint the folder at which this process's cgroup namespace begins.
	tops sync.Map
}

// Cgroup is a cgroup other than the root, which all processes share.
type Cgroup struct {
	// Folder is empty if there is no such cgroup, or it is out of reach.
	Folder string
	// Unified says that it is of version 2.
	Unified bool
}

// Of finds the cgroup of a process; ok is false if that has ended.
func (c *Cgroups) Of(pid int) (_ Cgroup, ok bool) {
	members, ok := c.memberships(strconv.Itoa(pid))
	for _, m := range members {
		folder := filepath.Join(c.top(m.mount), m.path)
		if _, err := os.Stat(filepath.Join(folder, "cgroup.procs")); err == nil && strings.HasPrefix(folder, m.mount+"/") {
			return Cgroup{Folder: folder, Unified: m.mount == c.Mount}, true
		}
	}
	return Cgroup{}, ok
}

// membership is a line of /proc/PID/cgroup (cgroups(7)), with the mountpoint of its hierarchy.
type membership struct{ mount, path string }

func (c *Cgroups) memberships(pid string) (list []membership, ok bool) {
	content, err := os.ReadFile(filepath.Join(c.Proc, pid, "cgroup"))
	for line := range strings.Lines(string(content)) {
		if fields := strings.SplitN(strings.TrimSpace(line), ":", 3); len(fields) == 3 {
			list = append(list, membership{filepath.Join(c.Mount, strings.TrimPrefix(fields[1], "name=")), fields[2]})
		}
	}
	return list, err == nil
}

// top is the folder to which the kernel's paths are relative (cgroup_namespaces(7)). In a cgroup namespace of its own a
// process is not told where that is, but it finds itself in the node's mount.
func (c *Cgroups) top(mount string) string {
	known, _ := c.tops.Load(mount)
	top, ok := known.(string)
	if !ok {
		top = cmp.Or(c.findTop(mount), mount)
		c.tops.Store(mount, top)
	}
	return top
}

func (c *Cgroups) findTop(mount string) (top string) {
	own, _ := c.memberships("self")
	i := slices.IndexFunc(own, func(m membership) bool { return m.mount == mount })
	if _, err := os.Stat(filepath.Join(mount, "cgroup.procs")); err != nil || i < 0 {
		return ""
	}
	self := strconv.Itoa(os.Getpid())
	_ = filepath.WalkDir(mount, func(folder string, d fs.DirEntry, err error) error { //nolint:errcheck // cgroups come and go
		if err != nil || !d.IsDir() {
			return nil
		}
		if pids, err := os.ReadFile(filepath.Join(folder, own[i].path, "cgroup.procs")); err == nil && slices.Contains(strings.Fields(string(pids)), self) {
			top = folder
			return fs.SkipAll
		}
		return nil
	})
	return top
}
