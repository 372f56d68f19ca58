package engine

import (
	"slices"
	"strings"
)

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

// PullStop is where garbage begins to be deleted for a pull that found so much available: half a margin above the highest threshold that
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

// AmpleBytes above the PullLine are taken to be enough for a pull, without asking for its size, on a small disk.
const AmpleBytes = 32 << 30

// AmpleOn is that for a disk of some size. Large disks get large images: one of 30 GB can take 100 with its downloads.
func AmpleOn(capacityBytes int64) int64 { return min(max(capacityBytes/4, AmpleBytes), 4*AmpleBytes) }

// HeldAhead is what the kubelet frees on a signal's filesystem by the evictions that come before that of a pod.
// Pods that are measured but not listed count too: they are ending, or their rank is unknown. Images are left out.
// outranked are the UIDs of the pods whose images the pod has the better claim to: those ahead of it with a lower
// priority, and those of its own workload, which it may be replacing. ok is false if a fact is missing.
func HeldAhead(in Input, s Signal, uid string) (held int64, outranked []string, ok bool) {
	i := slices.IndexFunc(in.Pods, func(p Pod) bool { return p.UID == uid })
	if i < 0 || in.Summary == nil || in.Layout == nil {
		return 0, nil, false
	}
	o, layout, stats := Options{UnmeasuredIsZero: true}, in.Layout.WithThirdDisk(), in.Summary.podStats()
	own := o.placed(s, layout, &in.Pods[i], stats[uid])
	own.Exceeds = own.Over.Sign() >= 0 // without a request, its first byte does that
	for _, r := range o.rank(s, layout, in.Pods, stats) {
		st := stats[r.UID]
		if delete(stats, r.UID); r.UID == uid || r.Critical {
			continue
		}
		ahead := compareUsage(&r, &own) <= 0
		if ahead && st != nil {
			freed := Pod{Volumes: slices.DeleteFunc(slices.Clone(r.pod.Volumes), func(v Volume) bool { return !v.Kind.Ephemeral() })}
			held += new(diskUsage(&freed, st, counted(s, layout), s.Resource())).Value()
		}
		if ahead && r.Priority < own.Priority || r.pod.Owner != "" && withoutRevision(r.pod.Owner) == withoutRevision(own.pod.Owner) {
			outranked = append(outranked, r.UID)
		}
	}
	for _, st := range stats {
		switch {
		case counted(s, layout) == 0:
		case s.Resource() == Inodes:
			held += st.EphemeralStorage.inodesUsed()
		default:
			held += st.EphemeralStorage.usedBytes()
		}
	}
	return held, outranked, true
}

// withoutRevision is the same for all ReplicaSets of a Deployment, whose names differ in a hash at the end.
func withoutRevision(owner string) string {
	if i := strings.LastIndexAny(owner, "-/"); strings.HasPrefix(owner, "ReplicaSet ") && i >= 0 && owner[i] == '-' {
		return owner[:i]
	}
	return owner
}
