package engine

import (
	"slices"
	"time"
)

// bar says why a cause is not evicted; nil if it may be.
func (s *selection) bar(cause Grower, pod Ranked) *Bar {
	if why := s.protection(cause, pod); why != "" {
		return &Bar{UID: pod.UID, Owner: pod.pod.Owner, Why: why}
	}
	return s.config.nodeLimit(s.state, pod.UID, pod.pod.Owner)
}

// protection is empty for a cause that has none.
func (s *selection) protection(cause Grower, pod Ranked) Bound {
	budgetCounts := cause.Lasting || !s.Threshold.Hard()
	switch {
	case pod.Critical:
		return CriticalPod
	case budgetCounts && s.state.refuses(pod.UID, s.in.Now):
		return DisruptionBudget
	case cause.Lasting:
		return s.lastingProtection(cause, pod)
	default:
		return s.rankProtection(cause, pod)
	}
}

// outranks reports whether its request or its priority protects r more than another pod, whatever their sizes.
func (r Ranked) outranks(other Ranked) bool {
	if r.Exceeds != other.Exceeds {
		return other.Exceeds
	}
	return r.Priority > other.Priority
}

// frees is what a pod's eviction frees, which may be more than the kubelet counts.
func (s *selection) frees(pod Ranked) int64 {
	return max(pod.Usage.Value(), s.history.now().Pods[pod.UID].Evictable)
}

// rankProtection spares a cause if the pods ranked ahead of it would free enough: the shortfall, plus what the cause
// writes while they stop. A kubelet with true figures would not get to it.
func (s *selection) rankProtection(cause Grower, pod Ranked) Bound {
	why := HigherPriority
	meanwhile := cause.within(stopTime)
	if !pod.Exceeds {
		why = WithinRequest
		meanwhile = min(meanwhile, -pod.Over.Value())
	}
	needed := max(s.Line-s.Available, 1) + meanwhile
	over := s.overAtThreshold(cause, pod)
	for _, ahead := range s.ranking {
		if !pod.outranks(ahead) {
			if ahead.Over.Value() <= over {
				break
			}
			why = OthersHoldMore
		}
		needed -= s.frees(ahead)
		if needed <= 0 {
			return why
		}
	}
	return ""
}

// overAtThreshold is how much a cause will have above its request when the disk meets the threshold. Where the kubelet
// evicts no pod, the cause would go on beyond that.
func (s *selection) overAtThreshold(cause Grower, pod Ranked) int64 {
	uncounted := s.frees(pod) - pod.Usage.Value()
	growth := min(more(s.Available, s.Line), cause.within(historySpan))
	if !s.isWatched() {
		growth += cause.within(time.Minute)
	}
	return pod.Over.Value() + uncounted + growth
}

// lastingProtection spares a cause whose data stays, unless it is an ordinary pod that still takes most of the space.
func (s *selection) lastingProtection(cause Grower, pod Ranked) Bound {
	switch {
	case s.config.SpareLastingData:
		return SparedData
	case pod.Priority > s.usualPriority(pod.UID):
		return HigherPriority
	case !s.isMainWriter(cause):
		return FreesNothing
	default:
		return ""
	}
}

// usualPriority is the median priority of all pods but one. A storage system's own pods may be most of those on a node,
// so it is at most the lowest priority, or 0.
func (s *selection) usualPriority(exceptUID string) int32 {
	var others []int32
	for _, other := range s.ranking {
		if other.UID != exceptUID {
			others = append(others, other.Priority)
		}
	}
	if len(others) == 0 {
		return 0
	}
	slices.Sort(others)
	median := others[(len(others)-1)/2]
	return min(median, max(others[0], 0))
}

// isMainWriter reports whether a cause has grown most of all pods, and still leads the writing.
func (s *selection) isMainWriter(cause Grower) bool {
	if cause.Rate == 0 {
		return false
	}
	if slices.ContainsFunc(s.Causes, func(other Grower) bool { return other.Kind == PodGrower && other.Grown > cause.Grown }) {
		return false
	}
	leads := func(h History) bool { return slices.ContainsFunc(h.leaders(s.in.Pods, 0), cause.is) }
	return leads(s.history.lastRoom(s.margin())) || leads(s.history.last(writingSpan))
}
