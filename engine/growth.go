package engine

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"strings"
	"time"
)

// How much of pods' own growth is remembered: some two minutes, of the pods that use most on each
// filesystem. The others use too little to fill it.
const (
	largest    = 10
	podSamples = 5
)

// A pod that has just written what its disk loses in fillsAfter is what fills it, and is expected to
// go on at that speed for a minute.
const fillsAfter = 3 * time.Second

// beforeUID separates a filesystem from a pod's UID in a key.
const beforeUID = " of "

// growthKey is the key of a pod's share of a filesystem in the remembered growth, beside the
// signals.
func growthKey(t Signal, layout Layout, uid string) Signal {
	return Signal(growthPrefix(t, layout) + uid)
}

func growthPrefix(t Signal, layout Layout) string {
	return t.disk(layout) + " " + string(t.Resource()) + beforeUID
}

// podShare is what a pod uses of a filesystem.
type podShare struct {
	uid  string
	used int64
}

// largestPods are the pods that use most on the filesystem of a signal and may be evicted, the
// largest first.
func largestPods(signal Signal, layout Layout, pods []Pod, stats podStats) (list []podShare) {
	for i := range pods {
		if st := stats[pods[i].UID]; st != nil && !pods[i].Critical() {
			used := diskUsage(&pods[i], st, counted(signal, layout), signal.Resource())
			list = append(list, podShare{pods[i].UID, used.Value()})
		}
	}
	slices.SortFunc(list, func(a, b podShare) int { return cmp.Or(cmp.Compare(b.used, a.used), cmp.Compare(a.uid, b.uid)) })
	return list[:min(len(list), largest)]
}

// rememberPods samples the usage of the largest pods on the filesystem of a signal.
func (c Config) rememberPods(growth map[Signal][]GrowthSample, signal Signal, layout Layout, in Input, stats podStats) {
	list := largestPods(signal, layout, in.Pods, stats)
	maps.DeleteFunc(growth, func(key Signal, _ []GrowthSample) bool {
		uid, ofPod := strings.CutPrefix(string(key), growthPrefix(signal, layout))
		return ofPod && !slices.ContainsFunc(list, func(s podShare) bool { return s.uid == uid })
	})
	for _, s := range list {
		key := growthKey(signal, layout, s.uid)
		before := growth[key]
		if len(before) > 0 && !in.Now.After(before[len(before)-1].At) {
			continue // sampled by another signal of the same filesystem
		}
		growth[key] = append(slices.Clone(before[max(0, len(before)+1-podSamples):]), GrowthSample{At: in.Now, NobodysBytes: s.used})
	}
}

// expectedGrowth is what each of the pods will have written on the filesystem of t after the time
// ahead, if it continues as observed. It is 0 for all but the first pod that is writing now, and for
// that one, too, while it is within its request.
func (c Config) expectedGrowth(s State, t Threshold, layout Layout, pods []*Ranked, stats podStats, recent recentGrowth, now time.Time, ahead time.Duration) []int64 {
	known, least := 0, int64(math.MaxInt64)
	for key, list := range s.Growth {
		if strings.HasPrefix(string(key), growthPrefix(t.Signal, layout)) {
			known, least = known+1, min(least, list[0].NobodysBytes)
		}
	}
	out := make([]int64, len(pods))
	// The kubelet would evict that one. What pods behind it will write must not count against them.
	i := slices.IndexFunc(pods, func(r *Ranked) bool { return recent.writes(r.UID) })
	if i < 0 || !pods[i].Exceeds {
		return out
	}
	r, steady := pods[i], recent.of[pods[i].UID].steady
	used := diskUsage(r.pod, stats[r.UID], counted(t.Signal, layout), t.Signal.Resource())
	had, since := int64(0), respites[0]
	list := s.Growth[growthKey(t.Signal, layout, r.UID)]
	switch {
	case len(list) > 0:
		had, since = list[0].NobodysBytes, max(time.Second, now.Sub(list[0].At))
	case known >= largest:
		had = least // it used no more, or it would have been sampled
	}
	mean := float64(max(0, used.Value()-had)) * min(1, ahead.Seconds()/since.Seconds())
	out[i] = truncate(min(mean, 2*steady*ahead.Seconds()))
	// A mean over minutes hides a writer that has just begun.
	if speed := s.Trend.speed(t.Signal); steady*recent.seconds >= speed*fillsAfter.Seconds() {
		out[i] += truncate(min(speed*min(ahead, time.Minute).Seconds(), math.MaxInt64/4))
	}
	return out
}

// lowerPriorityGrew says whether a pod that ranks ahead of the victim by its priority has taken, in the
// last minutes, a fair share of what is about to be written.
func (s State) lowerPriorityGrew(d Decision, layout Layout, stats podStats, victim *Ranked) bool {
	return slices.ContainsFunc(d.Ranking, func(r Ranked) bool {
		sinceFirst, _ := s.grown(d.Threshold.Signal, layout, r, stats)
		return r.Exceeds && r.Priority < victim.Priority && sinceFirst > s.Trend.ahead(d.Threshold.Signal)/causeShare
	})
}

// grown is by how much a pod has grown since the first and since the last of its samples. Without a
// sample all its usage counts as growth.
func (s State) grown(signal Signal, layout Layout, r Ranked, stats podStats) (sinceFirst, sinceLast int64) {
	if stats[r.UID] == nil {
		return 0, 0
	}
	used := diskUsage(r.pod, stats[r.UID], counted(signal, layout), signal.Resource())
	list := s.Growth[growthKey(signal, layout, r.UID)]
	if len(list) == 0 {
		return used.Value(), used.Value()
	}
	return used.Value() - list[0].NobodysBytes, used.Value() - list[len(list)-1].NobodysBytes
}
