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

// growthKey is the key of a pod's share of a filesystem in the remembered growth, beside the
// signals.
func growthKey(t Signal, layout Layout, uid string) Signal {
	return Signal(growthPrefix(t, layout) + uid)
}

func growthPrefix(t Signal, layout Layout) string {
	return t.disk(layout) + " " + string(t.Resource()) + " of "
}

// rememberPods samples the usage of the largest pods on the filesystem of a signal.
func (c Config) rememberPods(growth map[Signal][]GrowthSample, signal Signal, layout Layout, in Input, stats podStats) {
	type share struct {
		key  Signal
		used int64
	}
	var list []share
	for i := range in.Pods {
		if st := stats[in.Pods[i].UID]; st != nil && !in.Pods[i].Critical() {
			used := diskUsage(&in.Pods[i], st, counted(signal, layout), signal.Resource())
			list = append(list, share{growthKey(signal, layout, in.Pods[i].UID), used.Value()})
		}
	}
	slices.SortFunc(list, func(a, b share) int { return cmp.Or(cmp.Compare(b.used, a.used), cmp.Compare(a.key, b.key)) })
	list = list[:min(len(list), largest)]
	prefix := growthPrefix(signal, layout)
	maps.DeleteFunc(growth, func(key Signal, _ []GrowthSample) bool {
		return strings.HasPrefix(string(key), prefix) && !slices.ContainsFunc(list, func(s share) bool { return s.key == key })
	})
	for _, s := range list {
		before := growth[s.key]
		if len(before) > 0 && !in.Now.After(before[len(before)-1].At) {
			continue // sampled by another signal of the same filesystem
		}
		growth[s.key] = append(slices.Clone(before[max(0, len(before)+1-podSamples):]), GrowthSample{At: in.Now, NobodysBytes: s.used})
	}
}

// expectedGrowth is what each of the pods will have written on the filesystem of t after the time
// ahead, if it continues as observed.
func (c Config) expectedGrowth(s State, t Threshold, layout Layout, pods []*Ranked, stats podStats, now time.Time, ahead time.Duration) []int64 {
	known, least := 0, int64(math.MaxInt64)
	for key, list := range s.Growth {
		if strings.HasPrefix(string(key), growthPrefix(t.Signal, layout)) {
			known, least = known+1, min(least, list[0].NobodysBytes)
		}
	}
	out := make([]int64, len(pods))
	if known == 0 {
		return out // no pod was sampled
	}
	speed := s.Trend.speed(t.Signal)
	for i, r := range pods {
		st := stats[r.UID]
		if st == nil {
			continue
		}
		used := diskUsage(r.pod, st, counted(t.Signal, layout), t.Signal.Resource())
		had, since := int64(0), respites[0]
		list := s.Growth[growthKey(t.Signal, layout, r.UID)]
		switch {
		case len(list) > 0:
			had, since = list[0].NobodysBytes, max(time.Second, now.Sub(list[0].At))
		case known >= largest:
			had = least // it used no more, or it would have been sampled
		}
		out[i] = truncate(float64(max(0, used.Value()-had)) * min(1, ahead.Seconds()/since.Seconds()))
		// A mean over minutes hides a writer that has just begun.
		before, ok := sampledBefore(list, now.Add(-fillsAfter))
		if !ok {
			before = had
		}
		if float64(used.Value()-before) >= speed*fillsAfter.Seconds() {
			out[i] += truncate(min(speed*min(ahead, time.Minute).Seconds(), math.MaxInt64/4))
		}
	}
	return out
}

// sampledBefore is what a pod used in its last sample up to a time.
func sampledBefore(list []GrowthSample, at time.Time) (used int64, ok bool) {
	for _, sample := range slices.Backward(list) {
		if !sample.At.After(at) {
			return sample.NobodysBytes, true
		}
	}
	return 0, false
}

// leastSampled is the least that a pod has used in its samples; 0 without any.
func leastSampled(list []GrowthSample) int64 {
	if len(list) == 0 {
		return 0
	}
	return slices.MinFunc(list, func(a, b GrowthSample) int { return cmp.Compare(a.NobodysBytes, b.NobodysBytes) }).NobodysBytes
}
