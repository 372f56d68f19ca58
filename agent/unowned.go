package agent

import (
	"path/filepath"
	"slices"
	"strings"

	"github.com/cleave-cri/cleave/agent/node"
	"github.com/cleave-cri/cleave/agent/view/du"
	"github.com/cleave-cri/cleave/fsstats"
)

// unowned is a filesystem without the folders that have an owner, as the host sees it.
func unowned(state *node.State, device string) (places []du.Place) {
	at := slices.IndexFunc(state.Layout.Places, func(p fsstats.Place) bool { return p.Filesystem.Device.String() == device })
	if at < 0 {
		return nil
	}
	f, host := state.Layout.Places[at].Filesystem, state.Host
	var owned []string
	for _, role := range []fsstats.Role{fsstats.ImageFS, fsstats.ContainerFS} { // layers are counted one by one, by their snapshots
		if place, ok := state.Layout.Get(role); ok && !place.Missing && place.Path != place.Filesystem.Mountpoint {
			owned = append(owned, place.Path)
		}
	}
	for _, e := range state.Ledger {
		if p := e.Part; e.Class != "" && p.Path != "" && !p.Gone && e.Device == f.Device {
			owned = append(owned, p.Path)
		}
	}
	for _, l := range state.Layers {
		if l.Folder != "" {
			owned = append(owned, l.Folder)
		}
	}
	for _, top := range host.Mounts.Tops(f.Device) {
		place := du.Place{What: node.HolderNone, Path: host.Root + top}
		if top == "/" {
			place.Path += "." // the root is a link
		}
		for _, path := range outermost(owned) {
			if spot := host.Mounts.Locate(path); spot.Device == f.Device {
				place.Without = append(place.Without, host.Root+host.Mounts.PathOf(spot))
			}
		}
		if !slices.Contains(place.Without, host.Root+top) {
			places = append(places, place)
		}
	}
	return places
}

// outermost leaves out the folders that are in another one of the list.
func outermost(paths []string) (out []string) {
	slices.Sort(paths)
	for _, p := range paths {
		if len(out) == 0 || !fsstats.Within(p, out[len(out)-1]) {
			out = append(out, p)
		}
	}
	return out
}

// onHost is the host's own path to the folder of a place.
func onHost(host node.Host, place string) string {
	return filepath.Clean("/" + strings.TrimPrefix(place, host.Root))
}

// mostUnowned returns the largest files and folders without an owner, after subtracting those of
// known writers. It names the pod of a hostPath that neither another pod nor the system uses.
func mostUnowned(state *node.State, device string, r du.Report) []node.KnownUsage {
	all := pathsOf(r, func(p du.Found, below string) string { return filepath.Join(onHost(state.Host, p.Path), below) })
	var written []string // the folders in which writers are known
	for _, e := range state.Ledger {
		if e.Device.String() != device || e.Class != node.ClassHost && e.Class != node.ClassHostPath {
			continue
		}
		written = append(written, e.Folder)
		for _, w := range printable(e.Largest) {
			for i, k := range all {
				switch {
				case k.Path == w.Path && k.Inodes == 1, k.Path != w.Path && fsstats.Within(k.Path, w.Path) && k.Bytes <= w.Bytes+w.Bytes/4:
					all[i] = node.KnownUsage{} // it is that file, or probably among the files there
				case fsstats.Within(w.Path, k.Path):
					all[i].Bytes, all[i].Inodes = k.Bytes-min(w.Bytes, k.Bytes), k.Inodes-min(w.Inodes, k.Inodes)
				}
			}
		}
	}
	list := mostOf(slices.DeleteFunc(all, func(k node.KnownUsage) bool { return k.Bytes == 0 && k.Inodes == 0 }), r.ByInodes)
	for i, k := range list {
		mounters := state.Host.MountersOf(k.Path)
		if len(mounters) == 0 || slices.ContainsFunc(written, func(folder string) bool { return fsstats.Within(k.Path, folder) || fsstats.Within(folder, k.Path) }) {
			continue
		}
		only := mounters[0]
		if !state.Host.Disk(only.Spot.Device).Shared(only.Path) && !slices.ContainsFunc(mounters, func(p node.HostPath) bool { return p.Pod != only.Pod && !state.Host.Disk(p.Spot.Device).Shared(p.Path) }) {
			list[i].Note = "writer unknown; a hostPath of " + only.Pod.String()
		}
	}
	return list
}
