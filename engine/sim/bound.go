package sim

import (
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/cleave-cri/cleave/engine"
)

// Bound is the least number of pods that have to be evicted so that no threshold of the kubelet's
// acts, if everything unneeded is deleted in time: unused images, remains of dead containers, old
// logs. No decider can do with fewer. ok is false if even evicting all of them would not be enough.
//
// It plays the world on disks without limits, and computes at each moment how many of the largest
// pods would have to have ended by then.
func Bound(w *World) (pods int, ok bool, err error) {
	if err := w.Validate(); err != nil {
		return 0, false, fmt.Errorf("bound: %w", err)
	}
	endless := *w
	endless.Faults = nil
	endless.Filesystems = slices.Clone(w.Filesystems)
	for i := range endless.Filesystems {
		endless.Filesystems[i].CapacityBytes, endless.Filesystems[i].Inodes = math.MaxInt64/4, 0
	}
	n := newNode(&endless, KubeletProfile)
	n.kubelet.nextPass, n.kubelet.nextImages = math.MaxInt64, math.MaxInt64
	lines := linesOf(w)
	for end := ticks(w.Lasts); n.now < end; {
		n.advance(end)
		if !slices.ContainsFunc(lines, func(l boundLine) bool { return l.used(n) > l.most }) {
			for i := range lines {
				lines[i].counts = nil
			}
			continue
		}
		demand := n.demand()
		for i := range lines {
			pods = max(pods, lines[i].atLeast(n, demand))
		}
	}
	return pods, pods < impossible, nil
}

// impossible is more pods than any node has.
const impossible = math.MaxInt32

// boundLine is one threshold of a disk.
type boundLine struct {
	disk, unit int
	// wanted is how much has to be available, most how much may be used.
	wanted, most int64
	grace        int64
	// counts is the history of how many pods have to have ended, for as long as space is short.
	counts []countAt
}

// used is everything on the disk, needed or not.
func (l *boundLine) used(n *node) int64 {
	if l.unit == 1 {
		return n.disks[l.disk].inodes
	}
	return n.disks[l.disk].used
}

type countAt struct {
	at   int64
	pods int
}

func linesOf(w *World) []boundLine {
	var out []boundLine
	for _, t := range w.Kubelet.Config.Thresholds {
		l := boundLine{disk: w.Node, grace: ticks(t.Grace)}
		switch t.Signal {
		case engine.ImageFSAvailable, engine.ImageFSInodesFree:
			l.disk = w.Image
		case engine.NodeFSAvailable, engine.NodeFSInodesFree:
		default:
			continue
		}
		capacity := w.Filesystems[l.disk].CapacityBytes
		if t.Signal.Resource() == engine.Inodes {
			if l.unit, capacity = 1, w.Filesystems[l.disk].Inodes; capacity == 0 {
				continue
			}
		}
		line := t.Value.Of(capacity)
		l.wanted, l.most = line.Value(), capacity-line.Value()
		out = append(out, l)
	}
	return out
}

// needs is what is in use on each disk, in bytes and inodes.
type needs struct {
	sum [][2]int64
	// pods are those that may be evicted, with what each frees. Shared images are divided among
	// their users: evicting all users frees the whole image.
	pods [][][2]int64
}

func (n *node) demand() needs {
	d := needs{sum: make([][2]int64, len(n.disks))}
	for i := range n.disks {
		d.sum[i] = [2]int64{n.world.Filesystems[i].UsedBytes, n.world.Filesystems[i].UsedInodes}
	}
	outside := slices.Collect(maps.Values(n.hostPaths))
	for i := range n.hosts {
		outside = append(outside, n.hosts[i].bag)
	}
	for _, b := range outside {
		sum := &d.sum[slices.Index(n.disks, b.on)]
		sum[0] += b.bytes + b.hiddenBytes
		sum[1] += b.inodes
	}
	users, images := n.layerUsers(), n.world.Image
	for _, p := range n.pods {
		has := make([][2]int64, len(n.disks))
		own := n.usageOf(p)
		for i, v := range p.engine.Volumes {
			if v.Kind == engine.HostPath { // its content stays
				own[0][0] -= p.volumes[i].bytes + p.volumes[i].hiddenBytes
				own[0][1] -= p.volumes[i].inodes
			}
		}
		for i := range 2 {
			has[n.world.Node][i] += own[0][i]
			has[n.world.Container][i] += own[1][i]
		}
		for i := range p.running { // old logs are not needed
			has[n.world.Node][0] -= i.logBytes() - i.log.bytes
		}
		for _, l := range n.layersOf(p) {
			has[images][0] += l.Bytes / users[l.ID]
			has[images][1] += l.Inodes / users[l.ID]
		}
		for i := range has {
			d.sum[i][0] += has[i][0]
			d.sum[i][1] += has[i][1]
		}
		if !p.engine.Critical() {
			d.pods = append(d.pods, has)
		}
	}
	return d
}

// atLeast is how many pods have to have ended by now for one threshold.
func (l *boundLine) atLeast(n *node, d needs) int {
	short := d.sum[l.disk][l.unit] - l.most
	if short <= 0 {
		l.counts = nil
		return 0
	}
	sizes := make([]int64, 0, len(d.pods))
	for _, has := range d.pods {
		sizes = append(sizes, has[l.disk][l.unit])
	}
	slices.Sort(sizes)
	count := 0
	for ; short > 0 && count < len(sizes); count++ {
		short -= sizes[len(sizes)-1-count]
	}
	if short > 0 {
		count = impossible
	}
	if l.grace == 0 {
		return count
	}
	l.counts = append(l.counts, countAt{at: n.now, pods: count})
	if n.now-l.counts[0].at < l.grace {
		return 0
	}
	least := count // for a soft threshold it is enough to be above it once within its grace
	for i := len(l.counts) - 1; i >= 0 && n.now-l.counts[i].at <= l.grace; i-- {
		least = min(least, l.counts[i].pods)
	}
	return least
}
