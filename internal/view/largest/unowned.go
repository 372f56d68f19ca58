package largest

import (
	"cmp"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/assessment/history"
	"github.com/cleave-cri/cleave/internal/assessment/known"
	"github.com/cleave-cri/cleave/internal/lib/clamp"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/ranking"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/internal/view/du"
)

// Unowned is a filesystem without the folders that have an owner, as the host sees it.
func Unowned(state *node.State, device string) (places []du.Place) {
	at := slices.IndexFunc(state.Layout.Places, func(p fsstats.Place) bool { return p.Filesystem.Device.String() == device })
	if at < 0 {
		return nil
	}
	f, host := state.Layout.Places[at].Filesystem, state.Host
	owned := slices.Clone(host.Snapshots)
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
		place := du.Place{What: node.HolderNone, Path: host.Root + top, OnHost: top}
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

// inUnowned chooses from a search of what has no owner. The search has also counted the files of known writers.
func inUnowned(state *node.State, device string, r du.Report) result {
	writers := slices.DeleteFunc(slices.Clone(state.Ledger), func(e node.Entry) bool {
		return e.Part.Figure == nil || e.Device.String() != device || e.Class != node.ClassHost && e.Class != node.ClassHostPath
	})
	rename := func(p du.Found, below string) string { return filepath.Join(onHost(state.Host, p.Path), below) }
	all := withoutWritten(pathsOf(r, rename), writers)
	for i, k := range all {
		near := func(e node.Entry) bool { return fsstats.Within(k.Path, e.Folder) || fsstats.Within(e.Folder, k.Path) }
		_, named := known.Lookup(k.Path)
		if pod, ok := state.Host.OnlyMounter(k.Path); ok && !named && !slices.ContainsFunc(writers, near) {
			all[i].Note = strings.TrimPrefix(k.Note+"; writer unknown; a hostPath of "+pod.String(), "; ")
		}
	}
	var roots []node.KnownUsage
	for _, p := range r.Places {
		for _, h := range append(p.Known, du.Held{Bytes: p.Bytes, Inodes: p.Inodes}) { // known data may have a disk to itself
			roots = append(roots, node.KnownUsage{Path: rename(p, h.Path), Bytes: clamp.Uint64(h.Bytes), Inodes: clamp.Uint64(h.Inodes)})
		}
	}
	by := view.Disk{Disk: assessment.Disk{Device: device, Inodes: r.ByInodes}}
	list, parts := mostOf(slices.Clone(all), r.ByInodes), knownParts(by, knownRoots(state.Host, withoutWritten(roots, writers)), all, r.Partial)
	if g, ok := outside(state, by, r, writers); ok {
		if len(parts) == 0 {
			parts = []ranking.Group{{Holder: node.Holder{Largest: list}}}
		}
		parts = slices.Insert(parts, len(parts)-1, g)
	}
	return result{list: list, parts: parts}
}

// outside is what a complete search has not found on a node that is a container, if that is much.
func outside(state *node.State, by view.Disk, r du.Report, writers node.Ledger) (_ ranking.Group, ok bool) {
	// A mount of a single file, such as /etc/hosts, can't be searched at all.
	cut := slices.ContainsFunc(r.Places, func(p du.Found) bool { return p.Partial && p.Inodes > 1 })
	if cut || len(r.Places) < len(Unowned(state, by.Device)) || !state.Host.SeesOnlyPart(by.Device) {
		return ranking.Group{}, false
	}
	var unseen node.KnownUsage
	var used uint64
	for _, h := range ranking.Holders(by.Disk, state.Holders()) {
		if used += by.Pick(h.Bytes, h.Inodes); h.Name == node.HolderNone && !h.AtLeast {
			unseen = node.KnownUsage{Bytes: h.Bytes, Inodes: h.Inodes}
		}
	}
	for _, e := range writers { // the search has counted theirs too
		unseen.Bytes, unseen.Inodes = unseen.Bytes+clamp.Uint64(e.Part.Figure.Bytes), unseen.Inodes+clamp.Uint64(e.Part.Figure.Inodes)
	}
	for _, p := range r.Places {
		subtract(&unseen, node.KnownUsage{Bytes: clamp.Uint64(p.Bytes), Inodes: clamp.Uint64(p.Inodes)})
	}
	data := known.Outside()
	return ranking.Group{Data: &data, Holder: node.Holder{Name: data.Name, Device: by.Device, Bytes: unseen.Bytes, Inodes: unseen.Inodes}}, by.Pick(unseen.Bytes, unseen.Inodes) > used/4
}

// withoutWritten subtracts what writers have from folders and files.
func withoutWritten(all []node.KnownUsage, writers node.Ledger) []node.KnownUsage {
	for _, e := range writers {
		largest := printable(e.Largest)
		for i, k := range all {
			if fsstats.Within(termtext.Name(e.Folder), k.Path) {
				subtract(&all[i], node.KnownUsage{Bytes: clamp.Uint64(e.Part.Figure.Bytes), Inodes: clamp.Uint64(e.Part.Figure.Inodes)})
				continue
			}
			for _, w := range largest {
				switch {
				case k.Path == w.Path && k.Inodes == 1, k.Path != w.Path && fsstats.Within(k.Path, w.Path) && k.Bytes <= w.Bytes+w.Bytes/4:
					subtract(&all[i], k) // it is that file, or probably among the files there
				case du.Within(w.Path, k.Path):
					subtract(&all[i], w)
				}
			}
		}
	}
	return slices.DeleteFunc(all, func(k node.KnownUsage) bool { return k.Bytes == 0 && k.Inodes == 0 })
}

func subtract(from *node.KnownUsage, k node.KnownUsage) {
	from.Bytes, from.Inodes = from.Bytes-min(k.Bytes, from.Bytes), from.Inodes-min(k.Inodes, from.Inodes)
}

// subtractIfAbove subtracts a part from a directory that contains it.
func subtractIfAbove(directory *node.KnownUsage, part node.KnownUsage) {
	if fsstats.Within(part.Path, directory.Path) {
		subtract(directory, part)
	}
}

// knownParts divides the largest folders and files among the roots of known data. The last part is the rest,
// and has no figures. There are none if nothing is known.
func knownParts(by view.Disk, roots []knownRoot, all []node.KnownUsage, partial bool) (parts []ranking.Group) {
	slices.SortStableFunc(roots, func(a, b knownRoot) int { return cmp.Compare(len(b.Path), len(a.Path)) }) // k3s's folder has claims in it
	for i := range roots {
		root, data := roots[i].KnownUsage, roots[i].data
		inside, outside := []node.KnownUsage{root}, all[:0:0]
		for _, k := range all {
			if !fsstats.Within(k.Path, root.Path) {
				outside = append(outside, k)
			} else if !data.IsBackups() { // those are named as a whole
				inside = append(inside, k)
			}
		}
		all = outside
		for j := range all {
			subtractIfAbove(&all[j], root)
		}
		for j := i + 1; j < len(roots); j++ {
			subtractIfAbove(&roots[j].KnownUsage, root)
		}
		part := ranking.Group{Data: &data, Holder: node.Holder{
			Name: data.Name, Device: by.Device, Bytes: root.Bytes, Inodes: root.Inodes, AtLeast: partial, Largest: mostOf(inside, by.Inodes),
		}}
		if j := slices.IndexFunc(parts, func(g ranking.Group) bool { return g.Data.SameAs(data) }); j >= 0 {
			parts[j] = ranking.Sum(by.Disk, []ranking.Group{parts[j], part})
		} else {
			parts = append(parts, part)
		}
	}
	if len(parts) == 0 {
		return nil
	}
	for _, g := range parts {
		if g.Data.IsBackups() && len(g.Largest) > 1 { // several generations side by side
			g.Data.Root = filepath.Dir(g.Data.Root)
		}
	}
	for i, g := range parts {
		if slices.ContainsFunc(parts, func(other ranking.Group) bool { return other.Data.Name == g.Data.Name && other.Data != g.Data }) {
			parts[i].Name += " in " + g.Data.Root
		}
	}
	parts = ranking.Merge(by.Disk, parts, func(g ranking.Group) string { return g.Data.Kind })
	return append(parts, ranking.Group{Holder: node.Holder{Largest: mostOf(all, by.Inodes)}})
}

// divided gives the parts their shares of what has no owner now, which may be less than at the search.
func divided(rest node.Holder, parts []ranking.Group) (out []ranking.Group) {
	for _, g := range parts {
		if g.Data == nil {
			rest.Largest, rest.Grew = g.Largest, restGrowth(rest)
			return append(out, ranking.Group{Holder: rest})
		}
		g.Bytes, g.Inodes = min(g.Bytes, rest.Bytes), min(g.Inodes, rest.Inodes)
		rest.Bytes, rest.Inodes, out = rest.Bytes-g.Bytes, rest.Inodes-g.Inodes, append(out, g)
	}
	return out
}

// restGrowth is the growth of all that has no owner, unless that is more than the rest has.
func restGrowth(rest node.Holder) *history.Growth {
	if g := rest.Grew; g != nil && clamp.Uint64(g.Bytes) <= rest.Bytes && clamp.Uint64(g.Inodes) <= rest.Inodes {
		return g
	}
	return nil
}
