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

// WithoutRecent is s without the pods' usage of the last seconds, which is not worth saving.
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
	if base, ok := recentBase(growth[disk], in.Now); ok {
		from = base.At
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
	if len(pods) == 0 && len(in.Summary.Pods) > 0 {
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

// recentBase is the sample that growth is measured from; false if there is none.
func recentBase(list []GrowthSample, now time.Time) (base GrowthSample, ok bool) {
	for _, s := range list {
		if age := now.Sub(s.At); age > 0 && age <= recentMaxAge && (!ok || age >= recentSpan) {
			base, ok = s, true
		}
	}
	return base, ok
}

// recentGrowth is what the pods have written on a filesystem in the last seconds. Its zero value
// says that none is known to write.
type recentGrowth struct {
	// of is the growth by UID, without pods that have not grown.
	of map[string]int64
	// base is the filesystem's sample from the beginning of that time.
	base GrowthSample
}

func (s State) recentGrowth(signal Signal, layout Layout, pods []Ranked, stats podStats, now time.Time) recentGrowth {
	base, ok := recentBase(s.Growth[recentKey(signal, layout, "")], now)
	if !ok {
		return recentGrowth{}
	}
	g := recentGrowth{of: map[string]int64{}, base: base}
	for _, r := range pods {
		if stats[r.UID] == nil {
			continue
		}
		had := base.NobodysBytes
		for _, sample := range s.Growth[recentKey(signal, layout, r.UID)] {
			if sample.At.Equal(base.At) {
				had = sample.NobodysBytes
			}
		}
		if used := diskUsage(r.pod, stats[r.UID], counted(signal, layout), signal.Resource()); used.Value() > had {
			g.of[r.UID] = used.Value() - had
		}
	}
	return g
}

// speed is what a pod has written in a second.
func (g recentGrowth) speed(uid string, now time.Time) float64 {
	return float64(g.of[uid]) / now.Sub(g.base.At).Seconds()
}

// fills says whether a pod is among those that fill the filesystem now: pods have written a fair
// share of what it has lost, and this one a fair share of what the fastest has.
func (g recentGrowth) fills(uid string, available int64) bool {
	var all, most float64
	for _, grown := range g.of {
		all, most = all+float64(grown), max(most, float64(grown))
	}
	return g.of[uid] > 0 && float64(g.of[uid]) >= most/causeShare && all >= (float64(g.base.AvailableBytes)-float64(available))/causeShare
}
