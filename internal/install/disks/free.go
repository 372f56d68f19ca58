package disks

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/cleave-cri/cleave/snapshot/ondisk"
)

// Settle says that the install has succeeded, so that [Node.Free] may delete the old copies.
func (n Node) Settle(ctx context.Context) error {
	return n.locked(ctx, func(s *state) error {
		if s.Current == nil {
			return errors.New("containerd's files have not moved: restart containerd, and see its log")
		}
		s.Settled = true
		return n.save(s)
	})
}

// HasOld reports whether [Node.Free] has work left.
func (n Node) HasOld() bool {
	s, err := n.read()
	return err == nil && s.Settled && s.Current != nil && slices.ContainsFunc(s.Current.parts(), func(p part) bool { return exists(p.old()) })
}

// Free deletes the old copies of what has moved, except for what the containers from before the move still have there.
func (n Node) Free(ctx context.Context) error {
	var doomed []string
	err := n.locked(ctx, func(s *state) error {
		if !s.Settled || s.Current == nil {
			return nil
		}
		sameBoot, err := ofThisBoot(n.oldNote())
		for _, p := range s.Current.parts() {
			if err != nil || !exists(p.old()) || !p.isMounted() { // without the disk, its links can't be seen
				continue
			}
			var unused []string
			unused, err = p.unused(sameBoot)
			for _, path := range unused {
				// Renaming is quick. Deleting under the lock would keep containerd from restarting.
				if err == nil && filepath.Ext(path) != temporarySuffix {
					err = errors.Join(removeTree(ctx, path+temporarySuffix), os.Rename(path, path+temporarySuffix))
					path += temporarySuffix
				}
				if err == nil {
					doomed = append(doomed, path)
				}
			}
		}
		for _, p := range s.Current.parts() { // of an interrupted run
			doomed = append(doomed, p.old()+temporarySuffix)
		}
		return err
	})
	for _, path := range doomed {
		err = errors.Join(err, removeTree(ctx, path))
	}
	if err != nil {
		return fmt.Errorf("delete the old copies of containerd's files: %w", err)
	}
	return nil
}

// linkedFolders are the patterns for what a move links instead of copying, by part.
var linkedFolders = map[string]string{overlayFolder: "snapshots/*", criFolder: "containers/*/volumes/*"}

// links lists the entries of a part in a folder that are links to the same entry in another. containerd deletes a link with
// its container.
func links(name, in, to string) (paths []string, _ error) {
	pattern, ok := linkedFolders[name]
	if !ok {
		return nil, nil
	}
	all, err := filepath.Glob(filepath.Join(to, pattern))
	for _, path := range all {
		relative, _ := filepath.Rel(to, path) //nolint:errcheck // it is below
		switch link, err := os.Readlink(filepath.Join(in, relative)); {
		case link == path:
			paths = append(paths, relative)
		case err != nil && !errors.Is(err, os.ErrNotExist) && !errors.Is(err, syscall.EINVAL):
			return nil, err
		}
	}
	return paths, err
}

// unused lists what no container has in a part's old folder. Until the next boot a container may have mounted the old
// layers of its image too, even in a mount namespace that can't be seen from here.
func (p part) unused(sameBoot bool) ([]string, error) {
	used, err := links(p.name, p.source, p.old())
	if err != nil || len(used) == 0 {
		return []string{p.old()}, err
	}
	if p.name == overlayFolder && sameBoot {
		all, err := ondisk.Snapshots(filepath.Join(p.old(), "metadata.db"))
		if err != nil || len(all) == 0 {
			return nil, err
		}
		for _, s := range all {
			if s.Committed || !slices.Contains(used, filepath.Join("snapshots", s.ID)) {
				continue
			}
			for parent := all[s.Parent]; parent.ID != ""; parent = all[parent.Parent] {
				used = append(used, filepath.Join("snapshots", parent.ID))
			}
		}
	}
	all, err := filepath.Glob(filepath.Join(p.old(), linkedFolders[p.name]))
	return slices.DeleteFunc(all, func(path string) bool {
		return slices.ContainsFunc(used, func(u string) bool { return filepath.Join(p.old(), u) == path })
	}), err
}
