// Package cgroup reads the memory limit and usage of a cgroup from the kernel, in both cgroup
// versions. It imports kube/allocatable for the value. It changes nothing.
package cgroup

import (
	"cmp"
	"errors"
	"io/fs"
	"math"
	"os"
	"path"
	"path/filepath"
	"strings"

	"github.com/containerd/cgroups/v3"
	"github.com/containerd/cgroups/v3/cgroup1"
	"github.com/containerd/cgroups/v3/cgroup2"

	"github.com/cleave-cri/cleave/kube/allocatable"
)

// Reader reads cgroups below a mount point.
type Reader struct {
	// Mount is the cgroup mount point; empty means /sys/fs/cgroup.
	Mount string
	// Unified says that only version 2 is mounted.
	Unified bool
}

// System is the reader for this machine.
func System() Reader { return Reader{Unified: cgroups.Mode() == cgroups.Unified} }

// At is the reader for a mount point, which may be that of another mount namespace.
func At(mount string) Reader {
	_, err := os.Stat(filepath.Join(mount, "cgroup.controllers"))
	return Reader{Mount: mount, Unified: err == nil}
}

func (r Reader) mount() string { return cmp.Or(r.Mount, "/sys/fs/cgroup") }

// Read reads one cgroup by its path from the root.
func (r Reader) Read(name string) *allocatable.Cgroup {
	name = path.Clean("/" + name)
	out := &allocatable.Cgroup{Path: name}
	dir := filepath.Join(r.mount(), name)
	if !r.Unified {
		dir = filepath.Join(r.mount(), "memory", name)
	}
	info, err := os.Stat(dir)
	exists := err == nil && info.IsDir()
	switch {
	case errors.Is(err, fs.ErrNotExist):
		out.Exists = &exists
		return out
	case err != nil:
		out.Problem = err.Error()
		return out
	}
	out.Exists = &exists
	limit, used, err := r.memory(name)
	if err != nil {
		out.Problem = err.Error()
		return out
	}
	out.UsedBytes = &used
	if limit < unlimited {
		out.LimitBytes = &limit
	}
	return out
}

// ReadPods reads the cgroup of all pods, and returns the driver that made it: since 1.36 the kubelet
// uses the runtime's, whatever is configured.
func (r Reader) ReadPods(configured, root string) (_ *allocatable.Cgroup, driver string) {
	pods := r.Read(Pods(configured, root))
	if pods.Exists != nil && !*pods.Exists {
		other := map[bool]string{true: "cgroupfs", false: "systemd"}[configured == "systemd"]
		if c := r.Read(Pods(other, root)); c.Exists != nil && *c.Exists {
			return c, other
		}
	}
	return pods, configured
}

// unlimited is the value that version 1 shows without a limit: the largest multiple of a page of 64
// KiB in an int64 or more. Version 2 shows "max", which the library turns into the largest number.
const unlimited = math.MaxInt64 - 64<<10 + 1

// memory returns the limit, and the kubelet's working set: the usage without file pages that have
// been inactive for a while.
func (r Reader) memory(name string) (limit, used uint64, _ error) {
	if r.Unified {
		m, err := cgroup2.Load(name, cgroup2.WithMountpoint(r.mount()))
		if err != nil {
			return 0, 0, err
		}
		stat, err := m.Stat()
		if err != nil {
			return 0, 0, err
		}
		if stat.GetMemory() == nil {
			return 0, 0, errNoMemory
		}
		m2 := stat.GetMemory()
		if name == "/" && m2.GetUsage() == 0 { // the machine's root has only memory.stat
			if m2.Usage, m2.UsageLimit = m2.GetAnon()+m2.GetFile(), unlimited; m2.GetUsage() == 0 {
				return 0, 0, errNoMemory
			}
		}
		return m2.GetUsageLimit(), m2.GetUsage() - min(m2.GetUsage(), m2.GetInactiveFile()), nil
	}
	memory := cgroup1.NewMemory(r.mount(), cgroup1.IgnoreModules("memsw", "kmem", "kmem.tcp")) // a kernel may lack their files
	only := func() ([]cgroup1.Subsystem, error) { return []cgroup1.Subsystem{memory}, nil }
	c, err := cgroup1.Load(cgroup1.StaticPath(name), cgroup1.WithHierarchy(only))
	if err != nil {
		return 0, 0, err
	}
	stat, err := c.Stat()
	if err != nil {
		return 0, 0, err
	}
	usage := stat.GetMemory().GetUsage()
	if usage == nil {
		return 0, 0, errNoMemory
	}
	return usage.GetLimit(), usage.GetUsage() - min(usage.GetUsage(), stat.GetMemory().GetTotalInactiveFile()), nil
}

var errNoMemory = errors.New("the cgroup has no memory controller")

// Of is the memory cgroup of a process, from its cgroup file in proc. Empty if unknown.
func (r Reader) Of(procCgroup []byte) string {
	for line := range strings.Lines(string(procCgroup)) {
		parts := strings.SplitN(strings.TrimSpace(line), ":", 3) // cgroups(7)
		if len(parts) != 3 {
			continue
		}
		if r.Unified && parts[0] == "0" && parts[1] == "" || !r.Unified && strings.Contains(","+parts[1]+",", ",memory,") {
			return parts[2]
		}
	}
	return ""
}

// Pods is the path of the cgroup of all pods: kubepods below the kubelet's cgroupRoot, a slice with
// systemd's driver.
func Pods(driver, root string) string {
	if driver != "systemd" {
		return path.Join("/", root, "kubepods")
	}
	var parts []string
	for part := range strings.FieldsFuncSeq(root, func(c rune) bool { return c == '/' }) {
		parts = append(parts, strings.ReplaceAll(strings.TrimSuffix(part, ".slice"), "-", "_"))
	}
	return Slice(strings.Join(append(parts, "kubepods"), "-") + ".slice")
}

// Slice is the path of a systemd slice: a-b.slice is in a.slice (systemd.slice(5)).
func Slice(name string) string {
	base := strings.TrimSuffix(name, ".slice")
	out, at := "/", ""
	for part := range strings.SplitSeq(base, "-") {
		if at != "" {
			at += "-"
		}
		at += part
		out = path.Join(out, at+".slice")
	}
	return out
}
