package disks

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/lib/shell"
	"github.com/cleave-cri/cleave/snapshot/ondisk"
	"github.com/cleave-cri/cleave/snapshot/split"
	"github.com/cleave-cri/cleave/snapshot/split/fence"
)

// ErrNotMounted says that a folder is not on the disk that it should be on.
var ErrNotMounted = errors.New("is not mounted")

// mounted checks that a disk is there, and returns its mount point. The folder below a mount point looks like an empty disk,
// so only the mount table can tell.
func (d Disk) mounted(holds role, root string) (string, error) {
	if !d.Apart {
		return "", nil
	}
	on, errOn := mountOf(d.Folder)
	ofRoot, errRoot := mountOf(root)
	ofSystem, errSystem := mountOf("/")
	if err := errors.Join(errOn, errRoot, errSystem); err != nil {
		return "", err
	}
	there := on.Device != ofRoot.Device && on.Device != ofSystem.Device && on.Type != "autofs"
	if m, _ := d.marker(); there && (d.Mountpoint == "" || on.Mountpoint == d.Mountpoint || m.Holds == holds) { //nolint:errcheck // then it has none
		if !slices.Contains([]string{"ext4", "xfs", "btrfs"}, on.Type) {
			return "", fmt.Errorf("%s is on a filesystem of type %s: use ext4, xfs or btrfs", d.Folder, on.Type)
		}
		return on.Mountpoint, nil
	}
	command := "mount -a"
	if d.Mountpoint != "" {
		command = "mount " + shell.Quote(d.Mountpoint)
	}
	// A bind mount is named by the disk that it is from.
	switch on.Device {
	case ofSystem.Device:
		on = ofSystem
	case ofRoot.Device:
		on = ofRoot
	}
	return "", fmt.Errorf("the disk for %s %w: %s is on the filesystem of %s. Mount it or an empty one, as with `%s`", holds, ErrNotMounted, d.Folder, on.Mountpoint, command)
}

// ours checks that a folder is missing, empty, or has what cleave has put there for the same purpose. Once the node depends on
// it, the files of others count only where they are in the way.
func (d Disk) ours(holds role) error {
	m, err := d.marker()
	if err != nil {
		return err
	}
	if m.Holds != "" && m.Holds != holds {
		return fmt.Errorf("%s has the %s of another install, and is to hold %s: use it for the same purpose, or use another folder. "+
			"If they are from this node's last install, `cleave uninstall --yes --purge` deletes them", d.Folder, m.Holds, holds)
	}
	top, errTop := entries(d.Folder)
	inside, errInside := entries(d.path())
	if err := errors.Join(errTop, errInside); err != nil {
		return err
	}
	maps.DeleteFunc(top, func(name string, _ fs.FileInfo) bool {
		return name == "lost+found" || d.Mountpoint != "" && !split.InRoot(name)
	})
	if delete(inside, markerName); m.Holds != "" || len(inside) == 0 {
		delete(top, split.ContainerdFolder)
	}
	if len(top) > 0 && m.Holds == "" && top[fence.MarkerName] == nil || m.Holds == "" && len(inside) > 0 {
		remedy := "move that away"
		if d.Mountpoint == "" {
			remedy += ", or name a new folder below it"
		}
		return fmt.Errorf("%s is not empty, it has %q: %s", d.Folder, slices.Min(slices.Collect(maps.Keys(top))), remedy)
	}
	return nil
}

// present checks all disks, and notes where they are mounted.
func (l *Layout) present() error {
	for holds, d := range l.eachDisk() {
		mountpoint, err := d.mounted(holds, l.Root)
		if err == nil {
			err = d.ours(holds)
		}
		if err != nil {
			return err
		}
		d.Mountpoint = mountpoint
	}
	return nil
}

// Usable checks that all disks are mounted, and have nothing in the way.
func (l Layout) Usable() error { return l.present() }

// runsOn reports whether a container runs whose writable layer is below a folder, by the path with which it was mounted.
func runsOn(folder string) (found bool, err error) {
	err = fsstats.EachMount(func(m fsstats.Mount) { found = found || fsstats.Within(m.Upper(), folder) })
	return found, err
}

// hasContainers reports whether a container runs, from before the move or after it.
func (l Layout) hasContainers() (bool, error) {
	if running, err := runsOn(l.layersFolder()); err != nil || running {
		return running, err
	}
	return runsOn(filepath.Join(l.Root, overlayFolder))
}

// layersFolder is the path below which containers find their writable layers after the move.
func (l Layout) layersFolder() string {
	return cmp.Or(l.Containers.Folder, filepath.Join(l.Root, overlayFolder))
}

// inherits reports whether the image disk has the images of another install.
func (l Layout) inherits(s *state) (bool, error) {
	m, err := l.Images.marker()
	if err != nil || !l.Images.Apart || !m.Complete || !exists(l.movedMainDatabase()) {
		return false, err
	}
	return m.ID != s.ID || s.Inherits, nil
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

// mayInherit refuses if the disk's snapshotter would replace one that has containers on this node.
func (l Layout) mayInherit() error {
	database := l.Database
	if !l.Split() {
		database = filepath.Join(l.Root, overlayFolder, "metadata.db")
	}
	all, err := ondisk.Snapshots(database)
	for _, s := range all {
		if !s.Committed {
			return fmt.Errorf("%s has the layers of another node, which can't be joined with this node's containers. Remove those first "+
				"(`systemctl stop kubelet; crictl rmp -fa`), or name an empty folder", l.Images.Folder)
		}
	}
	return err
}

// Move is what a move would do.
type Move struct {
	// Size is what is copied, and To the folder that gets it.
	Size
	To string
	// Inherits says that the image disk has images already, which the node then uses.
	Inherits bool
}

// Examine checks that the node can move to a layout, apart from the room. It changes nothing.
func (n Node) Examine(l Layout) (Move, error) {
	s, errState := n.read()
	if err := cmp.Or(errState, l.present()); err != nil {
		return Move{}, err
	}
	for _, p := range l.parts() {
		if err := p.movable(l.Database); err != nil {
			return Move{}, err
		}
	}
	inherits, err := l.inherits(&s)
	if err == nil && inherits {
		err = l.mayInherit()
	}
	if err != nil {
		return Move{}, err
	}
	t, err := forward(l, inherits)
	if err != nil {
		return Move{}, err
	}
	tasks, err := t.plan(true)
	return Move{sizeOf(tasks), l.Images.Folder, inherits}, err
}

// movable refuses a folder that has been moved in another way, or that has more than the snapshotter's database.
func (p part) movable(database string) error {
	info, err := os.Lstat(p.target)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	on, errOn := mountOf(p.target)
	above, errAbove := mountOf(filepath.Dir(p.target))
	inside, errInside := entries(p.target)
	if err := errors.Join(err, errOn, errAbove, errInside); err != nil {
		return err
	}
	if !info.IsDir() || on.ID != above.ID {
		return fmt.Errorf("%s is a link or a mount point, and has to move: make it a plain folder first", p.target)
	}
	for name := range inside {
		if p.name == databaseFolder && !strings.HasPrefix(name, filepath.Base(database)) {
			return fmt.Errorf("%s has %q beside the snapshotter's database, and has to move: give snapshotter.database a folder of its own", p.target, name)
		}
	}
	return nil
}

// ExamineBack is [Node.Examine] for the way back to containerd's root, from the disks that are not lost. It is zero if
// nothing has moved there.
func (n Node) ExamineBack() (Move, error) {
	s, err := n.read()
	if err != nil || s.Current == nil {
		return Move{}, err
	}
	l := *s.Current
	if o := s.outage(); o != nil {
		l = o.Layout
	}
	t, err := n.backward(l)
	if err != nil || t.mirrors == nil {
		return Move{}, err
	}
	tasks, err := t.plan(true)
	return Move{Size: sizeOf(tasks), To: s.Current.Root}, err
}

// SpareBytes is what a layout takes of its image disk besides the images: room for the databases.
const SpareBytes = reserveBytes + 40<<20

// Attached returns nil if containerd's files are on the wanted disks, or none are wanted.
func (n Node) Attached() error {
	s, err := n.read()
	if err != nil || s.Wanted == nil {
		return err
	}
	if err := s.Wanted.present(); err != nil {
		return err
	}
	for _, p := range s.Wanted.parts() {
		if s.Current == nil || !p.isMounted() {
			return fmt.Errorf("%s is not on the disk of %s", p.target, filepath.Dir(p.source))
		}
	}
	return nil
}
