package engine

import "time"

// Config is how a node's decisions are set up. It stays the same from pass to pass, while State
// changes.
type Config struct {
	// Thresholds in the engine's order, as Parse returns them.
	Thresholds []Threshold
	// TransitionPeriod is how long a condition stays after it was last seen; the kubelet's default
	// is 5m. With 0 none is ever reported (SYN-13).
	TransitionPeriod time.Duration
	// MaxPodGraceSeconds bounds the grace period of pods that a soft threshold evicts; the
	// kubelet's default is 0.
	MaxPodGraceSeconds int64
	// LimitIsolation evicts pods that are above their local storage limits;
	// localStorageCapacityIsolation, on by default in the kubelet.
	LimitIsolation bool
	// NoSeparateDiskGC is the kubelet's gate KubeletSeparateDiskGC turned off (LAY-14).
	NoSeparateDiskGC bool
	// MemoryVolumesByKernel is the kubelet's gate InPlacePodVerticalScalingMemoryBackedVolumes
	// turned on: the size of emptyDirs in memory is then no longer checked (LSE-5).
	MemoryVolumesByKernel bool
	// HoldShare is the unattributed share of growth above which the option HoldFire holds fire; 0
	// for the default, 0.5.
	HoldShare float64
	// HoldFloor is the share of the hard threshold below which neither HoldFire nor a back-off
	// holds any more; 0 for the default, 0.5.
	HoldFloor float64
	// OwnerPerHour is how many pods of one owner, PerHour how many in all may be evicted within an
	// hour under the option BreakStorms; 0 for the defaults, 4 and 30. cleave's policy has only PerHour, and no BackOff.
	OwnerPerHour, PerHour int
	// BackOff is how long an owner's pods are spared after one was evicted; each further eviction
	// within the hour doubles it. 0 for the default, 1m.
	BackOff time.Duration
	// FreedWait is how long the option AwaitFreed waits for freed space; 0 for the default, 30s.
	FreedWait time.Duration
	// Horizon is how far the option Forecast looks; 0 for the default, 1m.
	Horizon time.Duration
	// SpareLastingData evicts no pod for its [LastingData].
	SpareLastingData bool `json:",omitempty"`
	// KubeletLag, unless 0, leaves evictions to a kubelet whose figures of pods are up to that old (KSS-24), except
	// where it may evict another pod than with current ones. The victim is then the kubelet's by current figures,
	// cause or not. Its eviction replaces one of the kubelet, so it has no limit.
	KubeletLag time.Duration `json:",omitempty"`
	// Options are the improvements on the kubelet.
	Options Options
}
