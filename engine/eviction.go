package engine

import (
	"slices"
	"time"

	"github.com/cleave-cri/cleave/internal/policy"
)

const (
	// reserveShare says that 0.5 % of a filesystem, up to the margin, is kept from data that stays.
	reserveShare = 200
	// waitedGraceSeconds is the longest grace period that fits into the kubelet's wait.
	waitedGraceSeconds = 8
	// volumeLag is how old the kubelet's figures of volumes may be (ACC-12).
	volumeLag = 2 * time.Minute
)

// eviction describes a victim: below how much free space it goes, and what becomes of its replacement.
func (s *selection) eviction(cause Grower, victim Ranked) Eviction {
	pod := victim.pod
	kubeletEvicts := s.isWatched() && !cause.Lasting
	withPressure := kubeletEvicts && s.needsPressure(pod)

	threshold := s.Threshold
	stopAt := s.stopAt(cause)
	early := s.config.Options.Forecast && stopAt > s.Line && !withPressure
	if early {
		threshold = lineAt(threshold.Signal, stopAt)
	}
	urgent := early || !kubeletEvicts || s.isAboutToFill()

	e := s.config.evict(pod, threshold, s.stats[pod.UID], s.observed())
	e.WithPressure = withPressure
	e.InPass = withPressure || !urgent
	passCostsNoOtherPod := s.mayBeSpike() || s.kubeletPrefers(victim)
	e.Deferred = e.InPass && s.Threshold.Hard() && passCostsNoOtherPod
	e.Divert = pod.Owner != "" && !pod.Pinned
	e.HoldReplacement = s.holdsReplacement(cause, victim)
	if cause.Lasting {
		e.Subject = LastingData(threshold.Signal, s.layout)
	} else {
		e.WithinRequest = !victim.Exceeds && victim.Over.Sign() < 0
	}
	kubeletPicksAnother := s.ranking[0].UID != pod.UID || s.config.KubeletLag > 0
	if kubeletPicksAnother {
		e.GraceSeconds = pod.graceWhileKubeletWaits(e.GraceSeconds)
	}
	return *e
}

// stopAt is the free space at which a cause has to be stopped: before the disk is full, or, if its data stays, before
// the kubelet's highest threshold.
func (s *selection) stopAt(cause Grower) int64 {
	untilStopped := cause.within(stopTime)
	if !cause.Lasting {
		return untilStopped
	}
	withMargin, _ := Line(s.config.Thresholds, s.Threshold.Signal, s.layout, s.seen)
	highest := max(s.Line, withMargin-s.margin())
	reserve := min(s.Capacity/reserveShare, s.margin(), cause.within(lookAhead))
	return highest + reserve + untilStopped
}

// isWatched reports whether the kubelet evicts at the threshold.
func (s *selection) isWatched() bool {
	if s.Own {
		return false
	}
	signal := s.Threshold.Signal
	return s.layout.Together(signal, NodeFSAvailable) || s.layout.Together(signal, ImageFSAvailable)
}

// isAboutToFill reports whether the disk is full before an eviction that begins any later has ended. A fast writer is
// below the threshold before it has a rate. The write that has crossed the threshold may be one file, and does not count.
func (s *selection) isAboutToFill() bool {
	below := s.sinceCrossing()[1:].last(stopTime)
	rate := max(float64(s.Rate), below.perSecond(below.lost()))
	usable := s.Available - s.margin()/trackedShare
	return float64(usable) < rate*EvictionLead.Seconds()
}

// mayBeSpike reports whether the disk has crossed the threshold in the last seconds, and has stopped filling.
func (s *selection) mayBeSpike() bool {
	h := s.sinceCrossing()
	justCrossed := h[0].Available >= s.Line && s.in.Now.Sub(h[1].At) < policy.PassWithin
	return justCrossed && s.history.last(stopTime).lost() <= s.margin()/trackedShare
}

// kubeletPrefers reports whether the kubelet would evict the victim before other pods, even with its old figures of volumes.
// An eviction by cleave could cost one of those: an ended pod leaves the kubelet's ranking before its space is free.
func (s *selection) kubeletPrefers(victim Ranked) bool {
	if len(s.ranking) < 2 || s.ranking[0].UID != victim.UID {
		return false
	}
	var unseen int64
	if stats := s.stats[victim.UID]; stats != nil {
		signal := s.Threshold.Signal
		inVolumes := diskUsage(victim.pod, stats, counted(signal, s.layout)&volumes, signal.Resource())
		grown := s.history.last(volumeLag).growthOf(PodGrower, victim.UID).Grown
		unseen = min(inVolumes.Value(), max(grown, 0))
	}
	return compareUsage(victim.changedBy(-unseen), &s.ranking[1]) <= 0
}

// needsPressure is [Eviction.WithPressure]: the shortage has returned, or the eviction only replaces one of the kubelet.
func (s *selection) needsPressure(pod *Pod) bool {
	if s.config.KubeletLag > 0 {
		return true
	}
	// For a soft threshold the node has had pressure all along, and pressure can't move a pinned pod.
	if !s.Threshold.Hard() || pod.Pinned {
		return false
	}
	anyPodRecently := slices.ContainsFunc(s.state.Gone, func(d Departure) bool {
		return d.UID != pod.UID && s.in.Now.Sub(d.At) < s.config.TransitionPeriod
	})
	return anyPodRecently || s.ownerLostPod(pod)
}

// ownerLostPod reports whether another pod of the same controller was evicted within the hour.
func (s *selection) ownerLostPod(pod *Pod) bool {
	return pod.Owner != "" && slices.ContainsFunc(s.state.Gone, func(d Departure) bool { return d.UID != pod.UID && d.Owner == pod.Owner })
}

// holdsReplacement is [Eviction.HoldReplacement]: the replacement is likely to fill the disk again within the transition
// period. In mode crio a pinned one is held as the kubelet would have refused it.
func (s *selection) holdsReplacement(cause Grower, victim Ranked) bool {
	pod := victim.pod
	if pod.Owner == "" {
		return false
	}
	if pod.Pinned && s.config.KubeletLag > 0 {
		return true
	}
	recently := s.history.last(s.config.TransitionPeriod).growthOf(PodGrower, pod.UID)
	writesFast := 2*recently.Grown > s.frees(victim)
	return writesFast || cause.Lasting || s.ownerLostPod(pod)
}

// graceWhileKubeletWaits shortens the grace period of a pod that has to end before the kubelet evicts another.
func (p *Pod) graceWhileKubeletWaits(seconds int64) int64 {
	if !p.serves() {
		return min(seconds, 1) // it must not exit with 0 and count as done
	}
	return min(seconds, waitedGraceSeconds)
}
