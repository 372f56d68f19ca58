// Package sim plays a node's disks in virtual time: filesystems that fill up, pods that write, a
// kubelet with its periods, cleave beside it, and faults that occur on real nodes. cleave is the
// controller of engine/control, the same that runs on real nodes; the kubelet is a model around engine.
//
// It is as pure as engine: no clock, no I/O, no randomness. The same world plays the same each
// time. Of cleave it imports only engine and the packages below it; the file format of worlds is in
// lab/scenario.
package sim

import (
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/garbage"
)

// Tick is one step of virtual time: the shortest rest of the engine. All times of a World are
// rounded up to it.
const Tick = engine.ShortestRest

// began is when each world begins. The date is arbitrary.
var began = time.Date(2026, time.January, 1, 0, 0, 0, 0, time.UTC)

// World is a node and everything that happens on it apart from decisions.
type World struct {
	// Lasts is how long it is played.
	Lasts       time.Duration
	Filesystems []Filesystem
	// Node, Image and Container are the numbers of the filesystems that hold nodefs, imagefs and
	// containerfs.
	Node, Image, Container int
	// Images are those that pods use or that are present on the node.
	Images []Image
	Pods   []Pod
	// Host writes outside of all pods.
	Host    []HostWriter
	Faults  []Fault
	Kubelet Kubelet
	Cleave  Cleave
	// SpareNode adds a node with room for everything. It takes the new pods that are not pinned while this one reports
	// DiskPressure. Without it they are rejected.
	SpareNode bool
	// PullBytesPerSecond is how fast layers arrive; 0 for at once.
	PullBytesPerSecond int64
	// DeleteBytesPerSecond is how fast images and dead containers are deleted, one after the other;
	// 0 for at once. A decider that deletes does nothing else meanwhile.
	DeleteBytesPerSecond int64
}

// Filesystem is one disk.
type Filesystem struct {
	Name          string
	CapacityBytes int64
	// Inodes is the total; 0 for a filesystem without an inode limit.
	Inodes int64
	// UsedBytes and UsedInodes are used from the beginning, without a known owner.
	UsedBytes, UsedInodes int64
	// FreesAfter is how long deleted space takes to become available.
	FreesAfter time.Duration
}

// Image is an image as the runtime has it.
type Image struct {
	Name   string
	Layers []Layer
	// ReportedBytes is the size that the runtime reports; 0 for the sum of its layers.
	ReportedBytes int64
	Pinned        bool
	// Absent images are pulled when a pod needs them.
	Absent bool
	// UnusedFor is how long it has been unused when the world begins; 0 for an image that was never
	// used, and has been known for a day.
	UnusedFor time.Duration
}

// Layer is one layer; layers with one ID share their bytes.
type Layer struct {
	ID            string
	Bytes, Inodes int64
}

// Pod is a pod and what its containers do.
type Pod struct {
	// Spec is the pod's specification for decisions. Its UID is made from its name, and a number if
	// a controller recreated it.
	Spec engine.Pod
	// Starts is when it appears.
	Starts time.Duration
	// Anew is how long after its end a controller recreates it; nil for never.
	Anew *time.Duration
	// RemovedAfter is how long after the end of all its containers the pod is deleted, with
	// everything that they left; nil for never.
	RemovedAfter *time.Duration
	// Budget says that a PodDisruptionBudget forbids its eviction. That stops only cleave, and only for a
	// soft threshold or for data that stays.
	Budget bool
	// SharesHostPaths says that other pods write to the same files, so cleave does not know whose they are.
	SharesHostPaths bool
	// Containers says what the containers of Spec do, by name.
	Containers []Container
}

// Container is what a container of a pod does.
type Container struct {
	Name string
	// Image is its number in World.Images.
	Image   int
	Writers []Writer
	// ExitsAfter is how long it runs; 0 for no end. RestartsAfter is how long after that it is
	// restarted; nil for never.
	ExitsAfter    time.Duration
	RestartsAfter *time.Duration
	// Messages is the number of old termination messages that its earlier instances have left when
	// the pod starts. They take inodes that count for no pod (CGC-15).
	Messages int64
}

// Place is where a container writes.
type Place string

// The places.
const (
	WritableLayer Place = "layer"
	Log           Place = "log"
	Volume        Place = "volume"
)

// Writer writes at a steady rate while its container runs.
type Writer struct {
	To Place
	// Volume is the name of one of the pod's volumes.
	Volume string
	// AtOnceBytes are written when the container starts, before the rate begins to count.
	AtOnceBytes, AtOnceInodes int64
	// BytesPerSecond and InodesPerSecond are the attempted rates; what does not fit is lost.
	BytesPerSecond, InodesPerSecond int64
	// From and Until limit the rate to a time after the container's start; an Until of 0 means no
	// end.
	From, Until time.Duration
	// AtMostBytes ends writing; 0 for no limit.
	AtMostBytes int64
	// UnlinksAfter is when the file is deleted while it stays open and is still written: from then
	// on no directory walk finds its bytes. nil for never.
	UnlinksAfter *time.Duration
}

// HostWriter is a process of the node outside all pods.
type HostWriter struct {
	Name       string
	Filesystem int
	Writer     Writer
}

// FaultKind says what goes wrong.
type FaultKind string

// The faults.
const (
	// StaleStats: figures and their times don't change.
	StaleStats FaultKind = "stale stats"
	// MissingStats: nothing can be measured (OBS-7).
	MissingStats FaultKind = "missing stats"
	// MissingPodStats: all pods, or the named ones, have no figures.
	MissingPodStats FaultKind = "missing pod stats"
	// ImagesStay and ContainersStay: the runtime fails to delete them.
	ImagesStay     FaultKind = "images stay"
	ContainersStay FaultKind = "containers stay"
	// KubeletRestart: the kubelet loses its history (SYN-43, IGC-5).
	KubeletRestart FaultKind = "kubelet restart"
	// CleaveRestart: cleave loses its history. CleaveHandover: another process takes over the
	// history. In both cases cleave is absent until Until, if that is set.
	CleaveRestart  FaultKind = "cleave restart"
	CleaveHandover FaultKind = "cleave handover"
)

// Fault is a fault that lasts for a time.
type Fault struct {
	Kind FaultKind
	// From and Until are since the beginning; an Until of 0 is the end. A restart is at From.
	From, Until time.Duration
	// Pods are the affected pods, by name; empty for all.
	Pods []string
}

// Kubelet is the kubelet's configuration.
type Kubelet struct {
	// Config is that of its eviction; the options are left off.
	Config engine.Config
	Images garbage.ImagePolicy
	Logs   garbage.LogPolicy
	// CRIO says that it takes its figures from cAdvisor, up to 60 s old, and detects a split;
	// otherwise it takes the runtime's, up to 10 s old, and can't (LAY-1, LAY-7).
	CRIO bool
	// FirstPass and FirstImages are when it first checks thresholds and images: its periods are
	// independent of all others.
	FirstPass, FirstImages time.Duration
	// Embedded says that it runs inside another program, from which cleave can't read its settings.
	// cleave then decides nothing.
	Embedded bool
}

// Cleave is the configuration of cleave beside the kubelet.
type Cleave struct {
	// Options are its improvements; engine.Cleave for all of them.
	Options engine.Options
	// LastResort are the thresholds that the kubelet has when cleave runs; cleave then acts by
	// those of Kubelet. nil leaves the kubelet its own, which cleave then uses too, as `cleave serve`
	// always does.
	LastResort []engine.Threshold
	// LogBudgetBytes is a budget for all logs of the node; 0 for none. `cleave serve` has no such budget.
	LogBudgetBytes int64
	// Bounds of BreakStorms and HoldFire, as in engine.Config; 0 for defaults.
	OwnerPerHour, PerHour int
	HoldShare, HoldFloor  float64
	// Keep are the names of the images of images.keep.
	Keep []string
	// RoomBeforePull is images.roomBeforePull.
	RoomBeforePull bool
	// Leftovers is reclaim.leftovers.
	Leftovers bool
	// FiguresLate is the time between two measurements of a layer or a volume; 0 for figures of the
	// moment. Each measurement is off by up to the share FiguresOff, in either direction.
	FiguresLate time.Duration
	FiguresOff  float64
}

// Profile says whose decisions are played.
type Profile string

// The profiles. With cleave the kubelet stays active as the last resort.
const (
	KubeletProfile Profile = "kubelet"
	CleaveProfile  Profile = "cleave"
)
