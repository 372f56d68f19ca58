package namespaces

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"github.com/cleave-cri/cleave/internal/lib/process"
	"github.com/cleave-cri/cleave/lab/cgroup"
	"github.com/cleave-cri/cleave/lab/sweep"
)

// cgroups is where cgroups are mounted: version 2 itself, or a folder with a mount for each
// hierarchy of version 1.
const cgroups = "/sys/fs/cgroup"

// ownCgroup is the cgroup of this process in one hierarchy.
type ownCgroup struct {
	cgroup.Hierarchy
	// controllers are as in /proc/PID/cgroup; empty for version 2.
	controllers string
	dir         string
}

// ownCgroups lists the cgroups of this process if some are of version 1. With version 2 alone a
// cgroup with processes gives its children no controllers, so there such programs share the
// machine's cgroups.
func ownCgroups() ([]ownCgroup, error) {
	hierarchies, err := cgroup.Hierarchies()
	if err != nil {
		return nil, err
	}
	groups, err := process.Read(os.Getpid(), procfs.Proc.Cgroups)
	if err != nil {
		return nil, fmt.Errorf("find the cgroups of this process: %w", err)
	}
	var all []ownCgroup
	for _, h := range hierarchies {
		if filepath.Dir(h.Mountpoint) != cgroups {
			continue
		}
		for _, g := range groups {
			if controllers := strings.Join(g.Controllers, ","); h.Has(controllers) {
				all = append(all, ownCgroup{h, controllers, filepath.Join(h.Mountpoint, g.Path)})
			}
		}
	}
	return all, nil
}

// groupPrefix begins the name of the cgroups made here, followed by the ID of the process that made
// them.
const groupPrefix = "cleave-apart-"

// endWait is how long the processes of a program get to end after it.
const endWait = 10 * time.Second

// inUse says whether a cgroup has processes, as that of a lab which was left running has.
func inUse(dir string) bool {
	pids, err := os.ReadFile(filepath.Join(dir, "cgroup.procs"))
	return err == nil && len(pids) > 0
}

// removeLeft removes unused cgroups whose makers have ended.
func removeLeft(dir string) error {
	left, err := filepath.Glob(filepath.Join(dir, groupPrefix+"*"))
	for _, path := range left {
		pid := strings.TrimPrefix(filepath.Base(path), groupPrefix)
		if _, statErr := os.Stat(filepath.Join("/proc", pid)); errors.Is(statErr, os.ErrNotExist) && !inUse(path) {
			err = errors.Join(err, removeCgroup(path))
		}
	}
	return err
}

// group is a cgroup of its own in each hierarchy, for a program in its own namespaces.
type group struct {
	name string
	in   []ownCgroup
}

// newGroup creates a group and puts this process into it, until back.
func newGroup() (*group, error) {
	all, err := ownCgroups()
	if err != nil {
		return nil, err
	}
	g := &group{name: fmt.Sprint(groupPrefix, os.Getpid())}
	for _, c := range all {
		if err := removeLeft(c.dir); err != nil {
			return nil, err
		}
		g.in = append(g.in, c)
		dir := filepath.Join(c.dir, g.name)
		err := c.Make(dir)
		if err == nil {
			err = enter(dir)
		}
		if err != nil {
			return nil, errors.Join(fmt.Errorf("make cgroups for this program: %w", err), g.back(), g.remove())
		}
	}
	return g, nil
}

func enter(dir string) error {
	return os.WriteFile(filepath.Join(dir, "cgroup.procs"), []byte(strconv.Itoa(os.Getpid())), 0o644)
}

// back puts this process back into its previous cgroups.
func (g *group) back() (err error) {
	for _, c := range g.in {
		err = errors.Join(err, enter(c.dir))
	}
	return err
}

// remove removes the group when its processes have ended. If they stay, a later program removes it.
func (g *group) remove() (err error) {
	tick, limit := time.NewTicker(50*time.Millisecond), time.Now().Add(endWait)
	defer tick.Stop()
	for _, c := range g.in {
		dir := filepath.Join(c.dir, g.name)
		for inUse(dir) {
			if now := <-tick.C; now.After(limit) {
				return err
			}
		}
		err = errors.Join(err, removeCgroup(dir))
	}
	return err
}

// remountCgroups mounts the hierarchies again in the namespaces of this process: it then sees its
// own cgroup as the root, and no others.
func remountCgroups() error {
	all, err := ownCgroups()
	if err != nil {
		return err
	}
	for _, c := range all {
		if c.Root == "/" {
			continue // it has no cgroup of its own
		}
		err := unix.Unmount(c.Mountpoint, unix.MNT_DETACH)
		if err == nil {
			err = unix.Mount("cgroup", c.Mountpoint, c.FSType, unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, c.controllers)
		}
		if err != nil {
			return fmt.Errorf("remount cgroups: %w", &os.PathError{Op: "mount", Path: c.Mountpoint, Err: err})
		}
	}
	return nil
}

// removeCgroup removes a cgroup when its processes have ended.
func removeCgroup(path string) error {
	return sweep.Cgroup(context.Background(), path) //nolint:forbidigo // main calls Reexec before it has a context; sweep bounds the wait
}
