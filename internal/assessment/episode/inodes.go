package episode

import (
	"slices"

	"github.com/cleave-cri/cleave/internal/assessment/history"
)

// The kubelet does not wait until an evicted pod's writable layer is deleted, and may evict further pods meanwhile. Its message
// has a layer's bytes but not its inodes. So for inodes only the order of the evictions tells these pods apart.

// rankedByInodes says whether the kubelet took one pod before another because that had more inodes. It takes a pod without
// containers first, then goes by priority, and subtracts a request in bytes from inodes too.
func (f Facts) rankedByInodes(first, next Eviction) (yes, known bool) {
	a, ownA := f.Spec(first)
	b, ownB := f.Spec(next)
	switch {
	case next.By != history.ByKubelet, ownA && a.NeverRan, ownB && b.Created.After(first.At):
		return false, true
	case a == nil || b == nil:
		return false, false
	case a.Priority != b.Priority || a.RequestBytes() < b.RequestBytes():
		return false, true
	}
	// If many more inodes were used between the two, either pod may have been writing faster than the kubelet counts.
	quiet := first.Available-next.Available <= first.Threshold/smallPart
	return quiet, quiet
}

// overtaken says that the pods which went after this one may all have had fewer inodes, and gone while its files were deleted.
func (q inquiry) overtaken() bool {
	return q.inodes && !slices.ContainsFunc(q.episode.After(q.Eviction), func(next Eviction) bool {
		yes, known := q.facts.rankedByInodes(q.Eviction, next)
		return known && !yes
	})
}

// rivals are the pods that were evicted for inodes at about the same time, and may have had more of them.
func (q inquiry) rivals() (names []string) {
	for _, o := range q.episode.Evicted {
		if !q.inodes || o.Is(q.Eviction) || o.At.Sub(q.At).Abs() > rightAfter {
			continue
		}
		first, next := o, q.Eviction
		if slices.ContainsFunc(q.episode.After(q.Eviction), o.Is) {
			first, next = next, first
		}
		if yes, known := q.facts.rankedByInodes(first, next); !known || yes && first.Is(o) {
			names = append(names, o.Pod)
		}
	}
	return names
}
