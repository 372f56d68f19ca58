package engine

import (
	"slices"
	"time"
)

// State is what one pass leaves to the next. The zero State is that of a kubelet that has just
// started and has no history (SYN-43). A pass never changes the State that it was given.
type State struct {
	// Layout is what was detected; nil until a detection succeeds (LAY-8).
	Layout *Detected
	// Met are the thresholds that were below their value, or acting and below value and minimum
	// reclaim.
	Met []MetThreshold
	// Conditions are those that the node reports now, in the engine's order.
	Conditions []Condition
	// ConditionSeen is when a condition was last seen; entries stay for good.
	ConditionSeen map[Condition]time.Time
	// Observed is the time of the last observation of each signal that the last pass saw.
	Observed map[Signal]time.Time

	// The fields below are the options' history; the kubelet profile leaves them empty.

	// Trend has the latest observations (Forecast).
	Trend Trend `json:",omitempty"`
	// History has the last hour's usage of each filesystem, under the first of its signals (HoldFire).
	History map[Signal]History `json:",omitempty"`
	// Growth is that history as engines up to version 9 kept it. Sync converts it, and leaves it empty.
	Growth map[Signal][]GrowthSample `json:",omitempty"`
	// Gone are the pods evicted within the last hour (BreakStorms).
	Gone []Departure `json:",omitempty"`
	// Freed is space that was freed and may not be available yet (AwaitFreed).
	Freed []Freed `json:",omitempty"`
	// Refused is when a disruption budget last refused a pod's eviction, by UID.
	Refused map[string]time.Time `json:",omitempty"`
	// Waiting is ignored.
	//
	// Deprecated: every hold has an end; see [Config.TurnedAway].
	Waiting map[string]Signal `json:"-"`
}

// MetThreshold is a threshold that is met, and since when.
type MetThreshold struct {
	Threshold Threshold
	// Since is when it was first seen to be met without a break (SYN-10).
	Since time.Time
	// Acting says that its grace period is over (SYN-14).
	Acting bool
}

// Reports says whether the node reports a condition now.
func (s State) Reports(c Condition) bool { return slices.Contains(s.Conditions, c) }

// isMet says whether t was met in the last pass.
func (s State) isMet(t Threshold) bool {
	return slices.ContainsFunc(s.Met, func(m MetThreshold) bool { return m.Threshold.Same(t) })
}

// since is when t was first met without a break, now if it was not met before.
func (s State) since(t Threshold, now time.Time) time.Time {
	for _, m := range s.Met {
		if m.Threshold.Same(t) {
			return m.Since
		}
	}
	return now
}

// acting lists the thresholds that drove the last pass.
func (s State) acting() []Threshold {
	var out []Threshold
	for _, m := range s.Met {
		if m.Acting {
			out = append(out, m.Threshold)
		}
	}
	return out
}

// withoutContainerFS forgets the containerfs thresholds: another layout has other ones.
func withoutContainerFS(list []MetThreshold) []MetThreshold {
	return slices.DeleteFunc(slices.Clone(list), func(m MetThreshold) bool {
		return m.Threshold.Signal == ContainerFSAvailable || m.Threshold.Signal == ContainerFSInodesFree
	})
}
