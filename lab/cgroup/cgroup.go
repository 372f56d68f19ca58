// Package cgroup lists the cgroup hierarchies of this machine and makes cgroups in them, for
// version 1, version 2 and both together. lab/sweep removes them.
package cgroup

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/sys/mountinfo"
	"github.com/prometheus/procfs"

	"github.com/cleave-cri/cleave/internal/lib/process"
)

// Hierarchy is one mounted cgroup tree.
type Hierarchy struct {
	// Mountpoint is where it is mounted, Root the cgroup that is seen there.
	Mountpoint, Root string
	// FSType is cgroup for version 1 and cgroup2 for version 2.
	FSType string
	// options are the controllers of version 1, between other mount options.
	options []string
}

// Hierarchies lists those that this process can reach.
func Hierarchies() ([]Hierarchy, error) {
	mounts, err := mountinfo.GetMounts(mountinfo.FSTypeFilter("cgroup", "cgroup2"))
	if err != nil {
		return nil, fmt.Errorf("list cgroup hierarchies: %w", err)
	}
	var all []Hierarchy
	for _, m := range mounts {
		if _, err := os.Stat(m.Mountpoint); err != nil {
			continue // another mount covers it
		}
		h := Hierarchy{Mountpoint: m.Mountpoint, Root: m.Root, FSType: m.FSType}
		if m.FSType == "cgroup" {
			h.options = strings.Split(m.VFSOptions, ",")
		}
		all = append(all, h)
	}
	return all, nil
}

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
			return filepath.Join(h.Mountpoint, g.Path), nil
		}
	}
	return h.Mountpoint, nil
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
