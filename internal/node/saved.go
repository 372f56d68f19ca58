package node

import (
	"cmp"
	"context"
	"slices"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/fsstats/index"
	"github.com/cleave-cri/cleave/fsstats/writes"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/internal/node/hoststate"
)

// Save saves what a process reads that starts while this one still runs.
func (o *Observer) Save(ctx context.Context) error { return o.saved.Save(ctx) }

// savePlaces notes the disks and volumes that a survey keeps once their pods are gone.
func (h Host) savePlaces(to *hoststate.Store) {
	var disks []string
	for _, p := range h.further {
		if m := h.Mounts.Of(p.Filesystem.Mountpoint); p.Role == fsstats.HostPath && m.Device == p.Filesystem.Device {
			disks = append(disks, m.Mountpoint)
		}
	}
	var volumes []hoststate.Volume
	for _, v := range h.volumes {
		if !v.whole {
			volumes = append(volumes, hoststate.Volume{Name: v.name, Claim: v.claim, Path: v.path, Device: v.spot.Device})
		}
	}
	slices.Sort(disks)
	slices.SortFunc(volumes, func(a, b hoststate.Volume) int { return cmp.Compare(a.Path, b.Path) })
	to.SetPlaces(disks, volumes, h.Mounts)
}

// restorePlaces returns the saved disks and volumes that are still mounted. A disk goes by its
// mountpoint, as the next pod's hostPath does.
func restorePlaces(saved hoststate.Saved, mounts fsstats.MountTable) (disks []fsstats.Place, volumes []*volume) {
	for _, mountpoint := range saved.HostPathDisks {
		if m := mounts.Of(mountpoint); m.Mountpoint == mountpoint && m.Local() {
			disks = append(disks, fsstats.Place{Role: fsstats.HostPath, Filesystem: fsstats.Filesystem{Device: m.Device, Mountpoint: mountpoint}})
		}
	}
	for _, v := range saved.Volumes {
		if spot := mounts.Locate(v.Path); spot.Device == v.Device && mounts.Of(v.Path).Local() {
			volumes = append(volumes, &volume{name: v.Name, claim: v.Claim, path: v.Path, spot: spot})
		}
	}
	return disks, volumes
}

// saveWriters notes the writers as of the last measurement.
func (t *tracker) saveWriters(device fsstats.Device) {
	pods := make(map[string]hoststate.Pod, len(t.written.pods))
	for container, a := range t.written.pods {
		pods[container] = hoststate.Pod{Namespace: a.Namespace, Name: a.Name, UID: a.UID, Workload: a.workload, Series: a.series}
	}
	t.o.saved.SetWriters(t.fs, hoststate.Writers{Device: device, Folders: t.written.files.Save(), Pods: pods})
}

// restoreWriters measures the saved writers, unless the tracker has measured before, and says whether it
// did. If they have lost a step or more, open files are searched: a service may have gone on writing.
func (t *tracker) restoreWriters(ctx context.Context, s *State, disk writes.Disk, step amount) (measured bool) {
	saved, ok := t.o.saved.Saved().Writers[t.fs]
	if !ok || t.entries.Load() != nil {
		return false
	}
	t.written.files, t.written.pods = writes.Restore(ctx, disk, saved.Folders), map[string]author{}
	for container, p := range saved.Pods {
		t.written.pods[container] = author{Owner: Owner{Namespace: p.Namespace, Name: p.Name, UID: p.UID}, workload: p.Workload, series: p.Series}
	}
	measured = t.refresh(ctx, s, disk)
	t.written.unproved = amount{} // nothing has grown
	t.pace.noteRestored(t.written.explained)
	var had amount
	for _, folder := range saved.Folders {
		had = had.plus(amount{folder.Bytes, folder.Inodes})
	}
	if had.exceeds(t.written.explained, step) {
		t.wanted.Store(true)
	}
	wait.Wake(t.o.news)
	return measured
}

// unrestored are the filesystems whose saved writers have not been measured yet.
func (ts *trackers) unrestored(saved hoststate.Saved) (out []index.FS) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	for fs := range saved.Writers {
		if t := ts.all[fs]; t == nil || t.entries.Load() == nil {
			out = append(out, fs)
		}
	}
	return out
}

// trackedAmong returns those of some filesystems that get a tracker.
func trackedAmong(s *State, list []index.FS) (out []index.FS) {
	for _, fs := range list {
		if slices.ContainsFunc(s.Layout.Places, func(p fsstats.Place) bool { return fsOf(p.Filesystem) == fs && tracked(s, p) }) {
			out = append(out, fs)
		}
	}
	return out
}
