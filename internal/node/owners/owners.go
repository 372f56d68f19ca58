// Package owners determines the owners of bytes on a node: from containerd's
// snapshots, the CRI's lists and the names of folders it creates the owners of a
// usage index. It is pure and does no I/O.
//
// Rules in brackets (ACC-9) are those of docs/rules.md.
package owners

import (
	"cmp"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/index"
)

// The kinds of owners, with the ID of each.
const (
	// Container: the container's ID. Its layer and the deleted files that it has
	// open.
	Container index.Kind = "container"
	// Sandbox: the sandbox's ID.
	Sandbox index.Kind = "sandbox"
	// Pod: the pod's UID. Its logs and its folder, even if the pod is gone and
	// these remain.
	Pod index.Kind = "pod"
	// Image: snapshotter and key of a committed layer.
	Image index.Kind = "image layer"
	// Unpacking: snapshotter and key of a layer that is being unpacked.
	Unpacking index.Kind = "layer being unpacked"
	// Other: snapshotter and key of any other snapshot, such as an image volume.
	Other index.Kind = "other snapshot"
	// Content: the content store, of which there is one.
	Content index.Kind = "content store"
	// Kubelet: the kubelet, of which there is one. The files in its folder that
	// belong to no pod.
	Kubelet index.Kind = "kubelet"
	// Volume: a folder of this node that a local volume or a CSI driver gives to
	// pods, by its path.
	Volume index.Kind = "local volume"
	// Runtime: containerd, of which there is one. Its files other than layers and blobs.
	Runtime index.Kind = "runtime"
	// WholeVolume: a volume that has a filesystem to itself, by its path. It is not in the index.
	WholeVolume index.Kind = "whole volume"
	// Writer: a pod's UID or another writer's name. What it has written outside of all these folders,
	// which is not in the index either.
	Writer index.Kind = "writer"
	// Unknown: a folder, by its path, among the pods' log folders whose name is
	// not a pod's. It counts as unattributed.
	Unknown index.Kind = "folder of nobody"
)

// The names of parts. That of a volume is its plugin, a slash and its name.
const (
	// Layer is a snapshot's own files.
	Layer = "layer"
	// Logs is a pod's log folder without those of its containers. A container's
	// part is Logs, a slash and the container's name.
	Logs = "logs"
	// Rest is the rest of a pod's folder, including its etc-hosts (ACC-22).
	Rest = "other files"
	// Ingests are unfinished downloads.
	Ingests = "ingests"
	// Blobs is the rest of the content store.
	Blobs = "blobs"
	// ImageVolumes are the volumes that a container's image declares.
	ImageVolumes = "image volumes"
	// Checkpoints are the kubelet's checkpoints of containers, in its folder of that name.
	Checkpoints = "checkpoints"
	// Database and State are containerd's.
	Database, State = "database", "state"
	// SnapshotterDatabase is the folder of the split snapshotter's database.
	SnapshotterDatabase = "snapshotter's database"
	// Files is the only part of some owners.
	Files = "files"
	// OpenDeleted are deleted files that are still open; the filesystem is appended.
	OpenDeleted = "open-deleted"
)

// The plugins of volumes that the kubelet counts for the pod (ACC-2), as named in the
// folder "volumes".
const (
	PluginEmptyDir  = "kubernetes.io~empty-dir"
	PluginConfigMap = "kubernetes.io~configmap"
)

// ContainerLogs is the name of the part for a container's log folder.
func ContainerLogs(container string) string { return Logs + "/" + container }

// OpenDeletedOn is the name of the part for the deleted files on a filesystem.
func OpenDeletedOn(device string) string { return OpenDeleted + " on " + device }

// Snapshot is one of containerd's snapshots.
type Snapshot struct {
	Kind index.Kind
	// ID is the ID of the container or sandbox, or snapshotter and key.
	ID string
	// Folder has its own files. It is empty if the figure does not come from a walk.
	Folder string
}

// Key is the snapshot's key in the index.
func (s Snapshot) Key() index.Key { return index.Key{Kind: s.Kind, ID: s.ID, Part: Layer} }

// PodFolder is a folder below <kubelet's root>/pods.
type PodFolder struct {
	UID     string
	Path    string
	Volumes []VolumeFolder
}

// VolumeFolder is a folder below a pod's "volumes".
type VolumeFolder struct {
	Plugin, Name string
	Path         string
	// Mounted says that a filesystem is mounted on it, or below it where the
	// plugin does so. Source is then the folder of this node that is mounted,
	// empty if it is none, or a filesystem that only this volume is on.
	Mounted bool
	Source  string
}

// LogFolder is a pod's log folder.
type LogFolder struct {
	// UID is empty if the name is not in the kubelet's format.
	UID  string
	Path string
	// Containers are the names of its subfolders.
	Containers []string
}

// Folders are the folders found below the kubelet's root and the log folder.
type Folders struct {
	// KubeletRoot and LogRoot are without symlinks, empty while unknown.
	KubeletRoot, LogRoot string
	Pods                 []PodFolder
	Logs                 []LogFolder
	HasCheckpoints       bool
	Runtime              RuntimeFolders
}

// RuntimeFolders are containerd's, without symlinks; each is empty while unknown.
type RuntimeFolders struct {
	Database, Files, State string
	// SnapshotterDatabase is empty without the split snapshotter, and if its database has no folder to itself.
	SnapshotterDatabase string
}

// OpenFile says that a container has deleted files open on a filesystem.
type OpenFile struct {
	Container, Device string
}

// Known is everything from which owners are determined.
type Known struct {
	Snapshots []Snapshot
	// ContentRoot is the content store's folder, empty while unknown.
	ContentRoot string
	// Foreign are folders whose content is counted by snapshot: no folder above
	// them is counted as a whole.
	Foreign []string
	Folders Folders
	Open    []OpenFile
	// ImageVolumes is the folder of each container that has such volumes.
	ImageVolumes map[string]string
	// Volumes are the folders of persistent volumes that the kubelet does not mount.
	Volumes []string
}

// ParseLogFolder splits the name of a pod's log folder: <namespace>_<name>_<uid>
// (ACC-9). No part of it may contain an underscore or be empty.
func ParseLogFolder(name string) (namespace, pod, uid string, ok bool) {
	parts := strings.Split(name, "_")
	if len(parts) != 3 || slices.Contains(parts, "") {
		return "", "", "", false
	}
	return parts[0], parts[1], parts[2], true
}

// List returns the owners, ordered by kind and ID. Each path has one owner: the first
// one that names it, in the order of the fields of [Known].
func List(k Known) []index.Owner {
	l := list{owners: map[id]*index.Owner{}, paths: map[string]bool{}}
	for _, s := range k.Snapshots {
		l.add(s.Kind, s.ID, Layer, s.Folder)
	}
	if k.ContentRoot != "" {
		l.add(Content, "", Blobs, k.ContentRoot)
		l.add(Content, "", Ingests, filepath.Join(k.ContentRoot, "ingest"))
	}
	for _, p := range k.Folders.Pods {
		l.addPod(p, k)
	}
	for _, f := range k.Folders.Logs {
		l.addLogs(f)
	}
	l.addKubelet(k)
	l.addRuntime(k)
	for _, path := range k.Volumes {
		if !k.holds(path) {
			l.add(Volume, path, Files, path)
		}
	}
	for _, o := range k.Open {
		l.add(Container, o.Container, OpenDeletedOn(o.Device), "")
	}
	return l.sorted()
}

type id struct {
	kind index.Kind
	id   string
}

type list struct {
	owners map[id]*index.Owner
	paths  map[string]bool
}

// rank is the priority of a kind's first measurement: the CRI's answers need the
// layers.
func rank(kind index.Kind) int {
	switch kind {
	case Container, Sandbox:
		return 3
	case Pod:
		return 2
	case Other, Unpacking:
		return 1
	}
	return 0
}

// add adds a part; an empty path means that its figure does not come from a walk.
func (l *list) add(kind index.Kind, name, part, path string) {
	if path != "" {
		path = filepath.Clean(path)
		if l.paths[path] {
			return
		}
		l.paths[path] = true
	}
	who := id{kind, name}
	o := l.owners[who]
	if o == nil {
		o = &index.Owner{Kind: kind, ID: name, Rank: rank(kind)}
		l.owners[who] = o
	}
	if slices.ContainsFunc(o.Parts, func(p index.Part) bool { return p.Name == part }) {
		return
	}
	o.Parts = append(o.Parts, index.Part{Name: part, Path: path})
}

func (l *list) addPod(p PodFolder, k Known) {
	for _, v := range p.Volumes {
		switch {
		case v.Source != "" && k.holds(v.Source): // its files are counted already
		case v.Source != "":
			l.add(Volume, v.Source, Files, v.Source)
		case v.Mounted: // another filesystem, in memory or elsewhere
		default:
			l.add(Pod, p.UID, v.Plugin+"/"+v.Name, v.Path)
		}
	}
	l.add(Pod, p.UID, Rest, p.Path)
}

func (l *list) addLogs(f LogFolder) {
	if f.UID == "" {
		l.add(Unknown, f.Path, Files, f.Path)
		return
	}
	for _, c := range f.Containers {
		l.add(Pod, f.UID, ContainerLogs(c), filepath.Join(f.Path, c))
	}
	l.add(Pod, f.UID, Logs, f.Path)
}

// holds says whether a folder contains others that are counted separately, for
// example if it is the whole node.
func (k Known) holds(folder string) bool {
	inside := append([]string{k.Folders.KubeletRoot, k.Folders.LogRoot, k.ContentRoot}, k.Foreign...)
	return slices.ContainsFunc(inside, func(path string) bool { return path != "" && fsstats.Within(path, folder) })
}

// addKubelet adds the kubelet's own files. If its root contains folders that are
// counted by snapshot, only the folders that certainly belong to the kubelet are
// added.
func (l *list) addKubelet(k Known) {
	root := k.Folders.KubeletRoot
	if root == "" {
		return
	}
	if k.Folders.HasCheckpoints {
		l.add(Kubelet, "", Checkpoints, filepath.Join(root, Checkpoints))
	}
	if !slices.ContainsFunc(k.Foreign, func(f string) bool { return fsstats.Within(f, root) }) {
		l.add(Kubelet, "", Files, root)
		return
	}
	for _, name := range []string{"pods", "plugins"} {
		l.add(Kubelet, "", name, filepath.Join(root, name))
	}
}

// addRuntime adds containerd's own files, and the volumes that it makes for images.
func (l *list) addRuntime(k Known) {
	for container, folder := range k.ImageVolumes {
		l.add(Container, container, ImageVolumes, folder)
	}
	r := k.Folders.Runtime
	for _, part := range []index.Part{
		{Name: Database, Path: r.Database}, {Name: Files, Path: r.Files}, {Name: State, Path: r.State}, {Name: SnapshotterDatabase, Path: r.SnapshotterDatabase},
	} {
		if part.Path != "" && !k.holds(part.Path) {
			l.add(Runtime, "", part.Name, part.Path)
		}
	}
}

func (l *list) sorted() []index.Owner {
	out := make([]index.Owner, 0, len(l.owners))
	for _, o := range l.owners {
		out = append(out, *o)
	}
	slices.SortFunc(out, func(a, b index.Owner) int {
		return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.ID, b.ID))
	})
	return out
}
