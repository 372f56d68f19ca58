package node

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/node/owners"
	"github.com/cleave-cri/cleave/snapshot"
)

// containerd's folders below its root.
const (
	criFolder      = "io.containerd.grpc.v1.cri"
	databaseFolder = "io.containerd.metadata.v1.bolt"
)

// furtherFinder collects the filesystems that pods depend on, besides those of a survey's layout.
type furtherFinder struct {
	sv      *surveyor
	s, last *survey
	// hangs are the filesystems that did not answer: each further path on them would wait again.
	hangs map[fsstats.Device]bool
}

// findFurther adds the further filesystems, and the folders that have an owner, to a survey.
func (sv *surveyor) findFurther(s, last *survey) {
	f, h := furtherFinder{sv, s, last, map[fsstats.Device]bool{}}, &s.host
	disks, volumes := last.host.further, last.host.volumes
	if len(last.host.Mounts) == 0 { // there was no survey, or it could keep nothing
		disks, volumes = restorePlaces(sv.saved.Saved(), h.Mounts)
	}
	owned := []string{s.folders.KubeletRoot, s.folders.LogRoot, pathOf(s.layout, fsstats.Content)}
	if runtime := sv.host.folders; runtime.root != "" {
		s.folders.Runtime = owners.RuntimeFolders{
			Database: f.probe(fsstats.Runtime, filepath.Join(runtime.root, databaseFolder)),
			Files:    f.probe(fsstats.Runtime, filepath.Join(runtime.root, criFolder)),
			State:    f.probe(fsstats.RuntimeState, runtime.state),
		}
		owned = append(owned, s.folders.Runtime.Database, s.folders.Runtime.Files, s.folders.Runtime.State)
	}
	roots := slices.Clone(sv.layers.splitRoots)
	for _, sn := range sv.layers.snapshotters {
		if slices.ContainsFunc(s.layers, func(l surveyed) bool { return l.layer.Snapshotter == sn.Name }) {
			roots = append(roots, sn.Root)
		}
	}
	for _, root := range roots {
		if root != "" {
			if layers := f.probe(fsstats.Snapshots, filepath.Join(root, snapshotsFolder)); layers != "" {
				owned, h.Snapshots = append(owned, layers), append(h.Snapshots, layers)
			}
			if path := f.probe(fsstats.Snapshots, root); s.support == snapshot.CRIOnly {
				owned = append(owned, path) // the runtime's figure is for all of it
			}
		}
	}
	for _, l := range s.layers {
		if on := l.filesystem; on != nil && on.CapacityBytes > 0 && h.Mounts.Of(on.Mountpoint).Local() && !f.has(fsstats.Snapshots, on.Device) {
			f.probe(fsstats.Snapshots, on.Mountpoint)
		}
	}
	s.folders.Runtime.SnapshotterDatabase = ""
	if folder := f.probe(fsstats.Snapshots, sv.snapshotterDatabase); folder != "" && h.Mounts.Locate(folder).Path != "/" &&
		!slices.ContainsFunc(owned, func(path string) bool { return fsstats.Within(path, folder) }) { // or else it has the files of others
		s.folders.Runtime.SnapshotterDatabase, owned = folder, append(owned, folder)
	}
	if s.folders.KubeletRoot != "" {
		owned = append(owned, f.probe(fsstats.Volume, filepath.Join(s.folders.KubeletRoot, "pods")))
	}
	f.keepVolumes(volumes)
	for _, v := range h.volumes {
		owned = append(owned, v.path)
		f.probeOn(fsstats.Volume, v.path, v.spot.Device)
	}
	f.probeBelow(fsstats.Volume, s.folders.KubeletRoot)
	f.probeBelow(fsstats.Volume, s.folders.LogRoot)
	f.probeBelow(fsstats.Runtime, sv.host.folders.root)
	for _, path := range owned {
		if path != "" {
			h.owned = append(h.owned, h.Mounts.Locate(path))
		}
	}
	h.ownLayers(s.layers)
	for _, p := range h.HostPaths {
		if h.Mounts.Of(p.Path).Local() && p.Path != "/" {
			f.probeOn(fsstats.HostPath, p.Path, p.Spot.Device)
		}
		if len(p.Path) > 1 && !slices.Contains([]string{"/run", "/var", "/var/lib", "/home"}, p.Path) { // below these are the disks of others
			f.probeBelow(fsstats.HostPath, p.Path)
		}
	}
	f.keepShort(disks)
	if len(h.Mounts) > 0 {
		h.savePlaces(sv.saved)
	}
	for role, path := range map[fsstats.Role]string{fsstats.NodeFS: sv.configured.NodeFS, fsstats.Logs: sv.configured.Logs} {
		if s.paths[role] != path {
			f.probe(fsstats.Configured, path)
		}
	}
	if sv.host.scope == AllDisks {
		f.probeMachine()
	}
}

// keepVolumes keeps the volumes that no pod uses any more, as long as their folders exist.
func (f furtherFinder) keepVolumes(earlier []*volume) {
	h := &f.s.host
	for _, v := range earlier {
		if now := h.volumeAt(v.spot); now != nil && now.name == v.name && now.claim == "" {
			now.claim = v.claim // only a container's mount tells it, and the volume's next pod may have no container yet
		}
		overlaps := func(spot fsstats.Spot) bool { return spot.Within(v.spot) || v.spot.Within(spot) }
		if v.whole || h.Mounts.Locate(v.path) != v.spot || slices.ContainsFunc(h.volumes, func(o *volume) bool { return overlaps(o.spot) }) ||
			slices.ContainsFunc(h.HostPaths, func(p HostPath) bool { return p.Spot.Within(v.spot) }) {
			continue
		}
		if f.hangs[v.spot.Device] || f.probe(fsstats.Volume, v.path) != "" {
			h.volumes = append(h.volumes, &volume{name: v.name, claim: v.claim, path: v.path, spot: v.spot})
		}
	}
}

// keepShort keeps the disks of hostPaths that no pod uses any more, as long as they are short: the next pod
// may fail there before it has a container.
func (f furtherFinder) keepShort(earlier []fsstats.Place) {
	h, lines := &f.s.host, LinesOf(config.Config{Filesystems: f.sv.configured})
	short := func(fs fsstats.Filesystem) bool {
		facts := Disk{Filesystem: fs, Lines: lines}.ToAssess(nil, fs.MeasuredAt)
		return len(assessment.Of(assessment.Facts{Filesystems: []assessment.Filesystem{facts}}).Short()) > 0
	}
	for _, p := range earlier {
		was := p.Filesystem
		if p.Role != fsstats.HostPath || h.Mounts.Of(was.Mountpoint).Device != was.Device {
			continue
		}
		// It is measured again: the pod may have filled it and gone since the last survey.
		known := len(h.further)
		if f.probeOn(p.Role, was.Mountpoint, was.Device); len(h.further) > known && !f.hangs[was.Device] && !short(h.further[known].Filesystem) {
			h.further = h.further[:known]
		}
	}
}

// has says whether a filesystem is already listed with this role, or with one of fsstats.Roles.
func (f furtherFinder) has(role fsstats.Role, device fsstats.Device) bool {
	on := func(p fsstats.Place) bool {
		return p.Filesystem.Device == device && (p.Role == role || !p.Role.Further())
	}
	return slices.ContainsFunc(f.s.layout.Places, on) || slices.ContainsFunc(f.s.host.further, on)
}

// probeBelow probes the disks that are mounted below a folder.
func (f furtherFinder) probeBelow(role fsstats.Role, folder string) {
	for _, m := range f.s.host.Mounts {
		if m.Local() && m.Type != "tmpfs" && fsstats.Within(m.Mountpoint, folder) {
			f.probeOn(role, m.Mountpoint, m.Device)
		}
	}
}

// probeOn probes a path whose filesystem is known from the mount table.
func (f furtherFinder) probeOn(role fsstats.Role, path string, device fsstats.Device) {
	if !f.has(role, device) && !f.hangs[device] {
		f.probe(role, path)
	}
}

// probe adds the filesystem of a path, and returns the path without symlinks; empty if it does not exist.
// A path that does not answer keeps its last place.
func (f furtherFinder) probe(role fsstats.Role, path string) string {
	if path == "" {
		return ""
	}
	f.sv.at("the filesystem of " + path)
	place, err := f.sv.disks.filesystems.Locate(path)
	h, last := &f.s.host, f.last.host
	if errors.Is(err, fsstats.ErrNoAnswer) {
		f.hangs[h.Mounts.Locate(path).Device] = true
		stuck := fsstats.Standing{Role: role, Configured: path, Problem: err, ProblemSince: time.Now()}
		if i := slices.IndexFunc(last.stuck, func(s fsstats.Standing) bool { return s.Configured == path }); i >= 0 {
			stuck.ProblemSince = last.stuck[i].ProblemSince
		}
		if i := slices.IndexFunc(last.further, func(p fsstats.Place) bool { return p.Role == role && p.Configured == path }); i >= 0 {
			stuck.Last = &last.further[i]
			h.further, h.stuck = append(h.further, *stuck.Last), append(h.stuck, stuck)
		}
		return path
	}
	if err != nil || place.Missing {
		return ""
	}
	if place.Role, place.Note = role, ""; !f.has(role, place.Filesystem.Device) {
		h.further = append(h.further, place)
	}
	return place.Path
}

// withFurther is a layout with the further filesystems, each with its newest figures.
func (h Host) withFurther(l fsstats.Layout, known map[index.FS]fsstats.Filesystem) fsstats.Layout {
	places := slices.Clip(l.Places)
	for _, p := range h.further {
		if slices.ContainsFunc(l.Places, func(usual fsstats.Place) bool { return usual.Filesystem.Device == p.Filesystem.Device }) {
			continue // a role has moved there since the survey
		}
		if now := known[fsOf(p.Filesystem)]; now.MeasuredAt.After(p.Filesystem.MeasuredAt) && now.CapacityBytes == p.Filesystem.CapacityBytes {
			now.Mountpoint = p.Filesystem.Mountpoint
			p.Filesystem = now
		}
		places = append(places, p)
	}
	return fsstats.Layout{Places: places}
}

// sameDisks says whether two surveys have found the same further filesystems.
func (h Host) sameDisks(other Host) bool {
	return slices.EqualFunc(h.further, other.further, func(a, b fsstats.Place) bool { return a.Role == b.Role && a.Filesystem.Same(b.Filesystem) })
}

// Fresh returns a state with recent figures of all filesystems, as far as they answer within a time.
// Otherwise those of a node at rest, and of volumes that have a filesystem to themselves, are as old as the last survey.
func (o *Observer) Fresh(ctx context.Context, within time.Duration) *State {
	s := o.State()
	var asking sync.WaitGroup
	asked := false
	for _, p := range s.Layout.Places {
		if p.Role.Further() && time.Since(p.Filesystem.MeasuredAt) > 2*publishPeriod {
			asked = true
			asking.Go(func() { _, _ = o.disks.space(p.Path) }) //nolint:errcheck // the survey reports it
		}
	}
	if !asked && time.Since(s.publishedAt) <= publishPeriod {
		return s
	}
	o.disks.refresh(ctx)
	awaitAll(ctx, &asking, within)
	o.publish()
	return o.State()
}
