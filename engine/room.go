package engine

import "slices"

// DisksClear says that a kubelet with these thresholds can't be acting for a disk: each has its
// value and its minimum reclaim available. A signal that was not observed has nothing available.
func DisksClear(kubelet []Threshold, seen Observations) bool {
	return !slices.ContainsFunc(kubelet, func(t Threshold) bool {
		return t.Signal.Condition() == DiskPressure && t.met(seen[t.Signal], true)
	})
}

// DisksShort says that one of these thresholds is met for a disk, so that a kubelet begins to act.
func DisksShort(kubelet []Threshold, seen Observations) bool {
	return slices.ContainsFunc(kubelet, func(t Threshold) bool {
		return t.Signal.Condition() == DiskPressure && t.met(seen[t.Signal], false)
	})
}

// PullLine is how much should still be available after a pull on the filesystem of a signal of
// bytes: the highest of the kubelet's thresholds there, and a margin for a wrong estimate.
func PullLine(kubelet []Threshold, signal Signal, layout Layout, seen Observations) (bytes int64) {
	bytes, _ = Line(kubelet, signal, layout, seen)
	return bytes
}

// Line is the highest of the kubelet's thresholds for the space or the inodes of a signal's filesystem,
// plus the [DefaultMargin]. has is false if the kubelet has none there.
func Line(kubelet []Threshold, signal Signal, layout Layout, seen Observations) (line int64, has bool) {
	for _, t := range kubelet {
		if !t.Inert && t.Signal.pool(layout) == signal.pool(layout) {
			line, has = max(line, t.amount(seen[signal])), true
		}
	}
	return line + DefaultMargin().of(signal, seen[signal].Capacity), has
}

// PullStop is where a pull is stopped that found so much available: half a margin above the highest threshold that
// is not met, of the highest hard one and the highest of all. A pull that finds less than a margin may use half
// of it, and on a disk that is short already, half of what is left.
func PullStop(hard, highest, margin, found int64) int64 {
	for _, threshold := range []int64{highest, hard} {
		if found >= threshold {
			return threshold + min(margin, found-threshold)/2
		}
	}
	return found / 2
}

// AmpleBytes above the PullLine are taken to be enough for a pull, without asking for its size.
const AmpleBytes = 32 << 30
