package engine

import (
	"cmp"
	"fmt"
	"slices"

	"k8s.io/apimachinery/pkg/api/resource"
)

// Margin is how far cleave's thresholds lie above the kubelet's, so that the two don't evict at the
// same time and the kubelet stays the last resort.
type Margin struct {
	// Share of the capacity. For bytes it is at most AtMostBytes; for inodes the share alone
	// counts.
	Share       float64
	AtMostBytes int64
}

// DefaultMargin is 2 % of the capacity, at most 2 GiB.
func DefaultMargin() Margin { return Margin{Share: 0.02, AtMostBytes: 2 << 30} }

// of is the margin at a capacity, in the signal's unit.
func (m Margin) of(s Signal, capacity int64) int64 {
	above := truncate(float64(capacity) * m.Share)
	if s.Resource() == EphemeralStorage {
		above = min(above, m.AtMostBytes)
	}
	return above
}

// Above derives cleave's thresholds from the kubelet's: the same signals, grace and minimum
// reclaim, plus the margin. kubelet are the effective thresholds, including those of containerfs;
// seen has the capacities. A signal that was not observed has no capacity: it is left out and named
// in missing. Thresholds of memory and process ids stay with the kubelet.
func (m Margin) Above(kubelet []Threshold, layout Layout, seen Observations) (ours []Threshold, missing []Signal) {
	for _, t := range kubelet {
		if t.Inert || t.Signal.Resource() != EphemeralStorage && t.Signal.Resource() != Inodes {
			continue
		}
		o, ok := seen[t.Signal]
		if !ok || o.Capacity <= 0 {
			if !slices.Contains(missing, t.Signal) {
				missing = append(missing, t.Signal)
			}
			continue
		}
		line := strictest(kubelet, t, layout, seen)
		line.Add(*quantity(m.of(t.Signal, o.Capacity)))
		t.Value = Value{Quantity: &line}
		ours = append(ours, t)
	}
	slices.SortStableFunc(ours, compareThresholds)
	return ours, missing
}

// strictest is the highest amount that the kubelet asks for on the filesystem of t, of hard
// thresholds for a hard one and of soft ones for a soft one: on one disk imagefs's 15 % act before
// nodefs's 10 % (GAP-14). A soft threshold waits, and never makes a hard one.
func strictest(kubelet []Threshold, t Threshold, layout Layout, seen Observations) resource.Quantity {
	line := t.Value.Of(seen[t.Signal].Capacity)
	for _, other := range on(kubelet, t.Signal, layout, seen) {
		if v := other.Value.Of(seen[other.Signal].Capacity); other.Hard() == t.Hard() && v.Cmp(line) > 0 {
			line = v
		}
	}
	return line
}

// Overlap is a filesystem on which the kubelet would act as early as cleave does.
type Overlap struct {
	Ours, Kubelet Threshold
	// OursAt and KubeletAt are the amounts that have to be available.
	OursAt, KubeletAt resource.Quantity
}

func (o Overlap) String() string {
	return fmt.Sprintf("%s is at %s, the kubelet's %s at %s: raise the first or lower the second", o.Ours, &o.OursAt, o.Kubelet, &o.KubeletAt)
}

// Overlaps lists where cleave's thresholds are not above the kubelet's on the same filesystem,
// comparing hard with hard and soft with soft: a soft one waits. There cleave must not evict. A
// threshold of cleave's whose signal was not observed overlaps with none and triggers nothing
// (OBS-2).
func Overlaps(ours, kubelet []Threshold, layout Layout, seen Observations) []Overlap {
	var out []Overlap
	for _, a := range ours {
		oa, ok := seen[a.Signal]
		if !ok || a.Inert || a.Signal.disk(layout) == "" {
			continue
		}
		for _, b := range on(kubelet, a.Signal, layout, seen) {
			at, kubeletAt := a.Value.Of(oa.Capacity), b.Value.Of(seen[b.Signal].Capacity)
			if a.Hard() == b.Hard() && at.Cmp(kubeletAt) <= 0 {
				out = append(out, Overlap{Ours: a, Kubelet: b, OursAt: at, KubeletAt: kubeletAt})
			}
		}
	}
	slices.SortStableFunc(out, func(a, b Overlap) int {
		return cmp.Or(compareThresholds(a.Ours, b.Ours), compareThresholds(a.Kubelet, b.Kubelet))
	})
	return out
}
