package cgroup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/cleave-cri/cleave/lab/flock"
)

const (
	// Prefix begins the name of each cgroup that the lab makes below the root of a hierarchy.
	Prefix = "cleave-lab-"
	// defaultParent is where containerd puts the containers of a pod that names no parent, as those of
	// critest do. containerd would make it and never remove it, so the lab makes it first.
	defaultParent = "k8s.io"
	// madeByLab marks a default parent that the machine did not have.
	madeByLab = fs.ModeSticky
)

// required are the controllers without which runc starts no pod, or the kubelet does not start.
func required() []string { return []string{"cpu", "memory", "pids"} }

// Prepare makes the cgroup name, which begins with [Prefix], below the root of each hierarchy. On
// version 2 it gets the controllers that pods and the kubelet use. If the machine can't have such a
// cgroup, the error says why in one line.
//
// Call [Restore] after removing the cgroup, also if Prepare has failed.
func Prepare(ctx context.Context, name string) error {
	err := locked(ctx, func(all []Hierarchy) error {
		if err := check(all); err != nil {
			return err
		}
		for _, h := range all {
			if err := h.prepare(ctx, filepath.Join(h.Mountpoint, name)); err != nil {
				return err
			}
		}
		return nil
	})
	if errors.Is(err, syscall.EROFS) || errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("prepare cgroups: %w: run this as root on a machine, or in a container with --privileged", err)
	}
	if err != nil {
		return fmt.Errorf("prepare cgroups: %w", err)
	}
	return nil
}

func (h Hierarchy) prepare(ctx context.Context, dir string) error {
	if h.Unified() {
		if err := openRoot(ctx, h.Mountpoint); err != nil {
			return err
		}
	}
	if err := h.Make(dir); err != nil {
		return err
	}
	if err := h.makeDefaultParent(); err != nil || !h.Unified() {
		return err
	}
	// This also keeps them: systemd switches off those that no unit uses, which the kernel now refuses.
	return delegate(dir)
}

func (h Hierarchy) makeDefaultParent() error {
	dir := filepath.Join(h.Mountpoint, defaultParent)
	err := os.Mkdir(dir, madeByLab|0o755)
	if errors.Is(err, fs.ErrExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return h.Make(dir)
}

// removeDefaultParent removes it if the lab has made it, and it is empty.
func (h Hierarchy) removeDefaultParent() {
	dir := filepath.Join(h.Mountpoint, defaultParent)
	if info, err := os.Stat(dir); err == nil && info.Mode()&madeByLab != 0 {
		_ = syscall.Rmdir(dir) //nolint:errcheck // another containerd uses it by now
	}
}

// check says why these hierarchies can't have pods, if they can't.
func check(all []Hierarchy) error {
	if len(all) == 0 {
		return fmt.Errorf("none are mounted: run `mount -t cgroup2 cgroup2 %s`", Mount)
	}
	var offered []string
	for _, h := range all {
		if strings.HasPrefix(h.Root, "/..") {
			return fmt.Errorf("%s was mounted outside of this cgroup namespace: unmount it here, and mount it again", h.Mountpoint)
		}
		offered = append(offered, h.options...)
		if h.Unified() {
			controllers, err := words(h.Mountpoint, controllersFile)
			if err != nil {
				return err
			}
			offered = append(offered, controllers...)
		}
	}
	lacking := slices.DeleteFunc(required(), func(name string) bool { return slices.Contains(offered, name) })
	if len(lacking) > 0 {
		return fmt.Errorf("%s lacks the controllers %s: have the container's runtime delegate them, or boot with cgroup_enable=%s",
			Mount, strings.Join(lacking, ", "), strings.Join(lacking, ","))
	}
	return nil
}

// Restore undoes what the lab has done to the root of each hierarchy in which it has no cgroup left.
//
// The controllers of a host's root cgroup stay switched on, since any program may have begun to use
// them; systemd switches off those that it does not need.
func Restore(ctx context.Context) error {
	err := locked(ctx, func(all []Hierarchy) (err error) {
		for _, h := range all {
			if slices.ContainsFunc(Children(h.Mountpoint), isLabs) {
				continue
			}
			h.removeDefaultParent()
			if h.Unified() {
				err = errors.Join(err, closeRoot(ctx, h.Mountpoint))
			}
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("restore cgroups: %w", err)
	}
	return nil
}

func isLabs(dir string) bool { return strings.HasPrefix(filepath.Base(dir), Prefix) }

// locked calls do with the hierarchies, while no other process of the lab changes their roots.
func locked(ctx context.Context, do func([]Hierarchy) error) error {
	all, err := Hierarchies()
	if err != nil {
		return err
	}
	if len(all) == 0 {
		return do(all)
	}
	file, err := os.Open(filepath.Join(all[0].Mountpoint, procsFile))
	if err != nil {
		return err
	}
	lock, err := flock.TakeOpen(ctx, file, nil)
	if err != nil {
		return err
	}
	return errors.Join(do(all), lock.Close())
}
