package engine

import (
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/api/resource"
)

// mayBeSpike says that d's threshold is met, but that the kubelet may not have seen it yet, and that
// another pod than the victim has caused it, or may have: usage is attributed a moment late. A spike
// that the kubelet misses costs no pod.
func mayBeSpike(s State, d Decision, victim string, recent recentGrowth, short int64, stats podStats, layout Layout, now time.Time) bool {
	met := now.Sub(s.since(d.Threshold, now))
	if !s.isMet(d.Threshold) || met >= kubeletDelay {
		return false
	}
	if recent.spares(victim, short) && s.anotherGrew(d, layout, stats, victim, short/causeShare) {
		return true
	}
	if d.Hold != nil && d.Hold.most >= short && !recent.caused(victim, short) && slices.ContainsFunc(d.Ranking, stats.lacks) {
		return true
	}
	// Any other steady fill will not pass. Waiting would have the kubelet evict, and begin with new pods.
	speed := s.Trend.speed(d.Threshold.Signal)
	if speed*(met+time.Second).Seconds() >= float64(short) && speed*recent.seconds >= recent.lost/2 {
		return false
	}
	daemon := d.Hold != nil && d.Hold.Holds && speed > 0 && speed*recent.seconds >= recent.lost/causeShare
	if daemon || len(d.Ranking) == 1 {
		return false
	}
	// An earlier burst of the victim's does not make it the cause of this one.
	own := max(float64(short), recent.of[victim].steady*recent.seconds)
	if others := (recent.sum - recent.of[victim].mean) * recent.seconds; others >= own || recent.unexplained() >= own/causeShare {
		return true
	}
	// Space that was freed in the last seconds hides as much of a burst.
	if met >= accountsLate || d.Hold == nil {
		return false
	}
	first := d.Ranking[slices.IndexFunc(d.Ranking, func(r Ranked) bool { return !r.Critical })]
	return first.UID != victim && d.Hold.most >= short || float64(s.lostToOthers(d, layout, stats, victim, now.Add(-met))) >= own
}

// othersMayDo says that the victim's request or priority protects it, and that the shortage may end
// without it: the bytes may be those of a pod that is not measured yet, or of a layer that is being
// deleted. The kubelet, which comes last to protected pods, gets the time to try the others.
func othersMayDo(s State, d Decision, victim *Ranked, recent recentGrowth, short int64, stats podStats, now time.Time) bool {
	met := now.Sub(s.since(d.Threshold, now))
	if !s.isMet(d.Threshold) || met >= 3*kubeletDelay {
		return false
	}
	fills, burst := recent.fills(victim.UID), s.Trend.speed(d.Threshold.Signal)*(met+time.Second).Seconds() < float64(short)
	unattributed := d.Hold != nil && d.Hold.most >= short
	if unattributed && (burst || fills) && d.Hold.most >= recent.soon(victim.UID) && (!victim.Exceeds || victim.Priority > 0) {
		return true
	}
	steady := fills && recent.of[victim.UID].steady*(met.Seconds()+recent.seconds) >= float64(short)
	return slices.ContainsFunc(d.Ranking, func(r Ranked) bool {
		return !r.Critical && r.UID != victim.UID && (r.Priority < victim.Priority || !victim.Exceeds) &&
			(stats.lacks(r) && (unattributed || !steady) || !steady && burst && recent.spares(victim.UID, short) && r.Group < victim.Group)
	})
}

// endedMayDo says that pods which the kubelet evicts before the victim hold all that is short in
// [EndedLayers], or a fair share that the victim would not use up at once. That is left to the kubelet,
// which begins with pods in which nothing runs. A victim that keeps writing outgrows those layers.
func endedMayDo(d Decision, victim *Ranked, recent recentGrowth, short int64, stats podStats, layout Layout) bool {
	if counted(d.Threshold.Signal, layout)&rootFS == 0 {
		return false
	}
	var held resource.Quantity
	layers := &Pod{Volumes: []Volume{{Name: EndedLayers, Kind: EmptyDirDisk}}}
	for _, r := range d.Ranking {
		st := stats[r.UID]
		if st != nil && !r.Critical && r.UID != victim.UID && (len(st.Containers) == 0 || r.Group < victim.Group || r.Priority < victim.Priority || !victim.Exceeds) {
			held.Add(diskUsage(layers, st, volumes, d.Threshold.Signal.Resource()))
		}
	}
	return held.CmpInt64(min(short, max(short/causeShare, recent.soon(victim.UID)))) > 0
}

// lacks says that a pod has a container without figures: it has just started, or does not run.
func (stats podStats) lacks(r Ranked) bool {
	st := stats[r.UID]
	return st == nil || slices.ContainsFunc(r.pod.Containers, func(c Container) bool {
		return !slices.ContainsFunc(st.Containers, func(has ContainerStats) bool { return has.Name == c.Name && has.RootFS != nil })
	})
}

// lostToOthers is what the filesystem of d's threshold has lost since its last sample before a time,
// beyond what one of the ranked pods has written.
func (s State) lostToOthers(d Decision, layout Layout, stats podStats, uid string, before time.Time) int64 {
	signal := d.Threshold.Signal
	disk, _ := recentSamples(s.Growth[recentKey(signal, layout, "")], before)
	trend := s.Trend[signal]
	if len(disk) == 0 || len(trend) == 0 || stats[uid] == nil {
		return 0
	}
	last, pod := len(disk)-1, d.Ranking[slices.IndexFunc(d.Ranking, func(r Ranked) bool { return r.UID == uid })].pod
	used := diskUsage(pod, stats[uid], counted(signal, layout), signal.Resource())
	had := usageAt(disk, s.Growth[recentKey(signal, layout, uid)])[last].NobodysBytes
	return more(more(disk[last].AvailableBytes, trend[len(trend)-1].Available), used.Value()-had)
}

// anotherGrew says whether a ranked pod other than uid has grown by more than least since its last
// sample, which is from before the threshold was met.
func (s State) anotherGrew(d Decision, layout Layout, stats podStats, uid string, least int64) bool {
	return slices.ContainsFunc(d.Ranking, func(r Ranked) bool {
		_, sinceLast := s.grown(d.Threshold.Signal, layout, r, stats)
		return r.UID != uid && sinceLast > least
	})
}
