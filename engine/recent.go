package engine

import (
	"maps"
	"slices"
	"strings"
	"time"
)

// Samples that are seconds apart tell a pod that is writing from one that has written. They are kept
// in State.Growth, under keys that begin with recentPrefix.
const (
	recentPrefix = "recent "
	// recentApart is the shortest time between two samples.
	recentApart = 2500 * time.Millisecond
	// recentSpan is the time over which growth is measured: from the newest sample that is at least
	// this old. It is longer than the pauses of a writer that works in bursts.
	recentSpan = 5 * time.Second
	// recentMaxAge is the age at which a sample says nothing about the present.
	recentMaxAge = 30 * time.Second
)

// recentKey is the key of a pod's samples. Without a UID it is that of the filesystem's, which have
// the available space, and the most that a pod without a sample of that moment has used.
func recentKey(signal Signal, layout Layout, uid string) Signal {
	return recentPrefix + growthKey(signal, layout, uid)
}

// WithoutRecent is s without the pods' usage of the last seconds, which changes with almost each pass.
func (s State) WithoutRecent() State {
	s.Growth = maps.Clone(s.Growth)
	maps.DeleteFunc(s.Growth, func(key Signal, _ []GrowthSample) bool { return strings.HasPrefix(string(key), recentPrefix) })
	return s
}

// withRecent is s with the present usage of pods on each filesystem.
func (s State) withRecent(layout Layout, seen Observations, in Input, stats podStats) State {
	growth := map[Signal][]GrowthSample{}
	maps.Copy(growth, s.Growth)
	for _, signal := range slices.Sorted(maps.Keys(seen)) {
		if signal.disk(layout) != "" {
			rememberRecent(growth, signal, layout, seen[signal].Available, in, stats)
		}
	}
	if len(growth) > 0 {
		s.Growth = growth
	}
	return s
}

// rememberRecent samples the largest pods on the filesystem of a signal, and drops the samples that
// are no longer needed.
func rememberRecent(growth map[Signal][]GrowthSample, signal Signal, layout Layout, available int64, in Input, stats podStats) {
	disk := recentKey(signal, layout, "")
	if list := growth[disk]; len(list) > 0 && in.Now.Sub(list[len(list)-1].At).Abs() < recentApart {
		return
	}
	from := in.Now
	if needed, _ := recentSamples(growth[disk], in.Now); len(needed) > 0 {
		from = needed[0].At
	}
	for key, list := range growth {
		if !strings.HasPrefix(string(key), string(disk)) {
			continue
		}
		growth[key] = slices.DeleteFunc(slices.Clone(list), func(s GrowthSample) bool { return s.At.Before(from) || !s.At.Before(in.Now) })
		if len(growth[key]) == 0 {
			delete(growth, key)
		}
	}
	pods := largestPods(signal, layout, in.Pods, stats)
	if len(pods) == 0 && len(stats) > 0 {
		return // the pods are not known now; later all their usage would pass for growth
	}
	all := GrowthSample{At: in.Now, AvailableBytes: available}
	if len(pods) == largest {
		all.NobodysBytes = pods[largest-1].used
	}
	growth[disk] = append(growth[disk], all)
	for _, p := range pods {
		key := recentKey(signal, layout, p.uid)
		growth[key] = append(growth[key], GrowthSample{At: in.Now, NobodysBytes: p.used})
	}
}

// recentSamples are those of a filesystem's samples that count now. Growth is measured from the one
// at index base; there is at most one before it.
func recentSamples(list []GrowthSample, now time.Time) (_ []GrowthSample, base int) {
	list = slices.DeleteFunc(slices.Clone(list), func(s GrowthSample) bool { return !s.At.Before(now) || now.Sub(s.At) > recentMaxAge })
	for i, s := range list {
		if now.Sub(s.At) >= recentSpan {
			base = i
		}
	}
	return list[max(0, base-1):], min(base, 1)
}

// recentGrowth is what the pods have written on a filesystem in the last seconds. Its zero value
// says that none is known to write.
type recentGrowth struct {
	// of has the pods that have grown, by UID.
	of map[string]podGrowth
	// fastest is the highest steady speed of these, steady and sum are the steady and the mean
	// speed of all together.
	fastest, steady, sum float64
	// lost is by how much less is available than at the beginning of that time, seconds its length.
	lost, seconds float64
}

// podGrowth has a pod's speeds, in the signal's unit per second.
type podGrowth struct {
	mean float64
	// steady is the mean, but at most twice the second highest speed between two samples: one burst has
	// none.
	steady float64
}

func (s State) recentGrowth(signal Signal, layout Layout, available int64, pods []Ranked, stats podStats, now time.Time) recentGrowth {
	disk, base := recentSamples(s.Growth[recentKey(signal, layout, "")], now)
	if len(disk) == 0 {
		return recentGrowth{}
	}
	g := recentGrowth{of: map[string]podGrowth{}, lost: float64(disk[base].AvailableBytes) - float64(available), seconds: now.Sub(disk[base].At).Seconds()}
	for _, r := range pods {
		if stats[r.UID] == nil {
			continue
		}
		used := diskUsage(r.pod, stats[r.UID], counted(signal, layout), signal.Resource())
		series := usageAt(disk, s.Growth[recentKey(signal, layout, r.UID)])
		if mean := (float64(used.Value()) - float64(series[base].NobodysBytes)) / g.seconds; mean > 0 {
			steady := min(mean, 2*secondSpeed(append(series, GrowthSample{At: now, NobodysBytes: used.Value()})))
			g.of[r.UID] = podGrowth{mean: mean, steady: steady}
			g.fastest, g.steady, g.sum = max(g.fastest, steady), g.steady+steady, g.sum+mean
		}
	}
	return g
}

// usageAt is a pod's usage at the time of each of its filesystem's samples.
func usageAt(disk, pod []GrowthSample) []GrowthSample {
	series := slices.Clone(disk)
	for i, at := range series {
		if own := slices.IndexFunc(pod, func(s GrowthSample) bool { return s.At.Equal(at.At) }); own >= 0 {
			series[i] = pod[own]
		}
	}
	return series
}

// secondSpeed is the second highest speed between two samples in a row. Usage is measured about
// once a second, so no interval counts as shorter.
func secondSpeed(series []GrowthSample) float64 {
	var first, second float64
	for i := 1; i < len(series); i++ {
		speed := (float64(series[i].NobodysBytes) - float64(series[i-1].NobodysBytes)) / max(1, series[i].At.Sub(series[i-1].At).Seconds())
		first, second = max(first, speed), max(second, min(first, speed))
	}
	return second
}

// writes says whether a pod has written a fair share of what the fastest steady writer has.
func (g recentGrowth) writes(uid string) bool {
	return g.of[uid].mean > 0 && g.of[uid].mean >= g.fastest/causeShare
}

// fills says whether a pod is about to fill the filesystem whatever others do: it writes steadily,
// about as fast as the fastest, and steady writers account for a fair share of what was lost.
func (g recentGrowth) fills(uid string) bool {
	return g.fastest > 0 && g.of[uid].steady >= g.fastest*3/4 && g.steady*g.seconds >= g.lost/causeShare
}

// soon is what a pod writes at its steady speed until the kubelet looks again.
func (g recentGrowth) soon(uid string) int64 {
	return truncate(g.of[uid].steady * kubeletDelay.Seconds())
}

// unexplained is what the filesystem has lost beyond the growth of pods.
func (g recentGrowth) unexplained() float64 { return g.lost - g.sum*g.seconds }

// caused says that a pod is known to have caused a shortage of this size, steadily or at once.
func (g recentGrowth) caused(uid string, short int64) bool {
	return g.fills(uid) || g.of[uid].mean*g.seconds >= float64(short) && g.unexplained() < float64(short)
}

// spares says that a pod is known not to have caused a shortage of this size.
func (g recentGrowth) spares(uid string, short int64) bool {
	return g.of != nil && (!g.writes(uid) || g.of[uid].mean*g.seconds < max(float64(short), g.unexplained())/causeShare)
}
