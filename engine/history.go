package engine

import (
	"cmp"
	"slices"
	"strings"
	"time"
)

// The history of usage is in State.Growth. For the bytes and the inodes of each filesystem it has the
// filesystem's own samples under their signal, and those of its largest pods under a growthKey.
const (
	// historySpan is how far back growth counts.
	historySpan = time.Hour
	// Samples are sampleApart at first, and are thinned out as they age, to at most longestGap.
	sampleApart, longestGap = 2500 * time.Millisecond, 15 * time.Minute
	// tracked is how many pods have samples. A pod needs a trackedShare of the margin for it.
	tracked, trackedShare = 16, 64
)

// GrowthSample is a filesystem's available space and unattributed usage at one moment. In a pod's sample
// NobodysBytes is what its eviction frees, and AvailableBytes is its [LastingData].
type GrowthSample struct {
	At                           time.Time
	AvailableBytes, NobodysBytes int64
}

func (s GrowthSample) evictable() int64 { return s.NobodysBytes }
func (s GrowthSample) lasting() int64   { return s.AvailableBytes }
func (s GrowthSample) total() int64     { return s.evictable() + s.lasting() }

// growthKey is the key of a pod's samples on the filesystem of a signal.
func growthKey(t Signal, layout Layout, uid string) Signal {
	return Signal(growthPrefix(t, layout) + uid)
}

func growthPrefix(t Signal, layout Layout) string {
	return t.disk(layout) + " " + string(t.Resource()) + " of "
}

// WithoutRecent is s without the history of usage, which changes with almost each pass.
func (s State) WithoutRecent() State {
	s.Growth = nil
	return s
}

// remember keeps what the options need later.
func (c Config) remember(s State, seen Observations, in Input, stats podStats) State {
	layout := c.Options.layout(*s.Layout)
	if c.Options.AwaitFreed {
		s = c.awaitEnded(s, in)
		s.Freed = c.pendingFrees(s, layout, seen, in.Now)
	}
	if c.Options.Forecast {
		s.Trend = s.Trend.Add(seen, in.Now)
	}
	if c.Options.BreakStorms {
		s.Gone, s.Waiting = recent(s.Gone, in.Now), c.stillWaiting(s, seen)
	}
	if !c.Options.HoldFire || len(in.Pods) == 0 && len(stats) > 0 {
		return s // while the pods are not known, their usage would later pass for growth
	}
	next := make(map[Signal][]GrowthSample, len(s.Growth))
	for _, signal := range pools(layout) {
		s.sample(next, signal, layout, seen, in, stats)
	}
	s.Growth = next
	return s
}

// sample adds the history of a signal to next: the present usage if a sample is due, without the pods that
// have ended. While the unattributed usage is unknown, not all is measured yet, and no sample is taken.
func (s State) sample(next map[Signal][]GrowthSample, signal Signal, layout Layout, seen Observations, in Input, stats podStats) {
	disk, prefix := s.Growth[signal], growthPrefix(signal, layout)
	o, observed := seen[signal]
	if len(disk) > 0 && in.Now.Before(disk[len(disk)-1].At) {
		return // the clock was set back
	}
	pods := map[string][]GrowthSample{}
	for key, list := range s.Growth {
		if uid, ok := strings.CutPrefix(string(key), prefix); ok && len(list) > 0 && slices.ContainsFunc(in.Pods, func(p Pod) bool { return p.UID == uid }) {
			pods[uid] = list
		}
	}
	if u, known := unattributedOn(signal, layout, in); observed && known && (len(disk) == 0 || in.Now.Sub(disk[len(disk)-1].At) >= sampleApart) {
		margin := DefaultMargin().of(signal, o.Capacity)
		short := o.Available < margin || slices.ContainsFunc(s.Met, func(m MetThreshold) bool { return together(m.Threshold.Signal, signal, layout) })
		disk = thinOut(append(slices.Clone(disk), GrowthSample{At: in.Now, AvailableBytes: o.Available, NobodysBytes: u.Bytes}), short)
		pods = samplePods(pods, disk, largestPods(signal, layout, in, stats, margin/trackedShare), stats)
	}
	if len(disk) > 0 {
		next[signal] = disk
	}
	for uid, list := range pods {
		next[Signal(prefix+uid)] = list
	}
}

// thinOut drops samples, in place, as long as no gap is more than twice its age. Of those beyond historySpan
// one stays: the oldest while the filesystem is short, so that the cause is not forgotten.
func thinOut(list []GrowthSample, short bool) []GrowthSample {
	now := list[len(list)-1].At
	for i := len(list) - 2; i > 0; i-- {
		newer := list[i+1].At
		if gap := newer.Sub(list[i-1].At); gap <= min(2*now.Sub(newer)-recentSpan, longestGap) || short && now.Sub(list[i].At) > historySpan {
			list = slices.Delete(list, i, i+1)
		}
	}
	for len(list) > 1 && !short && now.Sub(list[1].At) > historySpan {
		list = list[1:]
	}
	return list
}

// podSample is a pod's usage of a filesystem.
type podSample struct {
	uid string
	GrowthSample
}

// largestPods are the pods that use most on the filesystem of a signal, and more than least.
func largestPods(signal Signal, layout Layout, in Input, stats podStats, least int64) (list []podSample) {
	for i := range in.Pods {
		if u := usageOf(&in.Pods[i], stats[in.Pods[i].UID], signal, layout); u.total() > least {
			list = append(list, podSample{in.Pods[i].UID, u})
		}
	}
	slices.SortFunc(list, func(a, b podSample) int { return cmp.Or(cmp.Compare(b.total(), a.total()), cmp.Compare(a.uid, b.uid)) })
	return list[:min(len(list), tracked)]
}

// usageOf is a pod's usage on the filesystem of a signal, as a sample without a time.
func usageOf(pod *Pod, st *PodStats, signal Signal, layout Layout) (u GrowthSample) {
	if st == nil {
		return u
	}
	parts := counted(signal, layout)
	used := diskUsage(pod, st, parts, signal.Resource())
	u.NobodysBytes = used.Value()
	for i := range st.Volumes {
		v := &st.Volumes[i]
		amount := v.usedBytes()
		if signal.Resource() == Inodes {
			amount = v.inodesUsed()
		}
		if disk, lasts := LastingOn(v.Name); lasts && disk == signal.disk(layout) {
			u.AvailableBytes = amount
		} else if v.Name == EndedLayers && parts&rootFS != 0 {
			u.NobodysBytes += amount
		}
	}
	return u
}

// samplePods returns the pods' samples at the times of their filesystem's, with the present usage as the last.
// A sample that equals the one before is left out. A pod without figures keeps its samples.
func samplePods(before map[string][]GrowthSample, disk []GrowthSample, largest []podSample, stats podStats) map[string][]GrowthSample {
	out, unsampled := make(map[string][]GrowthSample, len(largest)), mostUnsampled(before)
	for uid, list := range before {
		if stats[uid] == nil {
			out[uid] = list
		}
	}
	for _, p := range largest {
		var list []GrowthSample
		for i, at := range disk {
			u := p.GrowthSample
			if i < len(disk)-1 {
				u = usageAt(before[p.uid], at.At, unsampled)
			}
			if last := len(list) - 1; last < 0 || list[last].evictable() != u.evictable() || list[last].lasting() != u.lasting() {
				u.At = at.At
				list = append(list, u)
			}
		}
		out[p.uid] = list
	}
	return out
}

// mostUnsampled is the most that a pod without samples can have used: with more it would have some.
func mostUnsampled(pods map[string][]GrowthSample) (most int64) {
	if len(pods) < tracked {
		return 0
	}
	for _, list := range pods {
		if last := list[len(list)-1].total(); most == 0 || last < most {
			most = last
		}
	}
	return most
}

// usageAt is a pod's usage at a time, by its samples.
func usageAt(list []GrowthSample, at time.Time, unsampled int64) GrowthSample {
	if len(list) == 0 {
		return GrowthSample{NobodysBytes: unsampled}
	}
	later, _ := slices.BinarySearchFunc(list, at.Add(1), func(s GrowthSample, t time.Time) int { return s.At.Compare(t) })
	return list[max(0, later-1)]
}
