package namespaces

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"github.com/cleave-cri/cleave/internal/lib/process"
	"github.com/cleave-cri/cleave/lab/cgroup"
	"github.com/cleave-cri/cleave/lab/cleanup"
	"github.com/cleave-cri/cleave/lab/sweep"
)

// group is a cgroup in each hierarchy, which becomes the root for a program in its own namespaces. The
// clean-up of its run removes it.
type group struct {
	// unified is the folder of the cgroup if the machine has only version 2. It is below the root, since
	// a cgroup with processes gives its children no controllers.
	unified string
	// nested are the folders otherwise. Each is below this process's cgroup, whose limits still apply.
	nested []string
}

func newGroup(run *cleanup.Run) (*group, error) {
	hierarchies, err := cgroup.Hierarchies()
	if err != nil {
		return nil, err
	}
	g := &group{}
	for _, h := range hierarchies {
		if err := g.add(h, run.Cgroup()+sweep.ApartSuffix); err != nil {
			return nil, fmt.Errorf("make cgroups for this program: %w", err)
		}
	}
	return g, nil
}

func (g *group) add(h cgroup.Hierarchy, name string) error {
	if h.Unified() {
		g.unified = filepath.Join(h.Mountpoint, name)
		return h.Make(g.unified)
	}
	own, err := h.Own()
	if err != nil {
		return err
	}
	dir := filepath.Join(own, name)
	g.nested = append(g.nested, dir)
	return h.Make(dir)
}

// within calls start, which starts a process with attr, so that the process begins in the group.
func (g *group) within(attr *syscall.SysProcAttr, start func() error) (err error) {
	if g.unified != "" {
		dir, err := os.Open(g.unified)
		if err != nil {
			return err
		}
		attr.UseCgroupFD, attr.CgroupFD = true, int(dir.Fd())
		return errors.Join(start(), dir.Close())
	}
	// In version 1 a process begins in the cgroups of its parent.
	for _, dir := range g.nested {
		defer func() { err = errors.Join(err, cgroup.Enter(filepath.Dir(dir), os.Getpid())) }()
		if err := cgroup.Enter(dir, os.Getpid()); err != nil {
			return err
		}
	}
	return start()
}

// setUpCgroups mounts the hierarchies again in the namespaces of this process, which then sees its own
// cgroup as the root, and no others. A cgroup that stays keeps the root's controllers between runs.
func setUpCgroups(ctx context.Context) error {
	hierarchies, err := cgroup.Hierarchies()
	if err != nil {
		return err
	}
	groups, err := process.Read(os.Getpid(), procfs.Proc.Cgroups)
	if err != nil {
		return fmt.Errorf("find the cgroups of this process: %w", err)
	}
	for _, g := range groups {
		controllers := strings.Join(g.Controllers, ",")
		for _, h := range hierarchies {
			if !h.Has(controllers) {
				continue
			}
			if err := remount(h, controllers); err != nil {
				return fmt.Errorf("remount cgroups: %w", &os.PathError{Op: "mount", Path: h.Mountpoint, Err: err})
			}
		}
	}
	return cgroup.Prepare(ctx, cgroup.Prefix+"controllers")
}

func remount(h cgroup.Hierarchy, controllers string) error {
	if err := unix.Unmount(h.Mountpoint, unix.MNT_DETACH); err != nil {
		return err
	}
	return unix.Mount("cgroup", h.Mountpoint, h.FSType, unix.MS_NOSUID|unix.MS_NODEV|unix.MS_NOEXEC, controllers)
}
