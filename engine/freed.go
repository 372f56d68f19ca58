package engine

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/api/resource"
)

// Freed is space that was freed on a filesystem. It may become available late: filesystems free in
// the background, and so do runtimes.
type Freed struct {
	// Signal of the filesystem's bytes, or of its inodes: then the amounts are numbers of inodes.
	Signal Signal
	// Bytes were freed while AvailableBytes were available.
	Bytes, AvailableBytes int64
	At                    time.Time
	// Of is the UID of the pod that used it; empty if it was no pod.
	Of string `json:",omitempty"`
	// Arrived says that the space has become available, even if others have used it since.
	Arrived bool `json:",omitempty"`
}

// Freeing is the state after bytes were freed on the filesystem of a signal, when availableBytes
// were available. The code that deletes calls it; it counts under the option AwaitFreed.
func (s State) Freeing(signal Signal, bytes, availableBytes int64, now time.Time) State {
	return s.FreeingOf("", signal, bytes, availableBytes, now)
}

// FreeingOf is Freeing for the bytes of a pod that has ended.
func (s State) FreeingOf(uid string, signal Signal, bytes, availableBytes int64, now time.Time) State {
	if bytes > 0 {
		s.Freed = append(slices.Clone(s.Freed), Freed{Signal: signal, Bytes: bytes, AvailableBytes: availableBytes, At: now, Of: uid})
	}
	return s
}

// Arrived is the state after all of a pod's space has become available: it is no longer awaited.
func (s State) Arrived(uid string) State {
	s.Freed = slices.Clone(s.Freed)
	for i := range s.Freed {
		s.Freed[i].Arrived = s.Freed[i].Arrived || uid != "" && s.Freed[i].Of == uid
	}
	return s
}

// awaitEnded awaits the space of large pods that have ended during a shortage, and not by cleave:
// they have completed or the kubelet has evicted them, and no second pod has to go for the same space.
func (c Config) awaitEnded(s State, in Input) State {
	layout := c.Options.layout(*s.Layout)
	for _, t := range s.acting() {
		h := s.History[t.Signal.first(layout)]
		if len(h) == 0 || len(in.Pods) == 0 {
			continue
		}
		for _, uid := range slices.Sorted(maps.Keys(h.now().Pods)) {
			if share := h.now().Pods[uid]; !share.Inactive && !slices.ContainsFunc(in.Pods, func(p Pod) bool { return p.UID == uid }) &&
				!slices.ContainsFunc(s.Gone, func(d Departure) bool { return d.UID == uid }) && !slices.ContainsFunc(s.Freed, func(f Freed) bool { return f.Of == uid }) {
				s = s.FreeingOf(uid, t.Signal, share.Evictable, h.now().Available, in.Now)
			}
		}
	}
	return s
}

// awaitingHeld begins the wait anew for the space that an evicted pod still holds. Only the kubelet deletes the last of a
// pod, and one that is stalled has not begun to.
func (s State) awaitingHeld(layout Layout, in Input, stats podStats) State {
	s.Freed = slices.Clone(s.Freed)
	for i, f := range s.Freed {
		listed := slices.IndexFunc(in.Pods, func(p Pod) bool { return p.UID == f.Of })
		if f.Of == "" || listed < 0 || stats[f.Of] == nil {
			continue
		}
		holds := shareOf(&in.Pods[listed], stats[f.Of], f.Signal, layout).Evictable
		if holds >= f.Bytes/2 {
			s.Freed[i].At = in.Now
		}
	}
	return s
}

// withoutEnded leaves out what awaitEnded awaits. Such a pod may have completed, and then its writable layers stay until
// its containers are deleted.
func (s State) withoutEnded() State {
	s.Freed = slices.DeleteFunc(slices.Clone(s.Freed), func(f Freed) bool {
		return f.Of != "" && !slices.ContainsFunc(s.Gone, func(d Departure) bool { return d.UID == f.Of })
	})
	return s
}

// lastFreed is when space was last freed.
func (s State) lastFreed() time.Time {
	if len(s.Freed) == 0 {
		return time.Time{}
	}
	return slices.MaxFunc(s.Freed, func(a, b Freed) int { return a.At.Compare(b.At) }).At
}

// pool is the bytes or the inodes of one filesystem.
type pool struct {
	disk     string
	resource Resource
}

func (s Signal) pool(layout Layout) pool { return pool{s.disk(layout), s.Resource()} }

// diskSignals are in the order in which they name a filesystem with several roles.
var diskSignals = []Signal{NodeFSAvailable, ImageFSAvailable, ContainerFSAvailable, NodeFSInodesFree, ImageFSInodesFree, ContainerFSInodesFree}

// pools has one signal for the bytes, and one for the inodes, of each filesystem.
func pools(layout Layout) []Signal {
	return slices.DeleteFunc(slices.Clone(diskSignals), func(s Signal) bool { return s.first(layout) != s })
}

// first is the first signal that is about the same as s.
func (s Signal) first(layout Layout) Signal {
	for _, other := range diskSignals {
		if other.pool(layout) == s.pool(layout) {
			return other
		}
	}
	return s
}

// pendingFrees drops what has become available, and what is no longer awaited. On each filesystem
// the newly available space is shared out among all that was freed, oldest first, so that it counts
// once. What remains counts from the present available space: space that arrived is not awaited
// again when others use it. Writes may hide its arrival, and no event reports that of a deletion. So a deletion's
// space is awaited only until as much has been written.
func (c Config) pendingFrees(s State, layout Layout, seen Observations, now time.Time) []Freed {
	arrived, written, before := map[pool]int64{}, map[pool]int64{}, map[pool]int64{}
	for _, f := range s.Freed {
		disk := f.Signal.pool(layout)
		if first, ok := before[disk]; !ok || f.AvailableBytes < first {
			before[disk] = f.AvailableBytes
		}
		if o, ok := seen[f.Signal]; ok {
			arrived[disk] = max(arrived[disk], more(o.Available, before[disk]))
			written[disk] = more(before[disk], o.Available)
		}
	}
	var out []Freed
	for _, f := range s.Freed {
		disk := f.Signal.pool(layout)
		part := min(f.Bytes, arrived[disk])
		if arrived[disk] -= part; f.Of == "" {
			hidden := min(f.Bytes-part, written[disk])
			part, written[disk] = part+hidden, written[disk]-hidden
		}
		if f.Arrived || now.Before(f.At) || now.Sub(f.At) >= cmp.Or(c.FreedWait, 30*time.Second) || part == f.Bytes {
			continue
		}
		if o, ok := seen[f.Signal]; ok {
			f.Bytes, f.AvailableBytes = f.Bytes-part, o.Available
		}
		out = append(out, f)
	}
	return out
}

// more is how much a exceeds b, capped at half of the largest int64.
func more(a, b int64) int64 {
	return truncate(min(math.MaxInt64/2, max(0, float64(a)-float64(b)))) // no overflow
}

// OnItsWay is what was freed on the filesystem of a signal and is not available yet: code that
// deletes for a shortage there deletes that much less.
func (c Config) OnItsWay(s State, signal Signal, seen Observations, now time.Time) (sum int64) {
	if _, ok := seen[signal]; !c.Options.AwaitFreed || !ok || s.Layout == nil {
		return 0
	}
	layout := c.Options.layout(*s.Layout)
	for _, f := range c.pendingFrees(s, layout, seen, now) {
		if f.Signal.pool(layout) == signal.pool(layout) {
			sum += min(f.Bytes, math.MaxInt64/2-sum)
		}
	}
	return sum
}

// afterFrees is the observation of a signal when all that is on its way has become available: what is already
// deleted need not be deleted again.
func (c Config) afterFrees(s State, signal Signal, seen Observations, now time.Time) Observation {
	o := seen[signal]
	o.Available += min(c.OnItsWay(s, signal, seen, now), math.MaxInt64-max(o.Available, 0))
	return o
}

// awaited is what is still to become available on the filesystem of t, if that resolves t; else 0,
// because waiting would not help.
func (c Config) awaited(s State, t Threshold, seen Observations, now time.Time) int64 {
	if o := c.afterFrees(s, t.Signal, seen, now); !t.met(o, c.Options.evictsForMinReclaim()) {
		return o.Available - seen[t.Signal].Available
	}
	return 0
}

// short is how much more has to be available to resolve t, in the signal's unit.
func (t Threshold) short(o Observation) resource.Quantity {
	want := t.Value.Of(o.Capacity)
	if t.MinReclaim != nil {
		want.Add(t.MinReclaim.Of(o.Capacity))
	}
	want.Sub(*quantity(o.Available))
	return want
}

// need is how many bytes the reclaim for t is to free under the option StopAtTarget: enough to
// resolve all that is due on its filesystem, plus the default margin, so that it is not short again
// at once. It is nil, for as much as possible, when inodes are short: how many a deletion frees is
// unknown.
func (c Config) need(due []Threshold, t Threshold, layout Layout, seen Observations, onItsWay int64) *int64 {
	if !c.Options.StopAtTarget || t.Signal.Resource() != EphemeralStorage {
		return nil
	}
	most := t.short(seen[t.Signal])
	for _, other := range on(due, t.Signal, layout, seen) {
		if short := other.short(seen[other.Signal]); short.Cmp(most) > 0 {
			most = short
		}
	}
	most.Add(*quantity(DefaultMargin().of(t.Signal, seen[t.Signal].Capacity)))
	most.Sub(*quantity(onItsWay))
	bytes := int64(math.MaxInt64)
	if most.CmpInt64(math.MaxInt64) < 0 { // beyond that Value wraps around
		bytes = most.Value()
	}
	return &bytes
}

// Relieved says whether a reclaim for t can end: its value, its minimum reclaim and the default margin are
// available.
func (t Threshold) Relieved(seen Observations) bool {
	o, ok := seen[t.Signal]
	o.Available -= DefaultMargin().of(t.Signal, o.Capacity)
	return ok && !t.met(o, true)
}
