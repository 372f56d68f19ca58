// Package random has the scenarios of `make test-cluster-random`, and the rules by which their results are compared.
// It needs no cluster and knows nothing of how cleave decides. Only integration/cluster imports it.
package random

import "time"

const (
	// DiskMiB is the size of each disk of a node. The kubelet's threshold leaves some 600 MiB of it.
	DiskMiB = 4096
	// Window is how long a scenario is observed.
	Window = 90 * time.Second
	// Overtime is how much longer ended pods count on a node that is still short and has pods to evict.
	Overtime = time.Minute
	// A soft threshold lies SoftPercent of a disk above the hard one, and has the grace period SoftGrace.
	SoftPercent, SoftGrace = 3, 20 * time.Second
)

// A Scenario is what happens on one node. Its times are seconds from the start of the window.
type Scenario struct {
	Name string
	// RoomMiB is the space above the kubelet's highest threshold at the start, on each disk.
	RoomMiB int
	// Phase is how long after an eviction pass of the kubelet the window starts.
	Phase         time.Duration
	ParallelPulls bool
	// NoSpare says that pods may run elsewhere, but that no other node takes them.
	NoSpare bool `json:",omitzero"`
	// Soft adds a soft threshold to each disk.
	Soft bool `json:",omitzero"`
	// SecondDisk mounts a disk at containerd's root.
	SecondDisk bool `json:",omitzero"`
	Workloads  []Workload
	// StatusAt, unless 0, is when `cleave status` is read.
	StatusAt int `json:",omitzero"`
	// Wanted, unless nil, returns what is wrong with cleave's result, whatever the plain node's is.
	Wanted func(Result) []string `json:"-"`
}

// A Kind is that of a workload's controller.
type Kind string

// A Service is a unit of the host. It only writes, and has no result.
const (
	Deployment  Kind = "Deployment"
	StatefulSet Kind = "StatefulSet"
	DaemonSet   Kind = "DaemonSet"
	Job         Kind = "Job"
	Service     Kind = "host service"
)

// A Place is where a workload keeps its data.
type Place string

// The Journal is only for a Service.
const (
	Layer    Place = ""
	EmptyDir Place = "emptyDir"
	HostPath Place = "hostPath"
	Journal  Place = "journal"
)

// Low and High are priority classes, below and above the default.
const Low, High = "low", "high"

// A Workload is a controller. Its pods prefer the scenario's node and may run on a spare one, except a DaemonSet's.
type Workload struct {
	Name string
	Kind Kind
	// Replicas is also a Job's parallelism.
	Replicas int
	// Arrives is when it is created; 0 means before cleave starts.
	Arrives int `json:",omitzero"`
	// A Job has Shards completions. Each takes WorkSeconds after its writes.
	Shards, WorkSeconds, BackoffLimit int `json:",omitzero"`

	// RequestMiB is each pod's request of ephemeral storage.
	RequestMiB int    `json:",omitzero"`
	Priority   string `json:",omitzero"`
	// Budget, unless empty, is the maxUnavailable of a disruption budget.
	Budget      string `json:",omitzero"`
	IgnoresTerm bool   `json:",omitzero"`
	// Pinned keeps its pods off the spare node. MayWait says that it need not get ready, since [Scenario.Wanted] counts those
	// that do. No generated workload has either.
	Pinned, MayWait bool `json:",omitzero"`

	Place Place `json:",omitzero"`
	// OldMiB is what each pod has written before cleave starts. Its successors start empty.
	OldMiB int   `json:",omitzero"`
	Write  Write `json:",omitzero"`
	// ImageMiB, unless 0, is what an image of its own takes on the disk. It gets that at RollsOut, or else arrives with it.
	ImageMiB, RollsOut int `json:",omitzero"`
	// SlowRegistry says that the image takes three times as long to download.
	SlowRegistry bool `json:",omitzero"`
}

// A Write is what each pod of a workload adds, its successors too.
type Write struct {
	// At is when it begins, or as soon as the pod has started.
	At int
	// MiB are written evenly over Seconds; at once if that is 0.
	MiB, Seconds int
	// HoldSeconds, unless 0, is how long the data stays after that.
	HoldSeconds int `json:",omitzero"`
	// Once says that only one pod ever does it: a bad shard or replica.
	Once bool `json:",omitzero"`
}

// smallMiB is the most that a bystander's pod holds.
const smallMiB = 12

// Bystander says that the workload neither takes room nor holds much.
func (w Workload) Bystander() bool {
	return w.Write.MiB == 0 && w.ImageMiB == 0 && w.OldMiB <= smallMiB
}

// Exempt says that the workload writes data that outlives its pods. cleave may stop it before the kubelet would.
func (w Workload) Exempt() bool { return w.Place == HostPath && w.Write.MiB > 0 }

// HoldsVolume says that the workload begins with much old data in a volume.
func (w Workload) HoldsVolume() bool { return w.Place == EmptyDir && w.OldMiB > smallMiB }
