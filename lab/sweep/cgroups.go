package sweep

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/cleave-cri/cleave/lab/cgroup"
	"github.com/cleave-cri/cleave/lab/wait"
)

// Cgroups removes the scope's cgroup and those below it from every hierarchy, below its root and
// below the cgroup of this process. They must be empty of processes.
func Cgroups(ctx context.Context, s Scope) error {
	if s.Cgroup == "" {
		return nil
	}
	hierarchies, err := cgroup.Hierarchies()
	if err != nil {
		return err
	}
	for _, h := range hierarchies {
		own, err := h.Own()
		if err != nil {
			return err
		}
		for _, parent := range slices.Compact([]string{h.Mountpoint, own}) {
			if err := Cgroup(ctx, filepath.Join(parent, s.Cgroup)); err != nil {
				return err
			}
		}
	}
	return nil
}

// ApartSuffix follows the name of a run's cgroup in that of a program which the run has started in
// namespaces of its own. That cgroup holds other runs, and stays as long as one of them is kept.
const ApartSuffix = "-apart"

// apartWait is how long the runs of such a program get to clean up after it has ended.
const apartWait = 10 * time.Second

// Shared removes the cgroups that runs share, if none uses them any more, and gives the roots of the
// hierarchies back. ended is the cgroup of a run that has just ended, or empty.
func Shared(ctx context.Context, ended string) error {
	if os.Geteuid() != 0 {
		return nil
	}
	hierarchies, err := cgroup.Hierarchies()
	if err != nil {
		return err
	}
	waiting, cancel := context.WithTimeout(ctx, wait.Limit(apartWait))
	defer cancel()
	for _, h := range hierarchies {
		own, err := h.Own()
		if err != nil {
			return err
		}
		for _, dir := range slices.Concat(cgroup.Children(h.Mountpoint), cgroup.Children(own)) {
			if filepath.Base(dir) == ended+ApartSuffix {
				awaitEmpty(waiting, dir)
			}
			if err := removeAbandoned(ctx, h, dir); err != nil {
				return err
			}
		}
	}
	return cgroup.Restore(ctx)
}

// awaitEmpty waits until a cgroup has no processes, or ctx ends: those of a kept run stay.
func awaitEmpty(ctx context.Context, dir string) {
	_ = wait.Poll(ctx, 50*time.Millisecond, nil, func() bool { return !cgroup.Populated(dir) }) //nolint:errcheck // see above
}

// removeAbandoned removes dir if it is the empty cgroup of a program in its own namespaces, whose run has ended.
func removeAbandoned(ctx context.Context, h cgroup.Hierarchy, dir string) error {
	run, isApart := strings.CutSuffix(filepath.Base(dir), ApartSuffix)
	if !isApart || !strings.HasPrefix(run, cgroup.Prefix) {
		return nil
	}
	_, err := os.Stat(filepath.Join(h.Mountpoint, run))
	if !errors.Is(err, fs.ErrNotExist) || cgroup.Populated(dir) {
		return nil
	}
	return Cgroup(ctx, dir)
}

// Thaw thaws all processes in the scope's cgroup.
func Thaw(s Scope) error {
	all, err := processes()
	for _, p := range all {
		err = errors.Join(err, s.thaw(p))
	}
	return err
}

// thaw lets a process that was killed end: on cgroup v1 a frozen one does not. It touches only the scope's own cgroups.
func (s Scope) thaw(p process) error {
	for _, entry := range p.cgroups {
		path, ok := strings.CutPrefix(entry, "freezer:")
		if !ok || !s.hasCgroup(path) {
			continue
		}
		hierarchies, err := cgroup.Hierarchies()
		if i := slices.IndexFunc(hierarchies, func(h cgroup.Hierarchy) bool { return h.Has("freezer") }); i >= 0 {
			err = os.WriteFile(filepath.Join(hierarchies[i].Mountpoint, path, "freezer.state"), []byte("THAWED"), 0o600)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ENODEV) { // the cgroup may go with its process
			return fmt.Errorf("thaw process %d: %w", p.pid, err)
		}
	}
	return nil
}

// hasCgroup reports whether a path of /proc/PID/cgroup is the scope's cgroup or below it, from
// whichever cgroup namespace it is seen.
func (s Scope) hasCgroup(path string) bool {
	return s.Cgroup != "" && strings.Contains(path+"/", "/"+s.Cgroup+"/")
}

// Cgroup removes one cgroup and those below it, as soon as their processes have ended.
func Cgroup(ctx context.Context, top string) error {
	return until(ctx, func() (string, error) {
		err := removeCgroups(top)
		if errors.Is(err, syscall.EBUSY) {
			return "remove cgroup " + top + ", which still has processes", nil
		}
		return "", err
	})
}

// removeCgroups removes a tree of cgroups from the bottom up. Their files disappear with them; they
// can't be removed individually.
func removeCgroups(top string) error {
	var dirs []string
	err := filepath.WalkDir(top, func(path string, d fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}
		if d.IsDir() {
			dirs = append(dirs, path)
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("list cgroups below %s: %w", top, err)
	}
	for _, dir := range slices.Backward(dirs) {
		if err := syscall.Rmdir(dir); err != nil && !errors.Is(err, syscall.ENOENT) {
			return fmt.Errorf("remove cgroup %s: %w", dir, err)
		}
	}
	return nil
}

// containerCgroup matches containerd's names for containers' cgroups: 64 hexadecimal digits, which
// no other program uses.
var containerCgroup = regexp.MustCompile(`/[0-9a-f]{64}$`)

// removeCgroupsOfEnded removes cgroups outside of the scope's own that its ended processes were in:
//
//   - that of a container, if the name can only be that. A CRI client that names no parent (such as
//     critest) has its containers in a cgroup shared by all containerds;
//   - that of a program in its own namespaces, which may be below the cgroup of another login.
func removeCgroupsOfEnded(ctx context.Context, seen map[string]bool) error {
	hierarchies, err := cgroup.Hierarchies()
	if err != nil {
		return err
	}
	waiting, cancel := context.WithTimeout(ctx, wait.Limit(apartWait))
	defer cancel()
	var errs []error
	for entry := range seen {
		controllers, path, _ := strings.Cut(entry, ":")
		for _, h := range hierarchies {
			if !h.Has(controllers) {
				continue
			}
			errs = append(errs, removeContainerCgroup(h.FolderOf(path)))
			if above, _, found := strings.Cut(path+"/", ApartSuffix+"/"); found {
				apart := h.FolderOf(above + ApartSuffix)
				awaitEmpty(waiting, apart) // a process counts as ended before its last thread has left
				errs = append(errs, removeAbandoned(ctx, h, apart))
			}
		}
	}
	return errors.Join(errs...)
}

func removeContainerCgroup(dir string) error {
	if !containerCgroup.MatchString(dir) {
		return nil
	}
	err := syscall.Rmdir(dir)
	if err != nil && !errors.Is(err, syscall.ENOENT) && !errors.Is(err, syscall.EBUSY) {
		return fmt.Errorf("remove cgroup %s: %w", dir, err)
	}
	return nil
}
