package known

import (
	"os"
	"path"
	"slices"
	"strings"
)

// The names of the stores of tools that have their own commands to clean up.
const (
	Docker   = "Docker's data"
	Podman   = "Podman's or CRI-O's data"
	BuildKit = "BuildKit's cache"
	// Containerd may have Docker's images.
	Containerd = "containerd's data"
)

// stores has the usual folder of each, and the names that are all in it wherever it is.
var stores = [...]struct{ usual, has string }{
	{"/var/lib/docker", "volumes containers image"},
	{"/var/lib/docker", "engine-id containers volumes"},
	{"/var/lib/containers/storage", "storage.lock overlay-layers"},
	{"/var/lib/containers/storage", "storage.lock vfs-layers"},
	{"/var/lib/buildkit", "buildkitd.lock"},
	{"/var/lib/buildkit", "cache.db runc-overlayfs"},
}

// deepestStore is how many levels below the root stores are looked for.
const deepestStore = 7

// Of is [Lookup] that also knows a store by the names in it. reach leads to the folder from this process.
func Of(folder, reach string) (_ Data, ok bool) {
	if d, ok := Lookup(folder); ok {
		return d, true
	}
	store, ok := At(folder, reach)
	if !ok {
		return Data{}, false
	}
	if copies, ok := backupsAmong(strings.Split(path.Dir(folder), "/")); ok {
		return copies, true
	}
	return store, true
}

// Resembled is the data that a folder has or is a part of, be it the original or a copy. reach is as for [Of].
func Resembled(folder, reach string) (_ Data, ok bool) {
	if d, _, ok := match(folder); ok {
		return d, true
	}
	return At(folder, reach)
}

// At is the data whose root a folder is, by its path or else by the names in it. It may be a copy. reach is as for [Of].
func At(folder, reach string) (_ Data, ok bool) {
	if d, _, ok := match(folder); ok || strings.Count(folder, "/") > deepestStore {
		return d, ok && d.Root == folder
	}
	missing := func(name string) bool { _, err := os.Lstat(reach + "/" + name); return err != nil }
	for _, s := range &stores {
		if !slices.ContainsFunc(strings.Fields(s.has), missing) {
			d, _ := Lookup(s.usual)
			d.Root = folder
			return d, true
		}
	}
	return Data{}, false
}

// Prune is the command with which a store's tool deletes what is unused, and what is lost then; empty for other data.
func (d Data) Prune() (command, loses string) {
	switch d.Name {
	case Docker:
		return "docker system prune -a", "stopped containers, unused images and the build cache"
	case Podman:
		return "podman system prune -a", "stopped containers and unused images"
	case BuildKit:
		return "buildctl prune", "the build cache"
	}
	return "", ""
}

// Outside stands for the usage of a filesystem that a container shares with its host, and can't see. It has no root.
func Outside() Data {
	return Data{Name: "outside this container", Keep: true, Ask: "this node is a container: make room on its host, where `cleave` or `docker system df` shows what fills the disk"}
}
