package cgroup

// This file follows the kernel's Documentation/admin-guide/cgroup-v2.rst. A cgroup has the controllers
// that its parent passes on, and only the host's root can pass them on while it has processes itself.

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/cleave-cri/cleave/lab/wait"
)

const (
	// controllersFile lists the controllers that a cgroup has, subtreeFile those that it passes on.
	controllersFile = "cgroup.controllers"
	subtreeFile     = "cgroup.subtree_control"
	// typeFile is in each cgroup but the host's root.
	typeFile = "cgroup.type"

	// parking is the cgroup that has the processes of a container's root cgroup while the lab runs.
	parking = "cleave-parked"
	// moveLimit bounds moving processes that keep starting others.
	moveLimit = 10 * time.Second
)

// wanted are the controllers that the kubelet expects if the root has them, and io for slow disks.
func wanted() []string { return append(required(), "cpuset", "hugetlb", "io") }

// delegate passes the controllers that the lab uses on to the children of a cgroup of version 2.
func delegate(dir string) error {
	offered, err := words(dir, controllersFile)
	if err != nil {
		return err
	}
	used := slices.DeleteFunc(offered, func(name string) bool { return !slices.Contains(wanted(), name) })
	return switchControllers(dir, "+", used)
}

// switchControllers switches controllers on for a cgroup's children with "+", and off with "-".
func switchControllers(dir, sign string, controllers []string) error {
	if len(controllers) == 0 {
		return nil
	}
	return write(dir, subtreeFile, sign+strings.Join(controllers, " "+sign))
}

func switchAllOff(dir string) error {
	passed, err := words(dir, subtreeFile)
	if err != nil {
		return err
	}
	return switchControllers(dir, "-", passed)
}

// openRoot makes the root pass controllers on. The root of a container has to be emptied for that.
func openRoot(ctx context.Context, root string) error {
	kind, err := words(root, typeFile)
	if errors.Is(err, fs.ErrNotExist) {
		return delegate(root)
	}
	if err != nil {
		return err
	}
	if slices.Contains(kind, "threaded") {
		if err := endThreadedMode(root); err != nil {
			return err
		}
	}
	pids, err := words(root, procsFile)
	if err != nil {
		return err
	}
	if len(pids) == 0 {
		return delegate(root)
	}
	parked := filepath.Join(root, parking)
	if err := os.MkdirAll(parked, 0o755); err != nil {
		return err
	}
	return moveAll(ctx, root, parked, func() error { return delegate(root) })
}

// endThreadedMode repairs a root in which runc has tried to start a container. The kernel has then let
// runc switch on cpu and pids beside the root's processes, which makes each cgroup below invalid.
func endThreadedMode(root string) error {
	const advice = "start a new container"
	if slices.ContainsFunc(Children(root), hasThreads) {
		return fmt.Errorf("%s has threaded cgroups that are in use, so it can't have pods: %s", root, advice)
	}
	if err := switchAllOff(root); err != nil {
		return fmt.Errorf("end the threaded mode of %s: %w: %s", root, err, advice)
	}
	return nil
}

func hasThreads(dir string) bool {
	events, err := os.ReadFile(filepath.Join(dir, "cgroup.events"))
	return err == nil && strings.Contains(string(events), "populated 1")
}

// closeRoot undoes [openRoot] in a container. For that the root has to take its controllers back, so it
// stays as it is while it has any cgroup that could use them.
func closeRoot(ctx context.Context, root string) error {
	parked := filepath.Join(root, parking)
	if !slices.Equal(Children(root), []string{parked}) || len(Children(parked)) > 0 {
		return nil
	}
	if err := switchAllOff(root); err != nil {
		return err
	}
	return moveAll(ctx, parked, root, func() error { return os.Remove(parked) })
}

// moveAll moves processes from one cgroup to another until then succeeds. then needs the first cgroup
// empty, and fails with EBUSY if a process has started there meanwhile.
func moveAll(ctx context.Context, from, to string, then func() error) error {
	ctx, cancel := context.WithTimeout(ctx, moveLimit)
	defer cancel()
	var last error
	done := func() bool {
		last = moveListed(from, to)
		if last == nil {
			last = then()
		}
		return !errors.Is(last, syscall.EBUSY)
	}
	if err := wait.Poll(ctx, 10*time.Millisecond, nil, done); err != nil {
		return fmt.Errorf("empty the cgroup %s: %w: it has processes that this container can't see; give the container a cgroup of its own", from, last)
	}
	return last
}

func moveListed(from, to string) error {
	listed, err := words(from, procsFile)
	if err != nil {
		return err
	}
	for _, word := range listed {
		pid, err := strconv.Atoi(word)
		if err != nil || pid == 0 { // 0 is a process of another PID namespace
			continue
		}
		if err := Enter(to, pid); err != nil && !errors.Is(err, syscall.ESRCH) {
			return fmt.Errorf("move process %d: %w", pid, err)
		}
	}
	return nil
}
