package engine

import "slices"

// DisksClear says that a kubelet with these thresholds can't be acting for a disk: each has its
// value and its minimum reclaim available. A signal that was not observed has nothing available.
func DisksClear(kubelet []Threshold, seen Observations) bool {
	return !slices.ContainsFunc(kubelet, func(t Threshold) bool {
		if r := t.Signal.Resource(); t.Inert || r != EphemeralStorage && r != Inodes {
			return false
		}
		return len(met([]Threshold{t}, Observations{t.Signal: seen[t.Signal]}, true)) > 0
	})
}
