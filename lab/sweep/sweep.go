// Package sweep finds everything that belongs to a folder of the lab and ends it: processes,
// mounts, loop devices, cgroups, and finally the files. It recognizes the lab's things by the
// folder, the cgroup, or descent from such a process, and never by a program's name, because other
// containerds may run on the same machine.
//
// It is meant for lab/cleanup and lab/runtime.
package sweep

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/lab/wait"
)

// MarkEnv is the environment variable that marks a process as the lab's: its value is the folder
// that it belongs to. Children inherit it, including containerd's shims.
const MarkEnv = "CLEAVE_LAB_RUN"

// patience limits each kind of clean-up, so that one that is stuck leaves time for the others.
const patience = 20 * time.Second

// Scope says what to end.
type Scope struct {
	// Dir is the folder, absolute. Everything in it and below it belongs to the scope.
	Dir string
	// Cgroup names a cgroup below the root of every hierarchy, without slashes at its ends. Empty:
	// none.
	Cgroup string
	// Last names a file of the folder that is removed after all others, such as its lock. Empty:
	// none.
	Last string
}

// All ends the processes of the scope, then its mounts, loop devices and cgroups. It continues
// after a failure and reports all of them. Files stay; the empty mountpoints in the folder go, for the
// reason that [Mountpoints] gives.
func All(ctx context.Context, s Scope) error {
	if err := s.check(); err != nil {
		return err
	}
	unmounted := func(path string) {
		if path != s.Dir && s.holds(path) {
			removeMountpoint(path)
		}
	}
	return errors.Join(Processes(ctx, s), unmount(ctx, s, unmounted), Loops(ctx, s), Cgroups(ctx, s))
}

// Files removes the scope's folder. It refuses while anything is mounted below it: removing a tree
// with a mount in it would remove the mounted files.
func Files(s Scope) (err error) {
	if err := s.check(); err != nil {
		return err
	}
	mounts, err := mountsOf(s, nil)
	if err != nil {
		return err
	}
	if len(mounts) > 0 {
		return fmt.Errorf("remove %s: %s is still mounted; unmount it first", s.Dir, mounts[0].path)
	}
	parent, err := os.OpenRoot(filepath.Dir(s.Dir))
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("remove %s: %w", s.Dir, err)
	}
	defer func() { err = errors.Join(err, parent.Close()) }()
	entries, err := os.ReadDir(s.Dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("remove %s: %w", s.Dir, err)
	}
	for _, e := range entries {
		if e.Name() != s.Last {
			err = errors.Join(err, parent.RemoveAll(filepath.Join(filepath.Base(s.Dir), e.Name())))
		}
	}
	if err != nil {
		return err
	}
	return parent.RemoveAll(filepath.Base(s.Dir))
}

// check rejects scopes that could include things outside of the lab.
func (s Scope) check() error {
	if !filepath.IsAbs(s.Dir) || filepath.Clean(s.Dir) != s.Dir || strings.Count(s.Dir, "/") < 2 {
		return fmt.Errorf("sweep %q: the folder must be a clean absolute path at least two levels deep", s.Dir)
	}
	if s.Cgroup != "" && (s.Cgroup != filepath.Clean(s.Cgroup) || strings.HasPrefix(s.Cgroup, "/") || strings.HasPrefix(s.Cgroup, ".")) {
		return fmt.Errorf("sweep cgroup %q: the name must be relative and clean", s.Cgroup)
	}
	return nil
}

// holds says whether path is the scope's folder or in it.
func (s Scope) holds(path string) bool {
	return path == s.Dir || strings.HasPrefix(path, s.Dir+"/")
}

// until calls done until it returns an empty string, ctx ends or patience runs out. done returns
// what is still in the way.
func until(ctx context.Context, done func() (left string, err error)) error {
	ctx, cancel := context.WithTimeout(ctx, wait.Limit(patience))
	defer cancel()
	var left string
	var last error
	if err := wait.Poll(ctx, 20*time.Millisecond, nil, func() bool { left, last = done(); return left == "" && last == nil }); err != nil {
		return cmp.Or(last, fmt.Errorf("%s: %w", left, err))
	}
	return nil
}
