package assessment

import (
	"time"

	"github.com/cleave-cri/cleave/engine"
)

// Decision is what the controller will do about a disk, with the figures that it goes by: an [engine.Assessment] with names.
// Amounts are bytes or inodes, as Signal counts.
type Decision struct {
	Signal engine.Signal `json:"signal"`
	// Line is what has to be available. OwnLine says that the kubelet has no hard threshold here.
	Line      int64 `json:"line"`
	OwnLine   bool  `json:"ownLine,omitempty"`
	Available int64 `json:"available"`
	Capacity  int64 `json:"capacity"`
	Short     bool  `json:"short,omitempty"`
	// PerSecond is how fast it fills, and LeftSeconds when it reaches the line; nil if it is not filling.
	PerSecond   int64    `json:"perSecond,omitempty"`
	LeftSeconds *float64 `json:"leftSeconds,omitempty"`
	// Causes are the owners that have taken the room, the largest first.
	Causes []Cause `json:"causes,omitempty"`
	// Deletes is what is deleted before a pod is evicted, in order.
	Deletes []engine.Reclaim `json:"deletes,omitempty"`
	// Victim is nil if no pod would be evicted; NoVictim then says why.
	Victim   *Victim `json:"victim,omitempty"`
	NoVictim string  `json:"noVictim,omitempty"`
	// Rule is [engine.Assessment.NoVictim].
	Rule string `json:"rule,omitempty"`
	// Transient says that the reason for no victim passes within seconds.
	Transient bool `json:"-"`
}

// Pod names a pod.
type Pod struct {
	Namespace string `json:"namespace"`
	Name      string `json:"name"`
	UID       string `json:"uid"`
}

func (p Pod) String() string { return p.Namespace + "/" + p.Name }

// Victim is the pod that is evicted once less than Below is available, if deleting is not enough.
type Victim struct {
	Pod   Pod   `json:"pod"`
	Below int64 `json:"below"`
	// Due says that less is available now.
	Due bool `json:"due,omitempty"`
	// WithPressure says that the kubelet has to see the shortage first.
	WithPressure bool `json:"withPressure,omitempty"`
	// Deferred is set only by the daemon of 0.1.0, which gives a shortage some time to end by itself.
	Deferred bool `json:"deferred,omitempty"`
}

// Inodes says that the amounts are inodes.
func (d Decision) Inodes() bool { return d.Signal.Resource() == engine.Inodes }

// Hold is a pod that cleave keeps from starting.
type Hold struct {
	Pod   Pod       `json:"pod"`
	Until time.Time `json:"until"`
	// Why gives the reason, the end, and how to lift the hold.
	Why string `json:"why"`
}

func (h Hold) String() string { return h.Pod.String() + " is held back: " + h.Why }
