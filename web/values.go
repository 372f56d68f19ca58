package web

// Values are what the metrics show at one moment. A value that is nil or empty is unknown, and is
// not shown: unknown is not zero.
type Values struct {
	// Version is cleave's own version.
	Version string
	// Undone says that a part of the install is no longer in effect.
	Undone bool
	// Findings counts the node's problems. StorageBroken says that one of them proves broken storage; nil before the first check.
	Findings      map[Finding]int
	StorageBroken *bool
	// Kubelet is about the kubelet in mode crio, nil in other modes.
	Kubelet *Kubelet
	// Filesystems are those of the roles; a filesystem is listed once for each of its roles.
	Filesystems []Filesystem
	Assessments []Assessment
	// Containers (running ones) and Pods are sorted by what they use, the largest first: only the
	// first [MaxContainers] and [MaxPods] are shown. Each has its own labels.
	Containers []Container
	Pods       []Pod
	Workloads
	// Images are sorted by how much deleting them frees, the most first; [MaxImages] are shown.
	Images []Image
	// Proxy is about calls, Reclaim about decisions; nil if no decisions are made.
	Proxy   *Proxy
	Reclaim *Reclaim
	// KubeletEvictions are the seconds since the kubelet last evicted a pod for its use of disks, by reason.
	KubeletEvictions map[string]float64
	// Survey is the cost of listing pods and containers and measuring their usage.
	Survey *Survey
	// HeapBytes is the size of cleave's heap.
	HeapBytes *uint64
}

// Finding is a sort of problem. Device is empty unless it is about a filesystem.
type Finding struct{ Kind, Severity, Device string }

// The highest number of series for things that a node can have any number of.
// cleave_series_left_out counts the rest.
const (
	MaxContainers = 2000
	MaxPods       = 1000
	MaxLimits     = 1000
	MaxEmptyDirs  = 1000
	MaxClaims     = 500
	MaxImages     = 50
)

// Filesystem is what is known of the filesystem of a role.
type Filesystem struct {
	Role, Device, Mountpoint                 string
	CapacityBytes, AvailableBytes, UsedBytes uint64
	Inodes, InodesFree                       *uint64
	ReservedBytes                            uint64
	Classes                                  []Class
	// UnattributedBytes are used but belong to no known owner; nil while no owner is known.
	UnattributedBytes *int64
	OpenDeletedBytes  *uint64
	// PrunableBytes and PrunableInodes are what a prune without flags would free.
	PrunableBytes, PrunableInodes *int64
	// Unmeasured is how many things have no figure yet, OldestSeconds the age of the oldest figure.
	Unmeasured    int
	OldestSeconds *float64
	// Stuck says that it does not answer, or is missing.
	Stuck bool
	// Short says that it is below its threshold. ShortInSeconds is when it will be, nil if that is not in
	// sight; Grower is the owner that grows most.
	Short          bool
	ShortInSeconds *float64
	Grower         string
	// KubeletEvicts says that it is short by a threshold of the kubelet, which measures it.
	KubeletEvicts bool
	// Room is the share of its bytes and of its inodes that is available above the threshold, by these two words.
	Room map[string]float64
	// HostWriter is nil unless the host is filling it.
	HostWriter *HostWriter
}

// HostWriter is a service or a process of the host, with its largest file or folder.
type HostWriter struct {
	Name, Path string
	Bytes      uint64
}

// Class is the usage of one class of things.
type Class struct {
	Class         string
	Bytes, Inodes uint64
}

// Container is a running container. Instances with the same name in a pod count as one.
type Container struct {
	Namespace, Pod, UID, Container           string
	RootFSBytes, LogsBytes, OpenDeletedBytes *uint64
}

// Pod is a pod that the kubelet counts.
type Pod struct {
	Namespace, Pod, UID string
	// HeldBytes is what ending the pod would free, on all filesystems, as far as known.
	HeldBytes                uint64
	EmptyDirBytes, LogsBytes *uint64
	// KubeletBytes is the pod's usage as the kubelet counts it.
	KubeletBytes *uint64
}

// Image is an image.
type Image struct {
	Image          string
	ExclusiveBytes uint64
}

// Proxy has the proxy's counters.
type Proxy struct {
	InFlight, Connections int64
	Methods               []Method
	Fallbacks             []Fallback
	// Bounds are the upper bounds of Method.Within, in seconds.
	Bounds []float64
	// NoSpace counts the calls that failed for lack of space.
	NoSpace int64
}

// Method has the counters of one method. Codes are gRPC's, by name.
type Method struct {
	Method string
	Codes  map[string]int64
	// Seconds is the total time of the calls. Within counts the calls that took no longer than each
	// bound, and at its end all; empty for streams without an end.
	Seconds float64
	Within  []int64
}

// Fallback counts answers that were passed on uncorrected.
type Fallback struct {
	Method, Reason string
	Count          int64
}

// Reclaim is what was decided and done since the start.
type Reclaim struct {
	// Decisions count passes by their outcome.
	Decisions map[string]int64
	Deletions []Deletion
	// Evictions count evicted pods by reason, EvictionsFailed those that are still running.
	Evictions       map[string]int64
	EvictionsFailed int64
	// Forecast are seconds until a threshold is met at the present speed, by signal; without
	// signals that don't fall.
	Forecast map[string]float64
	// Disks are the assessments of the last pass, HeldBack the pods that cleave keeps from starting.
	HeldBack []Hold
	// Blind says that nothing can be decided at the moment.
	Blind bool
	// Paused says that nothing is deleted and no pod evicted, because an operator has paused it.
	Paused bool
	// Waits count the kubelet's calls that have waited or were failed, by result. WaitSeconds is their
	// total duration, and Waiting how many wait now.
	Waits       map[string]int64
	WaitSeconds float64
	Waiting     int
	// Records count what was written to the flight recorder, by result; nil while another process
	// records.
	Records map[string]uint64
}

// Assessment is about the bytes or the inodes of a filesystem. Ratios are shares of its capacity.
type Assessment struct {
	Signal      string
	RoomRatio   float64
	LeftSeconds *float64
	// Causes are sorted, the most important first; maxCauses are shown.
	Causes []Cause
}

const maxCauses = 3

// Cause is an owner that has taken room.
type Cause struct {
	Kind, Namespace, Pod, UID, Protection string
	Ratio                                 float64
}

// Hold is a pod that may not start.
type Hold struct {
	Namespace, Pod, UID string
	LeftSeconds         float64
}

// Deletion counts deletions of one kind, by one rule.
type Deletion struct {
	Kind, Rule                 string
	Count, Failed              int64
	ExpectedBytes, GainedBytes int64
}

// Survey is the cost of gathering information.
type Survey struct {
	// Entries count the inodes checked, by reason.
	Entries map[string]int64
	// Seconds is how long it took to list pods and containers, AgeSeconds how long ago that ended;
	// nil before the first time.
	Seconds, AgeSeconds *float64
}
