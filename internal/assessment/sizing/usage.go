// Package sizing recommends requests and limits of ephemeral storage for the workloads of a cluster, from what its nodes
// have seen them use. It is pure and builds on every system.
//
// A patch never lowers a request or a limit, and gives a pod its first limit only on demand: a peak says what a workload has
// needed, not what it will need.
package sizing

import (
	"time"

	"k8s.io/apimachinery/pkg/api/resource"
)

// NodeUsage is what a node knows of its workloads.
type NodeUsage struct {
	// LogBytes is what the kubelet keeps of one container's log; 0 if that is unknown or unbounded.
	LogBytes int64 `json:"logBytes,omitempty"`
	// RoomBytes is the most that its pods can have together before the kubelet evicts, if the unused images were deleted. Where
	// those are unknown, all images count. Unlike Allocatable it leaves out the host's own data. It is nil if that is unknown, or
	// if their data is on several disks.
	RoomBytes *int64 `json:"roomBytes,omitempty"`
	// Present says that the node has no cleave, and only one measurement of each pod, under a name such as "Pod shop/web-0".
	Present bool `json:"-"`
	// Workloads are keyed by names such as "Deployment shop/web".
	Workloads map[string]Usage `json:"workloads"`
}

// LogBytes computes [NodeUsage.LogBytes] from the kubelet's containerLogMaxSize and containerLogMaxFiles.
func LogBytes(maxSize string, maxFiles int32) int64 {
	size, err := resource.ParseQuantity(maxSize)
	if err != nil || maxFiles <= 0 {
		return 0
	}
	return min(bytesOf(size), most/int64(maxFiles)) * int64(maxFiles)
}

// Usage is the most that any one pod of a workload has used.
type Usage struct {
	// PeakBytes is the pod's ephemeral storage as the kubelet counts it.
	PeakBytes uint64 `json:"peakBytes"`
	// Containers are the peaks of writable layers with logs, and EmptyDirs those of the emptyDirs on disk, by name.
	Containers map[string]uint64 `json:"containers,omitempty"`
	EmptyDirs  map[string]uint64 `json:"emptyDirs,omitempty"`
	// Between FirstSeen and LastSeen, pods were observed for ObservedSeconds. All are zero for a single measurement.
	FirstSeen       time.Time `json:"firstSeen,omitzero"`
	LastSeen        time.Time `json:"lastSeen,omitzero"`
	ObservedSeconds int64     `json:"observedSeconds"`
	// Growing says that a pod's usage apart from its logs still rises, or that of a CronJob from run to run.
	Growing bool `json:"growing,omitempty"`
	// EvictedAt is when a pod was last evicted for storage.
	EvictedAt time.Time `json:"evictedAt,omitzero"`
}

// add merges what another node has seen, or what is known of another pod.
func (u *Usage) add(o Usage) {
	u.PeakBytes, u.Growing = max(u.PeakBytes, o.PeakBytes), u.Growing || o.Growing
	u.Containers, u.EmptyDirs = highest(u.Containers, o.Containers), highest(u.EmptyDirs, o.EmptyDirs)
	if u.FirstSeen.IsZero() || !o.FirstSeen.IsZero() && o.FirstSeen.Before(u.FirstSeen) {
		u.FirstSeen = o.FirstSeen
	}
	if o.LastSeen.After(u.LastSeen) {
		u.LastSeen = o.LastSeen
	}
	if o.EvictedAt.After(u.EvictedAt) {
		u.EvictedAt = o.EvictedAt
	}
	// Replicas that run side by side don't make the observation longer.
	u.ObservedSeconds = min(u.ObservedSeconds+o.ObservedSeconds, int64(u.LastSeen.Sub(u.FirstSeen)/time.Second))
}

func highest(peaks, others map[string]uint64) map[string]uint64 {
	for name, bytes := range others {
		if peaks == nil {
			peaks = map[string]uint64{}
		}
		peaks[name] = max(peaks[name], bytes)
	}
	return peaks
}

const (
	// RequestPercent and LimitPercent are a request and a limit in relation to the peak. Exceeding a limit evicts a pod, so
	// that is farther off.
	RequestPercent, LimitPercent = 120, 200
	// evictedPercent is the request after an eviction, which has kept the pod from reaching its peak.
	evictedPercent = 150
	// Typical is how long a workload has to be observed before its peak counts as typical.
	Typical = 24 * time.Hour

	step = int64(16) << 20
	// most bounds all amounts, so that their sums don't overflow.
	most = int64(1) << 50
)

// Above is a percentage of an amount, rounded up to a whole step, and at least one.
func Above(bytes uint64, percent int64) int64 {
	return max(1, (bounded(bytes)*percent/100+step-1)/step) * step
}

func bounded(bytes uint64) int64 { return int64(min(bytes, uint64(most))) }

func bytesOf(q resource.Quantity) int64 {
	if q.CmpInt64(most) > 0 {
		return most
	}
	return max(0, q.Value())
}

func quantity(bytes int64) *resource.Quantity { return resource.NewQuantity(bytes, resource.BinarySI) }
