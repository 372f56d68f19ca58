package sim

import (
	"time"

	"github.com/cleave-cri/cleave/engine/record"
)

// What is the kind of an Event.
type What string

// The kinds of events.
const (
	ThresholdDue    What = "threshold due"
	PressureOver    What = "pressure over"
	ReclaimForeseen What = "reclaim foreseen"
	ImageRemoved    What = "image removed"
	DeadRemoved     What = "dead container removed"
	LogRemoved      What = "log removed"
	NotRemoved      What = "not removed"
	PodEvicted      What = "evicted"
	PodRejected     What = "rejected"
	PodHeld         What = "held"
	PodMoved        What = "moved"
	PodElsewhere    What = "runs elsewhere"
	PodAnew         What = "made anew"
	VictimLives     What = "victim lives"
	HeldBack        What = "held back"
	NoSpace         What = "no space"
	PullFailed      What = "pull failed"
	PullRefused     What = "pull refused"
	NotRotated      What = "not rotated"
	Blind           What = "blind"
	Restarted       What = "restarted"
	KubeletWaited   What = "kubelet waited"
	Overlap         What = "overlap"
)

// Event is one event.
type Event struct {
	// At is the time since the beginning.
	At time.Duration
	// By is the actor: kubelet or cleave; empty if neither caused it.
	By   string `json:",omitempty"`
	What What
	// Subject is the pod, image, container, log or filesystem.
	Subject string `json:",omitempty"`
	// Bytes that were freed or are available; for HeldBack those that are unattributed.
	Bytes int64 `json:",omitempty"`
	// Wanted is what would have to be available, in the unit of Bytes; for HeldBack by how much the
	// available amount fell.
	Wanted int64 `json:",omitempty"`
	// Rule and Detail say why.
	Rule   string `json:",omitempty"`
	Detail string `json:",omitempty"`
}

// Result is the outcome of a world.
type Result struct {
	Profile Profile
	// Steps is the number of ticks played.
	Steps  int
	Events []Event
	Pods   []PodResult
	// Host is how long writers of the host had no space, by name.
	Host        []HostResult `json:",omitempty"`
	Filesystems []FilesystemResult
	// ImagesRemoved in order, by name.
	ImagesRemoved []string `json:",omitempty"`
	// Evicted in order, by name; a recreated pod can be in it again.
	Evicted []string `json:",omitempty"`
	// DiskPressure is for how long the node has reported that condition, by the kubelet or by cleave.
	DiskPressure time.Duration `json:",omitempty"`
	Costs        Costs
	// Records of all passes that decided something; only if requested.
	Records []record.Record `json:"-"`
}

// Costs are the costs of keeping the disks from filling up.
type Costs struct {
	// Evicted are pods that were evicted because of a threshold, by either decider. Innocent are
	// those of them that had grown by next to nothing, and whose eviction did not help.
	Evicted, Innocent int
	// NoSpace is how long any writer or pull had no space.
	NoSpace time.Duration
	// DeletedBytes are those of images. BeyondNeedBytes of them need not have been deleted, or were
	// pulled again, as PulledAgain images were.
	DeletedBytes, BeyondNeedBytes int64
	PulledAgain                   int
	// TurnedAway are pods that the node refused.
	TurnedAway int
}

// PodResult is the outcome for a pod and its replacements.
type PodResult struct {
	Name string
	// Evictions, and Rejections by the kubelet's admission.
	Evictions, Rejections int `json:",omitempty"`
	// NoSpace is how long it tried to write without space.
	NoSpace time.Duration `json:",omitempty"`
	// ForThreshold counts the evictions that were for a disk's threshold, not for a limit of its own.
	ForThreshold int `json:",omitempty"`
	// Harm is the time in which it waited to run or ran on a full disk, plus two minutes for each eviction
	// for a threshold, the run time that a job lost by it, and half a minute if it was ever rejected.
	Harm time.Duration `json:",omitempty"`
	// Runs says that it is running at the end.
	Runs bool
}

// HostResult is the outcome for a writer of the host.
type HostResult struct {
	Name    string
	NoSpace time.Duration
}

// FilesystemResult is the state of a filesystem at the end and at its worst.
type FilesystemResult struct {
	Name                           string
	AvailableBytes, LeastAvailable int64
	InodesFree, LeastInodesFree    int64 `json:",omitempty"`
}

// Pod finds a pod's result by its name.
func (r *Result) Pod(name string) *PodResult {
	for i := range r.Pods {
		if r.Pods[i].Name == name {
			return &r.Pods[i]
		}
	}
	return nil
}
