// Package kubelet reads the settings that the node's kubelet really runs with: the arguments of its
// process, the file and the drop-ins that they name, and the kubelet's own defaults, combined as
// the kubelet does. For a kubelet inside k3s or microk8s it works out the arguments from that
// program's files. It also has the checks of `cleave doctor` for them. It changes nothing, and runs
// nothing but the kubelet's program for its version (AskVersion). Of this module it imports only
// doctor, config/strict, internal/lib/shell and systemd/install/endpoint.
//
// It has its own parser for the keys that it needs, based on yaml nodes: the kubelet's types
// (k8s.io/kubelet) would bring in the whole Kubernetes API, and have no line numbers.
// integration/kubeletoracle compares the result with the kubelet's own code.
//
// Facts about the kubelet are from the code of v1.37.2, and were compared with it. Names such as
// THR-14 are rules (docs/rules.md); docs/kubelet.md has those that users encounter.
package kubelet

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"
)

// Settings are the settings that a kubelet runs with. It is a plain value.
//
// They are read after the kubelet was started. If a file was changed since, the kubelet still runs
// with the old content: see ChangedSince.
type Settings struct {
	// PID is the process ID in this process's PID namespace.
	PID int
	// StartTicks is when the process started, in 1/100 s since boot (proc(5), starttime): together
	// with PID it identifies one process uniquely.
	StartTicks uint64
	// Started is StartTicks as a time of day, exact to about a second.
	Started time.Time
	// Program is the program that the kubelet is part of; empty if it has a process of its own.
	Program Program
	// Version is the kubelet's version, as far as its program contains it.
	Version Version
	// Sources are the files that were read, in the order of their precedence.
	Sources []Source
	// UnknownFlags are flags that kubelet v1.37 does not have, except for harmless ones of earlier
	// versions. Their effect is unknown.
	UnknownFlags []string

	// RuntimeEndpoint is containerRuntimeEndpoint, as written: its text alone decides about the
	// stats provider (KSS-1).
	RuntimeEndpoint Setting[string]
	// ImageEndpoint is imageServiceEndpoint; empty means RuntimeEndpoint.
	ImageEndpoint Setting[string]
	// RootDir is --root-dir, whose filesystem is nodefs (OBS-3); absolute.
	RootDir Setting[string]
	// PodLogsDir is podLogsDir.
	PodLogsDir Setting[string]
	// StaticPodPath is staticPodPath; empty means that there are none.
	StaticPodPath Setting[string]

	// Address, Port and ReadOnlyPort are the addresses of the kubelet's own server: address, port
	// with TLS, readOnlyPort without; 0 means no port. Without a file of --config the read-only
	// port is 10255.
	Address      Setting[string]
	Port         Setting[int32]
	ReadOnlyPort Setting[int32]
	// Kubeconfig is --kubeconfig; absolute, empty if there is none.
	Kubeconfig Setting[string]

	// EvictionHard is evictionHard after defaulting (THR-14, THR-15): signal to threshold, as text.
	// It is not set if the kubelet has none.
	EvictionHard Map[string]
	// EvictionSoft, EvictionSoftGracePeriod and EvictionMinimumReclaim are the settings of those
	// names.
	EvictionSoft            Map[string]
	EvictionSoftGracePeriod Map[string]
	EvictionMinimumReclaim  Map[string]
	// MergeDefaultEviction is mergeDefaultEvictionSettings. In a drop-in it has no effect (THR-17).
	MergeDefaultEviction Setting[bool]
	// EvictionPressureTransition is evictionPressureTransitionPeriod; with 0 no condition is ever
	// reported (SYN-13).
	EvictionPressureTransition Setting[time.Duration]
	// EvictionMaxPodGraceSeconds is evictionMaxPodGracePeriod.
	EvictionMaxPodGraceSeconds Setting[int32]
	// AllocatableIgnoresEviction is --experimental-allocatable-ignore-eviction (NAL-4).
	AllocatableIgnoresEviction Setting[bool]

	// ImageGCHighPercent and ImageGCLowPercent are of the capacity of imagefs.
	ImageGCHighPercent Setting[int32]
	ImageGCLowPercent  Setting[int32]
	// ImageMinimumGCAge and ImageMaximumGCAge are the settings of those names; a maximum of 0 means
	// none.
	ImageMinimumGCAge Setting[time.Duration]
	ImageMaximumGCAge Setting[time.Duration]

	// MinimumContainerTTL is --minimum-container-ttl-duration.
	MinimumContainerTTL Setting[time.Duration]
	// MaxDeadPerContainer is --maximum-dead-containers-per-container, and MaxDeadContainers
	// --maximum-dead-containers; below 0 means no limit.
	MaxDeadPerContainer Setting[int32]
	MaxDeadContainers   Setting[int32]

	// ContainerLogMaxSize is containerLogMaxSize, a quantity as text.
	ContainerLogMaxSize  Setting[string]
	ContainerLogMaxFiles Setting[int32]
	// ContainerLogMonitorInterval and ContainerLogMaxWorkers are the settings of those names.
	ContainerLogMonitorInterval Setting[time.Duration]
	ContainerLogMaxWorkers      Setting[int32]

	// FeatureGates are those that were set, by flag or file; Gate knows the defaults.
	FeatureGates Map[bool]

	// CgroupDriver is cgroupDriver. Since 1.36 the kubelet uses the runtime's answer instead, if
	// the runtime gives one.
	CgroupDriver Setting[string]
	CgroupRoot   Setting[string]
	// SystemReserved and KubeReserved map a resource to a quantity as text.
	SystemReserved Map[string]
	KubeReserved   Map[string]
	// EnforceNodeAllocatable is the list of that name; "none" stands for none.
	EnforceNodeAllocatable Setting[[]string]
	// SystemReservedCgroup and KubeReservedCgroup are the settings of those names, to which the
	// tokens of EnforceNodeAllocatable refer.
	SystemReservedCgroup Setting[string]
	KubeReservedCgroup   Setting[string]
	// NodeName is --hostname-override; empty means the machine's name in lower case.
	NodeName Setting[string]
	// LocalStorageCapacityIsolation is the setting of that name.
	LocalStorageCapacityIsolation Setting[bool]
}

// Setting is a value with its origin.
type Setting[T any] struct {
	Value T
	From  Origin
}

// Map is a setting with several entries, each of which may have its own origin.
type Map[T any] struct {
	// Entries is nil if none are set and there is no default.
	Entries map[string]Setting[T]
	// From is where the setting as a whole was last set.
	From Origin
}

// Values returns the entries without their origins.
func (m Map[T]) Values() map[string]T {
	if m.Entries == nil {
		return nil
	}
	out := make(map[string]T, len(m.Entries))
	for k, v := range m.Entries {
		out[k] = v.Value
	}
	return out
}

// Keys returns the names of the entries in order.
func (m Map[T]) Keys() []string { return slices.Sorted(maps.Keys(m.Entries)) }

// Kind is the kind of an origin.
type Kind string

// The kinds of origin. The zero Origin is that of a setting that was not set and has no default.
const (
	// Default is the kubelet's own default.
	Default Kind = "default"
	// Flag is an argument of the process.
	Flag Kind = "flag"
	// File is the file that --config names.
	File Kind = "file"
	// DropIn is a file below the folder that --config-dir names.
	DropIn Kind = "drop-in"
	// Arguments is a file from which a Program makes its kubelet's arguments.
	Arguments Kind = "arguments"
	// Running is what the running kubelet says or is seen to use.
	Running Kind = "running"
)

// Origin is where a value was set.
type Origin struct {
	Kind Kind
	// Name is the flag with its dashes, or the path of the file in the kubelet's view.
	Name string
	// Line counts from 1; 0 means that the line is unknown.
	Line int
}

// IsSet says whether there is a value at all.
func (o Origin) IsSet() bool { return o.Kind != "" }

// String is for messages: "flag --root-dir", "/var/lib/kubelet/config.yaml:12".
func (o Origin) String() string {
	switch {
	case o.Kind == "":
		return "not set"
	case o.Kind == Default:
		return "the kubelet's default"
	case o.Kind == Running:
		return "the running kubelet"
	case o.Kind == Flag:
		return "flag " + o.Name
	case o.Line == 0:
		return o.Name
	default:
		return fmt.Sprintf("%s:%d", o.Name, o.Line)
	}
}

// Source is a file that settings came from.
type Source struct {
	// Kind is File, DropIn or Arguments.
	Kind Kind
	// Path is the path in the kubelet's view.
	Path string
	// Modified is the file's time of last modification.
	Modified time.Time
	// ReadBy is when the kubelet had read the file; zero means at the start of the process.
	ReadBy time.Time
}

// startedWithin is how inexact Started may be: the time of boot is known only to a second, and
// moves when the clock is set.
const startedWithin = 2 * time.Second

// ChangedSince lists the files that were modified after the kubelet was started, which does not
// read them again.
func (s Settings) ChangedSince() []string {
	var out []string
	for _, source := range s.Sources {
		if source.Modified.After(cmp.Or(source.ReadBy, s.Started).Add(startedWithin)) {
			out = append(out, source.Path)
		}
	}
	return out
}

// The feature gates that cleave needs to know.
const (
	// GateStatsFromCRI forces the CRI stats provider, whatever the endpoint (KSS-1).
	GateStatsFromCRI = "PodAndContainerStatsFromCRI"
	// GateSeparateDiskGC lets the kubelet reclaim on a split filesystem.
	GateSeparateDiskGC = "KubeletSeparateDiskGC"
	// GateDeviceResources adds what DRA has allocated to pods' requests and limits (LSE-14).
	GateDeviceResources = "DRANodeAllocatableResources"
	// gateHugepages subtracts huge pages from memory.available.
	gateHugepages = "HugepageAwareEviction"
	// gateResizeMemory leaves the limit of an emptyDir in memory to the kernel.
	gateResizeMemory = "InPlacePodVerticalScalingMemoryBackedVolumes"
	// gatePodsAPI lists the kubelet's pods on a socket.
	gatePodsAPI = "PodsAPI"
)

// stage is the state of a gate from a minor version 1.x on.
type stage struct {
	since    int
	group    string // the gate that switches all gates of this stage
	standard bool
}

// stages are from pkg/features/kube_features.go of v1.38.0-rc.0, newest first.
var stages = map[string][]stage{
	GateStatsFromCRI:   {{37, "AllBeta", false}, {23, "AllAlpha", false}},
	GateSeparateDiskGC: {{31, "AllBeta", true}, {29, "AllAlpha", false}},
	gateHugepages:      {{37, "AllBeta", true}},
	gateResizeMemory:   {{38, "AllBeta", true}, {37, "AllAlpha", false}},
	gatePodsAPI:        {{37, "AllBeta", true}, {36, "AllAlpha", false}},
	// Its alpha has no effect on evictions. Its default waits for a minimum compatibility version of
	// 1.38, which for a kubelet is the version before its own.
	GateDeviceResources: {{39, "AllBeta", true}, {38, "AllBeta", false}},
}

// Gate says whether a feature gate is on. That is known if the gate was set, or if it is one of
// those above and the kubelet's version is known.
func (s Settings) Gate(name string) (on, known bool) {
	if set, ok := s.FeatureGates.Entries[name]; ok {
		return set.Value, true
	}
	if !s.Version.Known() {
		return false, false
	}
	for _, st := range stages[name] {
		if s.Version.Major == 1 && s.Version.Minor >= st.since {
			// "AllAlpha=true" and "AllBeta=true" don't change gates that are set by name.
			if all, ok := s.FeatureGates.Entries[st.group]; ok {
				return all.Value, true
			}
			return st.standard, true
		}
	}
	return false, false
}

// EffectiveImageEndpoint is the endpoint that the kubelet uses for images.
func (s Settings) EffectiveImageEndpoint() string {
	return cmp.Or(s.ImageEndpoint.Value, s.RuntimeEndpoint.Value)
}
