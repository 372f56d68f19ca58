package pullroom

import (
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/snapshot/inventory"
)

// Disk is the space or the inodes of a filesystem that pulls write to. Its figures are in the unit of
// its Signal.
type Disk struct {
	Signal engine.Signal
	// Signals are all signals for its space; none for inodes.
	Signals []engine.Signal
	// Mountpoint is for messages.
	Mountpoint string
	// Downloads and Layers say what takes its space.
	Downloads, Layers bool
	// Guarded says that pods suffer when it is short: they write there, or it has a threshold.
	Guarded bool
	// Available is what the kubelet sees. Root can write Reserved more.
	Available, Reserved int64
	// Hard is the kubelet's highest hard threshold, and Highest also counts soft ones; 0 if it has none.
	Hard, Highest int64
	// Margin is the engine's.
	Margin int64
}

// aim is what should be available after room was made and used: the engine's PullLine.
func (d Disk) aim() int64 { return d.Highest + d.Margin }

func (d Disk) inodes() bool { return d.Signal.Resource() == engine.Inodes }

// of is the part of a size that is on the disk.
func (d Disk) of(size inventory.PullSize) (n int64) {
	if d.inodes() {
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

// line is where a pull is stopped that found so much available.
func (d Disk) line(found int64) int64 {
	if !d.Guarded {
		return -d.Reserved
	}
	return engine.PullStop(d.Hard, d.Highest, d.Margin, found)
}

// room is what a pull may write that finds so much available.
func (d Disk) room(found int64) int64 { return found - d.line(found) }
