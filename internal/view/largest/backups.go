package largest

import (
	"path"
	"slices"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/assessment/known"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/internal/node"
)

// knownRoot is a directory with all of some known data.
type knownRoot struct {
	node.KnownUsage
	data known.Data
}

// knownRoots picks the directories that have known data. A directory of backups stands for all the copies in it.
func knownRoots(host node.Host, directories []node.KnownUsage) []knownRoot {
	var roots, maybeCopies []knownRoot
	for _, directory := range directories {
		name := termtext.Unname(directory.Path)
		data, ok := known.Resembled(name, host.Root+name)
		switch {
		case !ok:
		case inUse(host, data):
			roots = append(roots, knownRoot{directory, data})
		default:
			maybeCopies = append(maybeCopies, knownRoot{directory, data})
		}
	}
	backups := backupDirectories(host, maybeCopies)
	for _, root := range maybeCopies {
		if !withinAny(termtext.Unname(root.Path), backups) {
			roots = append(roots, root)
		}
	}
	// A directory of backups may lie above the mount point, so the outermost ones that were measured stand for it.
	var measured []string
	for _, directory := range directories {
		if name := termtext.Unname(directory.Path); withinAny(name, backups) {
			measured = append(measured, name)
		}
	}
	measured = outermost(measured)
	for _, directory := range directories {
		if name := termtext.Unname(directory.Path); slices.Contains(measured, name) {
			roots = append(roots, knownRoot{directory, known.Backups(name)})
		}
	}
	return roots
}

func withinAny(name string, directories []string) bool {
	return slices.ContainsFunc(directories, func(directory string) bool { return fsstats.Within(name, directory) })
}

// inUse reports whether a usual place of some data leads to this directory, also by a symlink or a bind mount.
func inUse(host node.Host, data known.Data) bool {
	spot := host.Mounts.Locate(data.Root)
	return slices.ContainsFunc(data.UsualPlaces(), func(usual string) bool {
		return spot.Within(host.Mounts.Locate(host.Mounts.Resolve(host.Root, usual)))
	})
}

// backupDirectories returns the directories in which some of the roots are copies. Beside those that are named so, they are
// those that repeat the layout of /var/lib, unless the data may have been moved there: to another disk, and only once.
func backupDirectories(host node.Host, roots []knownRoot) (directories []string) {
	var otherRoots []string
	for _, root := range roots {
		name := termtext.Unname(root.Path)
		if data, ok := known.Of(name, host.Root+name); ok && data.IsBackups() {
			directories = append(directories, data.Root)
		} else if directory, ok := root.data.OtherRoot(); ok {
			otherRoots = append(otherRoots, directory)
		}
	}
	for _, directory := range otherRoots {
		onRootDisk := host.Mounts.Of(directory).Device == host.Mounts.Of("/var/lib").Device
		isSibling := func(other string) bool { return other != directory && path.Dir(other) == path.Dir(directory) }
		if onRootDisk || slices.ContainsFunc(otherRoots, isSibling) {
			directories = append(directories, directory)
		}
	}
	return directories
}
