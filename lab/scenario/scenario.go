// Package scenario is the file format for describing a node and what happens on it: filesystems,
// images, pods that write, faults, and the expected outcome. `cleave simulate` plays such files in
// virtual time; nothing in the format prevents playing them on a real node.
//
// It reads and checks files, and does not depend on the code that plays them. From this module it
// imports only the strict parser (config/strict) and the terms of decisions (engine).
package scenario

import (
	"time"

	"github.com/cleave-cri/cleave/engine"
)

// Version of the format.
const Version = 1

// Scenario is one file. Names are unique among things of one kind, and keep the order of the file.
type Scenario struct {
	// Title describes in a sentence what happens.
	Title string
	// Lasts is how long it lasts.
	Lasts       time.Duration
	Filesystems []Filesystem
	// Layout has the names of the filesystems that are nodefs, imagefs and containerfs.
	Layout Layout
	Images []Image
	Pods   []Pod
	Host   []HostProcess
	Faults []Fault
	// Kubelet and Cleave are their configurations.
	Kubelet Kubelet
	Cleave  Cleave
	// SpareNode adds a second node, which takes new pods while this one reports DiskPressure.
	SpareNode bool
	// PullBytesPerSecond is how fast images are pulled; 0 for at once.
	PullBytesPerSecond int64
	// Expect is the expected outcome for each profile.
	Expect map[string]Expect
	// Lab has additional expectations for a real node; nil for none.
	Lab *LabExpect
	// Doubts name thresholds that are valid and probably not what was meant, each with its place in
	// the file.
	Doubts []string
}

// Layout says which filesystem has which role.
type Layout struct{ NodeFS, ImageFS, ContainerFS string }

// Filesystem is a disk.
type Filesystem struct {
	Name      string
	SizeBytes int64
	// Inodes is the total; 0 for no limit.
	Inodes int64
	// UsedBytes and UsedInodes are used by the system from the beginning.
	UsedBytes, UsedInodes int64
	// FreesAfter is how long deleted space takes to become available.
	FreesAfter time.Duration
	// Type is ext4, xfs or btrfs for a real filesystem; empty leaves the choice to the caller.
	Type string
}

// Image is an image.
type Image struct {
	Name   string
	Layers []Layer
	// ReportedBytes is the size that the runtime reports; 0 for the sum.
	ReportedBytes int64
	Pinned        bool
	// OnNode is false for an image that has to be pulled.
	OnNode bool
	// UnusedFor is how long ago it was last used; 0 for never.
	UnusedFor time.Duration
}

// Layer is a layer of an image; layers with one name share their bytes.
type Layer struct {
	Name          string
	Bytes, Inodes int64
}

// Pod is a pod.
type Pod struct {
	Name, Namespace string
	Priority        int32
	Static          bool
	// Owner is its controller; AnewAfter is how long after the pod's end the controller recreates
	// it, nil for never.
	Owner     string
	AnewAfter *time.Duration
	// Grace is its termination grace period; nil for the usual 30s.
	Grace      *time.Duration
	Starts     time.Duration
	Volumes    []Volume
	Containers []Container
	// PodLevelMemoryBytes is a memory request for the pod as a whole; 0 for none.
	PodLevelMemoryBytes int64
}

// Volume is a volume of a pod.
type Volume struct {
	Name string
	Kind engine.VolumeKind
	// SizeLimitBytes of an emptyDir; 0 for none.
	SizeLimitBytes int64
}

// Container is a container of a pod.
type Container struct {
	Name, Image string
	// RequestBytes and LimitBytes are for ephemeral storage; nil for none.
	RequestBytes, LimitBytes *int64
	Writes                   []Write
	// ExitsAfter is how long it runs, 0 for no end; RestartsAfter how long after that it is
	// restarted, nil for never.
	ExitsAfter    time.Duration
	RestartsAfter *time.Duration
	// Messages is the number of old termination messages that its earlier instances have left.
	Messages int
}

// Where a container writes: its writable layer, its log, or a volume, which is written as "volume
// NAME".
const (
	ToLayer  = "layer"
	ToLog    = "log"
	ToVolume = "volume "
)

// Write is a steady stream of writes.
type Write struct {
	// To is the target; empty for processes of the host.
	To string
	// AtOnceBytes and AtOnceInodes are written at the start, the others from From to Until after
	// it; an Until of 0 means no end.
	AtOnceBytes, AtOnceInodes       int64
	BytesPerSecond, InodesPerSecond int64
	From, Until                     time.Duration
	// AtMostBytes is the limit for all of it; 0 for no limit.
	AtMostBytes int64
	// UnlinksAfter is when the file is deleted while it is open; nil for never.
	UnlinksAfter *time.Duration
}

// HostProcess writes outside of all pods.
type HostProcess struct {
	Name       string
	Filesystem string
	Write      Write
}

// The faults.
const (
	StaleStats      = "stale stats"
	MissingStats    = "missing stats"
	MissingPodStats = "missing pod stats"
	ImagesStay      = "images stay"
	ContainersStay  = "containers stay"
	KubeletRestart  = "kubelet restart"

	// ContainerdKilled and SnapshotterKilled end the process at From and start it again at Until.
	ContainerdKilled  = "containerd killed"
	SnapshotterKilled = "snapshotter killed"
	// RootUnmounted unmounts the filesystem On until Until.
	RootUnmounted = "root unmounted"
	// DiskFull uses up the rest of the filesystem On, from outside of all pods, and keeps it.
	DiskFull = "disk full"
)

func faultKinds() []string {
	return []string{
		StaleStats, MissingStats, MissingPodStats, ImagesStay, ContainersStay, KubeletRestart,
		ContainerdKilled, SnapshotterKilled, RootUnmounted, DiskFull,
	}
}

// Fault is a fault from From to Until, 0 for the end.
type Fault struct {
	Kind        string
	From, Until time.Duration
	// Pods are the affected pods; empty for all.
	Pods []string
	// On is the affected filesystem.
	On string
}

// Kubelet is the kubelet's configuration, under its own names.
type Kubelet struct {
	Thresholds                    []engine.Threshold
	PressureTransitionPeriod      time.Duration
	MaxPodGraceSeconds            int64
	ImageGCHighPercent            int
	ImageGCLowPercent             int
	ImageMinimumAge, ImageMaximum time.Duration
	ContainerLogMaxSizeBytes      int64
	ContainerLogMaxFiles          int
	// CRIO says that the kubelet takes its runtime for CRI-O, and so takes figures from cAdvisor.
	CRIO bool
}

// Cleave is cleave's configuration.
type Cleave struct {
	// LastResort are the kubelet's thresholds if cleave runs; nil leaves them as they are.
	LastResort []engine.Threshold
	// Options that differ from the cleave profile, by name.
	Options        map[string]bool
	LogBudgetBytes int64
	OwnerPerHour   int
	PerHour        int
	// Keep are the images of images.keep.
	Keep []string
	// RoomBeforePull is images.roomBeforePull.
	RoomBeforePull bool
	// Leftovers is reclaim.leftovers.
	Leftovers bool
}

// Expect is the expected outcome of a scenario under one profile. Fields that are nil or empty are
// not checked.
type Expect struct {
	// Evicted are exactly the pods that are evicted, in any order, each at least once; an empty
	// list for none.
	Evicted *[]string
	// NotEvicted are pods that stay.
	NotEvicted []string
	// EvictionsAtLeast and EvictionsAtMost limit the number of all evictions.
	EvictionsAtLeast, EvictionsAtMost *int
	// PressureAtLeast and PressureAtMost count how often a threshold became due.
	PressureAtLeast, PressureAtMost *int
	// ImagesRemoved are exactly the images that are deleted; ImagesKept are still present.
	ImagesRemoved *[]string
	ImagesKept    []string
	// NoSpaceAtLeast and NoSpaceAtMost limit how long a pod or process tried to write without
	// space, by its name.
	NoSpaceAtLeast, NoSpaceAtMost map[string]time.Duration
	// AvailableAtLeast is the least available space at the end, by filesystem.
	AvailableAtLeast map[string]int64
	// HeldBackBy are rules or options that prevented an eviction, or the start of a pod.
	HeldBackBy []string
}

// LabExpect is the expected outcome of a scenario on a real node, in addition to the expectations
// for the cleave profile. The simulator can't check it.
type LabExpect struct {
	// Layout is cleave's name for the node's layout: single, dedicated, split or separate.
	Layout string
	// DeadRemovedAtLeast is for dead containers that were removed.
	DeadRemovedAtLeast *int
	// UnattributedAtLeast is for the unattributed usage that cleave reported at some time, by
	// filesystem.
	UnattributedAtLeast map[string]int64
	// OpenDeletedAtLeast is for what a pod used in deleted files that were still open, as cleave
	// reported at some time, by pod.
	OpenDeletedAtLeast map[string]int64
	// LogsAtMost is for the size of a pod's logs at the end, including rotated ones, by pod.
	LogsAtMost map[string]int64
	// Running are pods that are running at the end.
	Running []string
	// Says are texts that appeared in `cleave status` at some time.
	Says []string
}
