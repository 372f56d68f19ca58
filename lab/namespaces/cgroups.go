package namespaces

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"github.com/cleave-cri/cleave/internal/lib/process"
	"github.com/cleave-cri/cleave/lab/cgroup"
	"github.com/cleave-cri/cleave/lab/sweep"
	"github.com/cleave-cri/cleave/lab/wait"
)

// endWait is how long the processes of a program get to end after it.
const endWait = 10 * time.Second

// group is a cgroup in each hierarchy, which becomes the root for a program in its own namespaces.
type group struct {
	// unified is the folder of the cgroup if the machine has only version 2. It is below the root, since
	// a cgroup with processes gives its children no controllers.
	unified string
	// nested are the folders otherwise. Each is below this process's cgroup, whose limits still apply.
	nested []string
}

// newGroup makes a group. A lab run has to exist, which has prepared the roots.
func newGroup(ctx context.Context) (*group, error) {
	hierarchies, err := cgroup.Hierarchies()
	if err != nil {
		return nil, err
	}
	g := &group{}
	for _, h := range hierarchies {
		if err := g.add(h); err != nil {
			return nil, errors.Join(fmt.Errorf("make cgroups for this program: %w", err), g.remove(ctx))
		}
	}
	return g, nil
}

func (g *group) add(h cgroup.Hierarchy) error {
	name := fmt.Sprint(sweep.ApartPrefix, os.Getpid())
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

// remove removes the group when its processes have ended. If they stay, as those of a lab that is left
// running do, the run that ends them removes it.
func (g *group) remove(ctx context.Context) error {
	dirs := g.nested
	if g.unified != "" {
		dirs = []string{g.unified}
	}
	waiting, cancel := context.WithTimeout(ctx, endWait)
	defer cancel()
	empty := func() bool { return !slices.ContainsFunc(dirs, cgroup.Populated) }
	if err := wait.Poll(waiting, 50*time.Millisecond, nil, empty); err != nil {
		return ctx.Err()
	}
	for _, dir := range dirs {
		if err := sweep.Cgroup(ctx, dir); err != nil {
			return err
		}
	}
	return nil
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
