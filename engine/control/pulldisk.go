package control

import (
	"slices"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/garbage"
)

// PullDisk is the space or the inodes of a filesystem that pulls write to, in the unit of its Signal.
type PullDisk struct {
	Signal     engine.Signal
	Layout     engine.Layout
	Mountpoint string
	// Downloads, Layers and Logs say what takes its space.
	Downloads, Layers, Logs bool
	// DiscardsDownloads says that a pull's downloads are deleted when it ends.
	DiscardsDownloads bool
	// Guarded says that pods suffer when it is short: they write there, or it has a threshold.
	Guarded bool
	// KubeletWaits is ignored.
	//
	// Deprecated: pulls are judged alike within a pass of the kubelet and outside.
	KubeletWaits bool
	// Available is what the kubelet sees. Root can write Reserved more, and deleting frees at most
	// Reclaimable. Speed is what it loses in a second.
	Available, Reserved, Reclaimable, Speed int64
	// Hard is the kubelet's highest hard threshold, Highest also counts soft ones; 0 if it has none.
	// Margin is the engine's.
	Hard, Highest, Margin int64

	capacity int64
}

// NewPullDisk returns the disk of a signal. logs says that pods' logs are on it.
func NewPullDisk(kubelet []engine.Threshold, s engine.Signal, layout engine.Layout, seen engine.Observations, logs bool) PullDisk {
	margin, _ := engine.Line(nil, s, layout, seen)
	hard, _ := engine.Line(slices.DeleteFunc(slices.Clone(kubelet), func(t engine.Threshold) bool { return t.Grace > 0 }), s, layout, seen)
	highest, has := engine.Line(kubelet, s, layout, seen)
	return PullDisk{
		Signal: s, Layout: layout, Layers: s == engine.ImageFSAvailable, Logs: logs,
		Guarded:   has || logs || layout.Together(s, engine.NodeFSAvailable) || layout.Together(s, engine.ContainerFSAvailable),
		Available: seen[s].Available, Hard: hard - margin, Highest: highest - margin, Margin: margin, capacity: seen[s].Capacity,
	}
}

// Inodes says that its figures are inodes.
func (d PullDisk) Inodes() bool { return d.Signal.Resource() == engine.Inodes }

// Spare is what is available above [engine.PullLine], down to which room is made.
func (d PullDisk) Spare() int64 { return d.Available - d.Highest - d.Margin }

// Tight says that so many pulls may not fit, so that their sizes are worth finding out.
func (d PullDisk) Tight(pulls int) bool {
	return !d.Inodes() && d.Spare() < int64(pulls)*engine.AmpleOn(d.capacity)
}

// Fits answers [CheckPulls] while pulls run for which room was made.
func (d PullDisk) Fits(s engine.Signal) bool {
	return !d.Inodes() && s.Resource() == engine.EphemeralStorage && d.Layout.Together(s, d.Signal) && d.Spare() >= 0
}

// Lacks is what has to be deleted before pulls write so much.
func (d PullDisk) Lacks(size PullSize) int64 {
	if d.of(size) == 0 {
		return 0
	}
	return max(0, d.of(size)-d.Spare())
}

// Targets are all that may be deleted for a pull, in order. Several are for images: until something is deleted, the
// plan for a later one includes those for the earlier ones.
func (d PullDisk) Targets() (out []Target) {
	here := []engine.Reclaim{engine.UnusedImages}
	if d.Layout.Together(d.Signal, engine.ContainerFSAvailable) {
		here = append(here, engine.DeadContainers)
	}
	if d.Logs {
		here = append(here, engine.OldLogs)
	}
	for _, kind := range withReleased(Settings{Orphans: true}.Kinds(here)) {
		out = append(out, Target{Kind: kind, Signal: d.Signal, NeedBytes: garbage.Everything, Urgency: Pressure})
	}
	return out
}

// of is the part of a size that is on the disk.
func (d PullDisk) of(size PullSize) (n int64) {
	if d.Inodes() {
		return size.Inodes
	}
	if d.Downloads {
		n += size.DownloadBytes
	}
	if d.Layers {
		n += size.UnpackBytes
	}
	return n
}

// kept is the part of a size that is still on the disk after the pull.
func (d PullDisk) kept(size PullSize) int64 {
	if d.DiscardsDownloads {
		size.DownloadBytes = 0
	}
	return d.of(size)
}

// floor is where pulls are stopped that found so much available. A soft threshold stops none: the pod may be done, or
// the room back, before the grace period ends.
func (d PullDisk) floor(found int64) int64 {
	if d.Hard == 0 {
		return -d.Reserved
	}
	return engine.PullStop(d.Hard, d.Hard, 0, found)
}

// room is what pulls may write that find so much available.
func (d PullDisk) room(found int64) int64 { return found - d.floor(found) }

// found is the most that the disk has had available during any of these pulls.
func (d PullDisk) found(running []Pull) int64 {
	most := d.Available
	for _, p := range running {
		most = max(most, p.found[d.Signal])
	}
	return most
}
