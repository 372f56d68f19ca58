package disks

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"

	"github.com/cleave-cri/cleave/snapshot/split"
	"github.com/cleave-cri/cleave/snapshot/split/fence"
)

// A leftover is a layout whose disks may have files that the node no longer needs.
type leftover struct {
	Layout
	// ID is in the markers of those disks, until another move takes one over.
	ID string `json:"id,omitempty"`
	// Store says what the split snapshotter has left.
	Store storeState `json:"store,omitempty"`
}

// A storeState is empty if the split snapshotter has left at most folders without layers, and no database.
type storeState string

const (
	// storeWhole has both roots and the database.
	storeWhole storeState = "whole"
	// storeAbandoned has lost a disk. No record names the layers on the other one.
	storeAbandoned storeState = "abandoned"
)

// remember notes a layout for [Node.Purge], in place of an earlier one with the same folders, and returns that note.
func (s *state) remember(l Layout) *leftover {
	left := leftover{Layout: l, ID: s.ID}
	if at := slices.IndexFunc(s.Leftovers, func(o leftover) bool { return o.SameFolders(l) }); at >= 0 {
		left.Store = s.Leftovers[at].Store
		s.Leftovers = slices.Delete(s.Leftovers, at, at+1)
	}
	s.Leftovers = append(s.Leftovers, left)
	return &s.Leftovers[len(s.Leftovers)-1]
}

// SameFolders reports whether two layouts put each kind of file into the same folder.
func (l Layout) SameFolders(other Layout) bool {
	return l.Images.Folder == other.Images.Folder && l.Containers.Folder == other.Containers.Folder
}

// Left lists the layouts that [Node.Purge] has to look at.
func (n Node) Left() (all []Layout) {
	s, _ := n.read() //nolint:errcheck // Purge reports it
	for _, left := range s.Leftovers {
		all = append(all, left.Layout)
	}
	return all
}

// Purge deletes the copies that moves have left on the disks, the newest first, and lists them. With dry it only lists them.
// What it refuses to delete is remembered, also over later moves. So is a layout with a disk that is not mounted, which it skips.
func (n Node) Purge(ctx context.Context, dry bool) (list []string, _ error) {
	if !exists(n.statePath()) {
		return nil, nil
	}
	err := n.locked(ctx, func(s *state) error {
		if s.Wanted != nil || s.Current != nil || s.Leaving != nil {
			return nil
		}
		for at, left := range slices.Backward(s.Leftovers) {
			deleted, err := n.purge(ctx, left, dry)
			if errors.Is(err, ErrNotMounted) {
				n.saySkipped(left)
				continue
			}
			if list = append(list, deleted...); err == nil && !dry {
				s.Leftovers = slices.Delete(s.Leftovers, at, at+1)
				err = n.save(s)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
	slices.Sort(list)
	return slices.Compact(list), err
}

func (n Node) saySkipped(left leftover) {
	folders := left.Images.Folder
	if left.Split() {
		folders += " and " + left.Containers.Folder
	}
	fmt.Fprintf(n.Out, "skipped: %s, because a disk is not mounted. Once it is, `cleave uninstall --yes --purge` deletes cleave's files there\n", folders)
}

func (n Node) purge(ctx context.Context, left leftover, dry bool) (list []string, _ error) {
	own, err := left.own()
	if err != nil {
		return nil, err
	}
	for _, p := range left.partsOn(func(d Disk) bool { return slices.Contains(own, d) }) {
		used, err := links(p.name, p.target, p.source)
		if err != nil {
			return nil, err
		}
		if len(used) > 0 {
			return nil, fmt.Errorf("%s stays, because containers from before the uninstall have files there: recreate their pods, and run `cleave uninstall --yes --purge` again", filepath.Dir(p.source))
		}
	}
	marked := slices.ContainsFunc(own, func(d Disk) bool { return exists(filepath.Join(d.Folder, fence.MarkerName)) })
	switch {
	case !left.Split():
	case left.Store != storeWhole || len(own) < len(left.disks()):
		list, err = left.deleteStore(ctx, own, dry)
	case marked && n.PurgeSnapshotter != nil:
		list, err = n.PurgeSnapshotter(ctx, left.Layout, dry)
	}
	// The markers go last, so an interrupted purge finds its disks again.
	for _, d := range own {
		if err != nil {
			break
		}
		if list = append(list, d.path()); dry {
			continue
		}
		if err = d.empty(ctx); err == nil {
			err = removeTree(ctx, d.path())
		}
	}
	return list, err
}

// own lists the disks that still have the leftover. The others are lost, empty, or in use again here or on another node.
func (left leftover) own() (own []Disk, _ error) {
	for holds, d := range left.eachDisk() {
		if d.Lost {
			continue
		}
		if _, err := d.mounted(holds, left.Root); err != nil {
			return nil, err
		}
		m, err := d.marker()
		if err != nil {
			return nil, err
		}
		if m.Holds == holds && m.ID == left.ID && !m.Complete {
			own = append(own, *d)
		}
	}
	return own, nil
}

// DeleteAbandoned deletes what the split snapshotter has on the disk that remains after [Node.Abandon].
func (n Node) DeleteAbandoned(ctx context.Context) error {
	return n.locked(ctx, func(s *state) error {
		if len(s.Leftovers) == 0 || s.Leftovers[len(s.Leftovers)-1].Store != storeAbandoned {
			return nil
		}
		left := &s.Leftovers[len(s.Leftovers)-1]
		own, err := left.own()
		if errors.Is(err, ErrNotMounted) {
			n.saySkipped(*left)
			return nil
		}
		if err == nil {
			_, err = left.deleteStore(ctx, own, false)
		}
		if err != nil {
			return err
		}
		left.Store = ""
		return n.save(s)
	})
}

// deleteStore deletes the files of a split snapshotter that lacks a root or its database, and so can't purge itself.
func (left leftover) deleteStore(ctx context.Context, own []Disk, dry bool) (list []string, _ error) {
	for _, d := range own {
		if running, err := inUse(d.Folder); err != nil || running {
			return nil, errors.Join(err, fmt.Errorf("%s stays, because a snapshotter uses it: stop that first", d.Folder))
		}
		top, errTop := entries(d.Folder)
		layers, errLayers := entries(filepath.Join(d.Folder, "snapshots"))
		if err := errors.Join(errTop, errLayers); err != nil {
			return nil, err
		}
		if len(layers) > 0 && left.Store != storeAbandoned {
			return nil, fmt.Errorf("%s stays, because it has layers that the uninstall has not left: look at them, and move them away", d.Folder)
		}
		for _, name := range slices.Sorted(maps.Keys(top)) {
			if split.InRoot(name) && name != split.ContainerdFolder {
				list = append(list, filepath.Join(d.Folder, name))
			}
		}
	}
	if left.Store != "" && len(own) > 0 {
		if running, err := inUse(left.Database + ".lock"); err != nil || running {
			return nil, errors.Join(err, fmt.Errorf("%s stays, because a snapshotter uses it: stop that first", left.Database))
		}
		list = append(list, slices.DeleteFunc(split.DatabaseFiles(left.Database), func(path string) bool { return !exists(path) })...)
	}
	for at, path := range list {
		if dry {
			break
		}
		if err := removeTree(ctx, path); err != nil {
			return list[:at], err
		}
	}
	return list, nil
}
