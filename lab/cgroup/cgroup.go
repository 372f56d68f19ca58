// Package cgroup lists the cgroup hierarchies of this machine and makes cgroups in them, for
// version 1, version 2 and both together, on a host and in a privileged container. lab/sweep removes
// them.
package cgroup

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/moby/sys/mountinfo"
	"github.com/prometheus/procfs"

	"github.com/cleave-cri/cleave/internal/lib/process"
)

// Mount is where runc and the kubelet expect cgroups: version 2 itself, or a folder with a mount for
// each hierarchy.
const Mount = "/sys/fs/cgroup"

// Hierarchy is one mounted cgroup tree.
type Hierarchy struct {
	// Mountpoint is where it is mounted, Root the cgroup that is seen there.
	Mountpoint, Root string
	// FSType is cgroup for version 1 and cgroup2 for version 2.
	FSType string
	// options are the controllers of version 1, between other mount options.
	options []string
}

// Hierarchies lists those that this process sees at [Mount].
func Hierarchies() ([]Hierarchy, error) {
	mounts, err := mountinfo.GetMounts(mountinfo.FSTypeFilter("cgroup", "cgroup2"))
	if err != nil {
		return nil, fmt.Errorf("list cgroup hierarchies: %w", err)
	}
	var all []Hierarchy
	for _, m := range mounts {
		if m.Mountpoint != Mount && filepath.Dir(m.Mountpoint) != Mount {
			continue
		}
		if _, err := os.Stat(filepath.Join(m.Mountpoint, procsFile)); err != nil {
			continue // another filesystem covers it
		}
		all = slices.DeleteFunc(all, func(covered Hierarchy) bool { return covered.Mountpoint == m.Mountpoint })
		h := Hierarchy{Mountpoint: m.Mountpoint, Root: m.Root, FSType: m.FSType}
		if m.FSType == "cgroup" {
			h.options = strings.Split(m.VFSOptions, ",")
		}
		all = append(all, h)
	}
	return all, nil
}

// Unified reports whether this is the only hierarchy, of version 2. Beside hierarchies of version 1,
// programs use no controller of version 2.
func (h Hierarchy) Unified() bool { return h.FSType == "cgroup2" && h.Mountpoint == Mount }

// Has says whether this is the hierarchy of these controllers, the second field of a line of
// /proc/PID/cgroup. It is empty for version 2.
func (h Hierarchy) Has(controllers string) bool {
	if controllers == "" || h.options == nil {
		return controllers == "" && h.options == nil
	}
	for c := range strings.SplitSeq(controllers, ",") {
		if !slices.Contains(h.options, c) {
			return false
		}
	}
	return true
}

// Own is the folder of this process's cgroup in the hierarchy.
func (h Hierarchy) Own() (string, error) {
	groups, err := process.Read(os.Getpid(), procfs.Proc.Cgroups)
	if err != nil {
		return "", fmt.Errorf("find the cgroups of this process: %w", err)
	}
	for _, g := range groups {
		if h.Has(strings.Join(g.Controllers, ",")) {
			return h.FolderOf(g.Path), nil
		}
	}
	return h.Mountpoint, nil
}

// FolderOf returns the folder of a cgroup that /proc/PID/cgroup names. A container without a cgroup
// namespace reads the host's paths there, but has only its own cgroup mounted.
func (h Hierarchy) FolderOf(path string) string {
	if below, ok := strings.CutPrefix(path+"/", h.Root+"/"); ok {
		path = below
	}
	return filepath.Join(h.Mountpoint, path)
}

// Make creates a cgroup in one that exists; dir is its folder below the mountpoint. A new cpuset is
// empty and accepts no process, so it gets the processors and memory nodes of its parent
// (cpusets(7)).
func (h Hierarchy) Make(dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return fmt.Errorf("make a cgroup: %w", err)
	}
	if !slices.Contains(h.options, "cpuset") {
		return nil
	}
	for _, file := range []string{"cpuset.cpus", "cpuset.mems"} {
		text, err := os.ReadFile(filepath.Join(filepath.Dir(dir), file))
		if err != nil {
			return fmt.Errorf("read the parent's cpuset: %w", err)
		}
		if err := os.WriteFile(filepath.Join(dir, file), bytes.TrimSpace(text), 0o644); err != nil {
			return fmt.Errorf("fill a cpuset: %w", err)
		}
	}
	return nil
}

// procsFile lists the processes of a cgroup, and takes one that is to be moved there.
const procsFile = "cgroup.procs"

// Enter moves a process into the cgroup with that folder.
func Enter(dir string, pid int) error {
	return write(dir, procsFile, strconv.Itoa(pid))
}

// Populated reports whether a cgroup or one below it has processes.
func Populated(dir string) bool {
	if pids, err := words(dir, procsFile); err == nil && len(pids) > 0 {
		return true
	}
	return slices.ContainsFunc(Children(dir), Populated)
}

// Children returns the folders of the cgroups in a cgroup; none if that has been removed.
func Children(dir string) []string {
	entries, _ := os.ReadDir(dir) //nolint:errcheck // see above
	var dirs []string
	for _, e := range entries {
		if e.IsDir() {
			dirs = append(dirs, filepath.Join(dir, e.Name()))
		}
	}
	return dirs
}

func words(dir, file string) ([]string, error) {
	text, err := os.ReadFile(filepath.Join(dir, file))
	return strings.Fields(string(text)), err
}

func write(dir, file, value string) error {
	return os.WriteFile(filepath.Join(dir, file), []byte(value), 0o644)
}
