package main

import (
	"slices"
	"strings"
	"time"
)

// amount is the usage of something on a disk.
type amount struct{ bytes, inodes uint64 }

func (a amount) plus(b amount) amount { return amount{a.bytes + b.bytes, a.inodes + b.inodes} }

// figure is an amount from an answer.
type figure struct {
	amount
	// given is false if the answer has no figure, which is not 0.
	given bool
	// timestamp is when it was measured, in nanoseconds since 1970; CRI says that it is above 0.
	timestamp  int64
	mountpoint string
}

// blind says whether this is not a measurement.
func (f figure) blind() bool { return f.given && f.timestamp <= 0 }

// near says whether a figure is right: within 1 % or 64 KiB, since a layer may change between two
// measurements.
func (f figure) near(want uint64) bool {
	return f.given && f.timestamp > 0 && near(f.bytes, want)
}

func near(got, want uint64) bool {
	const slackBytes = 64 << 10
	return max(got, want)-min(got, want) <= max(want/100, slackBytes)
}

// fsInfo is an answer to ImageFsInfo.
type fsInfo struct{ images, containers []figure }

// layer is a container's writable layer: its real usage, and the reported figures.
type layer struct {
	name, wrote     string
	upper           string // its folder
	du              amount
	direct, through figure
}

// filesystem is a disk as the kernel sees it.
type filesystem struct {
	name, device, path string
	used               amount
}

// report is everything that was observed.
type report struct {
	// dir is the run's folder, with which all paths begin.
	dir string
	// atOnce are the answers right after everything was written, layers the later ones.
	atOnce, layers []layer
	later          time.Duration
	// directKnew and throughKnew are how long it took until each side had all figures right, 0 if
	// it never had.
	directKnew, throughKnew time.Duration
	// direct and through are the answers to ImageFsInfo.
	direct, through fsInfo
	// Measured by du: the images' layers unpacked and as they were pulled, the pause containers,
	// logs and volumes.
	imageLayers, content, sandboxes, logs, volumes amount
	// volumeMiB and logLines are what the pods wrote to volumes and logs.
	volumeMiB, logLines int
	disks               []filesystem
}

// side chooses one of the two answers about a layer.
type side func(layer) figure

func directSide(l layer) figure  { return l.direct }
func throughSide(l layer) figure { return l.through }

// known says whether one side has the right figure for every layer.
func known(layers []layer, s side) bool {
	return !slices.ContainsFunc(layers, func(l layer) bool { return !s(l).near(l.du.bytes) })
}

// diskOf returns the name of the disk that a path is on, or the path itself.
func (r report) diskOf(path string) string {
	for _, d := range r.disks {
		if path == d.path || strings.HasPrefix(path, d.path+"/") {
			return d.name
		}
	}
	return path
}

// news says which side has just got all figures right.
type news struct{ direct, through bool }

// note stores when each side first had all figures right, and says whether that was now.
func (r *report) note(layers []layer, since time.Duration) (n news) {
	if r.directKnew == 0 && known(layers, directSide) {
		r.directKnew, n.direct = since, true
	}
	if r.throughKnew == 0 && known(layers, throughSide) {
		r.throughKnew, n.through = since, true
	}
	return n
}

// writable is the usage of all writable layers, including those of pause containers.
func (r report) writable() amount {
	sum := r.sandboxes
	for _, l := range r.layers {
		sum = sum.plus(l.du)
	}
	return sum
}
