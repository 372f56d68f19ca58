package disks

import (
	"iter"
	"path/filepath"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/internal/install/disks/metadb"
	"github.com/cleave-cri/cleave/snapshot/inventory"
	"github.com/cleave-cri/cleave/snapshot/split"
	"github.com/cleave-cri/cleave/snapshot/split/ctdconfig"
)

// Layout says where containerd's files are to be.
type Layout struct {
	// Root is containerd's root folder, Namespace that of its pods.
	Root      string `json:"root"`
	Namespace string `json:"namespace"`
	// Images has downloads, image layers and their databases. Without the split it has the containers too.
	Images Disk `json:"images"`
	// Containers has writable layers and the volumes of images. It is zero without the split.
	Containers Disk `json:"containers,omitzero"`
	// Database is the split snapshotter's, as configured.
	Database string `json:"database,omitempty"`
}

// Disk is a folder for one kind of data.
type Disk struct {
	Folder string `json:"folder"`
	// Apart says that it is on a disk of its own, which has to be mounted. Otherwise nothing moves there from containerd's root.
	Apart bool `json:"apart,omitempty"`
	// Mountpoint is where that disk was mounted when it was first used.
	Mountpoint string `json:"mountpoint,omitempty"`
	// Lost says that the way back has to do without it.
	Lost bool `json:"lost,omitempty"`
}

// Split reports whether the layout needs the split snapshotter.
func (l Layout) Split() bool { return l.Containers.Folder != "" }

// The folders in containerd's root.
const (
	contentFolder  = "io.containerd.content.v1.content"
	metadataFolder = "io.containerd.metadata.v1.bolt"
	overlayFolder  = "io.containerd.snapshotter.v1.overlayfs"
	criFolder      = "io.containerd.grpc.v1.cri"
	// taskFolder stays beside criFolder. A task that ends frees a block there, which on a full disk is what the record of its end needs.
	taskFolder = inventory.TaskFolder
)

// Folders on the image disk beside those: for the split snapshotter's database, and for layers on their way into it.
const (
	databaseFolder = "cleave-snapshotter"
	stagingFolder  = "cleave-layers"
)

// overlay is the name of containerd's own snapshotter.
const overlay = "overlayfs"

// A role says what a disk holds.
type role string

const (
	holdsImages     role = "images"
	holdsContainers role = "containers"
	holdsBoth       role = "images and containers"
)

// disks returns the layout's disks by what they hold.
func (l Layout) disks() map[role]Disk {
	if l.Split() {
		return map[role]Disk{holdsImages: l.Images, holdsContainers: l.Containers}
	}
	return map[role]Disk{holdsBoth: l.Images}
}

// eachDisk is [Layout.disks] in a fixed order, for changing them.
func (l *Layout) eachDisk() iter.Seq2[role, *Disk] {
	return func(yield func(role, *Disk) bool) {
		if !l.Split() {
			yield(holdsBoth, &l.Images)
		} else if yield(holdsContainers, &l.Containers) {
			yield(holdsImages, &l.Images)
		}
	}
}

// path is that of one of our entries on a disk.
func (d Disk) path(name ...string) string {
	return filepath.Join(append([]string{d.Folder, split.ContainerdFolder}, name...)...)
}

// A part is a folder that moves.
type part struct {
	name string
	// target is the path that programs use, and source the folder that is mounted there.
	target, source string
}

// old is where the files are that were at the target before the move, and where those are collected that move back.
func (p part) old() string { return p.target + ".cleave-old" }

// parts are the folders that are on the disks, unless those are lost.
func (l Layout) parts() []part { return l.partsOn(func(d Disk) bool { return !d.Lost }) }

func (l Layout) partsOn(wanted func(Disk) bool) (out []part) {
	add := func(d Disk, name, target string) {
		if d.Apart && wanted(d) {
			out = append(out, part{name, target, d.path(name)})
		}
	}
	inRoot := func(d Disk, names ...string) {
		for _, name := range names {
			add(d, name, filepath.Join(l.Root, name))
		}
	}
	inRoot(l.Images, contentFolder, metadataFolder)
	if l.Split() {
		add(l.Images, databaseFolder, filepath.Dir(l.Database))
		inRoot(l.Containers, criFolder, taskFolder)
	} else {
		inRoot(l.Images, overlayFolder, criFolder, taskFolder)
	}
	return out
}

// moved is the place of a file below the target of a part, after the move. It can be used before that is mounted.
func (l Layout) moved(dir string, name ...string) string {
	for _, p := range l.parts() {
		if p.target == dir {
			dir = p.source
			break
		}
	}
	return filepath.Join(append([]string{dir}, name...)...)
}

// Moved lists the folders that are mounted from the disks.
func (l Layout) Moved() (folders []string) {
	for _, p := range l.parts() {
		folders = append(folders, p.target)
	}
	return folders
}

// Mountpoints are where the disks were mounted when they were first used.
func (l Layout) Mountpoints() (points []string) {
	for _, d := range l.eachDisk() {
		if d.Mountpoint != "" {
			points = append(points, d.Mountpoint)
		}
	}
	return points
}

// IDs lists containerd's containers and sandboxes, while it is stopped.
func (l Layout) IDs() (ids []string, _ error) {
	err := metadb.View(l.mainDatabase(), func(db metadb.DB) error {
		ids = db.IDs()
		return nil
	})
	return ids, err
}

// mainDatabase is containerd's database as containerd finds it.
func (l Layout) mainDatabase() string { return filepath.Join(l.Root, metadataFolder, "meta.db") }

func (l Layout) movedMainDatabase() string {
	return l.moved(filepath.Join(l.Root, metadataFolder), "meta.db")
}

// movedDatabases are those of the snapshotters after the move, by snapshotter.
func (l Layout) movedDatabases() map[string]string {
	all := map[string]string{overlay: l.moved(filepath.Join(l.Root, overlayFolder), "metadata.db")}
	if l.Split() {
		all[ctdconfig.Snapshotter] = l.moved(filepath.Dir(l.Database), filepath.Base(l.Database))
	}
	return all
}

// snapshotter is the one that has the layers on the image disk.
func (l Layout) snapshotter() string {
	if l.Split() {
		return ctdconfig.Snapshotter
	}
	return overlay
}

// store are the options of the split snapshotter after the move.
func (l Layout) store() split.Options {
	return split.Options{ImageRoot: l.Images.Folder, ContainerRoot: l.Containers.Folder, Database: l.movedDatabases()[ctdconfig.Snapshotter], Log: zap.NewNop()}
}
