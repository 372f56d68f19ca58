package assessment

import (
	"slices"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/internal/assessment/history"
)

// Facts are what is known of a node. Any of them may be missing.
type Facts struct {
	Kubelet     Kubelet
	Filesystems []Filesystem
	History     history.Trend
	// DiskPressure says that the node is known to have that condition.
	DiskPressure bool
	// PullFails says that a pod waits for an image whose pull has run out of space.
	PullFails bool
	// Decisions are the controller's, where one runs.
	Decisions []Decision
}

// Kubelet is the node's kubelet.
type Kubelet struct {
	// Found says that one runs.
	Found bool
	// Thresholds include those that it derives for containerfs. Assumed says that its own are unknown, and these are
	// the [DefaultThresholds].
	Thresholds []engine.Threshold
	Assumed    bool
	// SeesContainerFS says that it tells the disk of writable layers from that of images.
	SeesContainerFS bool
	// ImagesUnwatched says that it takes the disk of the writable layers for that of the images too, and so applies the
	// thresholds of imagefs there.
	ImagesUnwatched bool
}

// DefaultThresholds are a kubelet's thresholds for disks without any setting.
func DefaultThresholds() []engine.Threshold {
	share := func(s engine.Signal, share float32) engine.Threshold {
		return engine.Threshold{Signal: s, Value: engine.Value{Share: share}}
	}
	return []engine.Threshold{share(engine.NodeFSAvailable, 0.1), share(engine.ImageFSAvailable, 0.15), share(engine.NodeFSInodesFree, 0.05), share(engine.ImageFSInodesFree, 0.05)}
}

// Lines say below which shares of its space and of its inodes a filesystem is short, in percent.
type Lines struct {
	AvailablePercent  int `json:"availablePercent"`
	InodesFreePercent int `json:"inodesFreePercent"`
}

// Of is the line at a capacity of space or of inodes.
func (l Lines) Of(capacity uint64, inodes bool) uint64 {
	percent := l.AvailablePercent
	if inodes {
		percent = l.InodesFreePercent
	}
	return uint64(float64(capacity) * float64(percent) / 100)
}

// DefaultLines are those of the default configuration.
func DefaultLines() Lines { return Lines{AvailablePercent: 10, InodesFreePercent: 5} }

// Filesystem is one of the node's filesystems.
type Filesystem struct {
	// Sample is the present one. Its owners are not read.
	history.Sample
	Device string
	// Lines apply where the kubelet has no threshold.
	Lines Lines
	// Stuck says that it does not answer, so that its figures are old.
	Stuck   bool
	Holders []Holder
	// PerSecond is how fast it filled between two looks of a command.
	PerSecond history.Amount
	// Forecast is that of an older daemon, whose history is not at hand.
	Forecast *history.Forecast
}

// Holder is the one with an ID; zero if there is none.
func (f Filesystem) Holder(id string) Holder {
	if i := slices.IndexFunc(f.Holders, func(h Holder) bool { return h.ID == id }); i >= 0 {
		return f.Holders[i]
	}
	return Holder{}
}

// Holder is what one owner has on a filesystem.
type Holder struct {
	history.Part
	Kind   engine.GrowerKind
	Pod    Pod
	Writer Writer
	// Workload is a pod's topmost controller, such as "Deployment shop/web"; empty if none is known.
	Workload string
	// Grew is its growth within [history.Recent]; nil if that is not known.
	Grew *history.Growth
	// PerSecond is how fast it grew between two looks of a command.
	PerSecond history.Amount
}

// Writer says what kind of process of the host an owner is; it is empty for other owners.
type Writer string

// The kinds.
const (
	// Service is a unit or another process.
	Service Writer = "service"
	// Container belongs to no known pod.
	Container Writer = "container"
	// Cleave's files are allocated once, and never grow.
	Cleave Writer = "cleave"
)
