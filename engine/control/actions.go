package control

import (
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
)

// Action is something to do: a request whose answer the controller waits for ([Observe], [CheckPulls],
// [Plan], [Delete]), an [Evict], a [Decided] or a [Report].
type Action interface{ action() }

// Observe asks for the state of the node.
type Observe struct{}

// CheckPulls asks whether running pulls explain the growth on a signal's filesystem, and still fit into
// the space that was freed for them. If so, the forecast is ignored.
type CheckPulls struct{ Signal engine.Signal }

// Plan asks what would be deleted for a target. It changes nothing.
type Plan struct{ Target Target }

// Delete deletes the items of a step that was planned for a target. Each has to be checked again just
// before it is deleted.
type Delete struct {
	Target Target
	Step   record.Step
}

// Evict evicts a pod, in the background. An [EvictionEnded] has to follow. Only a hard one that frees space
// overrides a disruption budget.
type Evict struct {
	Leaving
	// Rule is the rule by which it was decided.
	Rule string
	// Resumed says that an earlier controller has begun it: its end only has to be awaited.
	Resumed bool
}

// Decided announces a pass's decision before it is carried out, which may take minutes.
type Decided struct {
	Input    engine.Input
	Decision engine.Decision
}

// Report says what was decided and done.
type Report struct {
	Record record.Record
	// Acted says that something was deleted or evicted.
	Acted bool
	// News says that the record is worth keeping: it acted, or differs from the last one.
	News bool
	// Main says that it is a pass's own record, and not that of a collection, of an eviction's end, or
	// of the reclaim on another filesystem.
	Main bool
	// Held names the failed reclaim or the missing measurement that has blocked an eviction, if any.
	Held string
}

func (Observe) action()    {}
func (CheckPulls) action() {}
func (Plan) action()       {}
func (Delete) action()     {}
func (Evict) action()      {}
func (Decided) action()    {}
func (Report) action()     {}

// Target says what to reclaim, where, and how much.
type Target struct {
	Kind engine.Reclaim
	// Signal names the filesystem, and whether space or inodes are wanted.
	Signal engine.Signal
	// NeedBytes is how much should come free, garbage.Everything for as much as possible.
	NeedBytes int64
	Urgency   Urgency
	// ByAge, unless nil, wants the images that were unused for too long, and says since when that is
	// tracked (IGC-12).
	ByAge *time.Time
}

// Urgency says why something is reclaimed.
type Urgency int

const (
	// Routine is the kubelet's periodic garbage collection.
	Routine Urgency = iota
	// Forecast is for a threshold that is not met yet, but will be in moments.
	Forecast
	// Pressure is for a threshold that is met, or a pull that needs room.
	Pressure
)
