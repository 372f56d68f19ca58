package control

import (
	"errors"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/record"
)

// Event is something that has happened: one of the types in this file.
type Event interface{ event() }

// Polled has what is available on the filesystems. Seen is nil if they could not be measured.
type Polled struct{ Seen engine.Observations }

// Observed answers [Observe].
type Observed struct {
	// Input has the filesystems' present figures. Those of pods may be some seconds old.
	Input engine.Input
	// Config says how to decide about it, see [Configure]; Images is the policy for routine
	// collections.
	Config engine.Config
	Images garbage.ImagePolicy
	// Incomplete says why not all usage in Input is measured; empty if it is.
	Incomplete string
	// Since is the time from which the node is watched, by this controller or earlier ones.
	Since time.Time
	// KubeletWaits says that a call of the kubelet has been answered with [Waits].
	KubeletWaits bool
	// Wait is the state of the kubelet's calls; nil if they don't come through cleave, or may not wait.
	Wait *Wait
	// PullsStopping says that pulls have made a disk short, and are being stopped.
	PullsStopping bool
	// Err says that the node could not be observed, and nothing can be decided.
	Err error
}

// PullsChecked answers [CheckPulls].
type PullsChecked struct{ Fit bool }

// Planned answers [Plan].
type Planned struct {
	Step record.Step
	Err  error
}

// Deleted answers [Delete]. Step has the outcome of each item, also with an error.
type Deleted struct {
	Step record.Step
	Err  error
}

// EvictionEnded says that an evicted pod is gone, or with Err that it stays.
type EvictionEnded struct {
	UID string
	// GainedBytes is what it had when it ended, nil if that is not known. [SpaceFreed] says that the space is back.
	GainedBytes *int64
	Err         error
}

// SpaceFreed says that the files of an evicted pod are deleted, and that their space has come back.
type SpaceFreed struct{ UID string }

// Pause stops deletions and evictions, or allows them again.
type Pause struct{ On bool }

// Restore continues where an earlier controller has ended. It comes before the first [Observed].
type Restore struct{ Saved Saved }

func (Polled) event()        {}
func (Observed) event()      {}
func (PullsChecked) event()  {}
func (Planned) event()       {}
func (Deleted) event()       {}
func (EvictionEnded) event() {}
func (SpaceFreed) event()    {}
func (Pause) event()         {}
func (Restore) event()       {}

// The errors in events that the controller tells apart.
var (
	// ErrUnknown says that it can't be determined what may be deleted, as while the runtime does not
	// answer. No pod is evicted meanwhile, however long that takes.
	ErrUnknown = errors.New("reclaimable items unknown")
	// ErrTooEarly says that images may not be deleted yet, shortly after a start. It comes with ErrUnknown.
	ErrTooEarly = errors.New("images may not be deleted yet")
	// ErrOthersRemove says that another program is removing images, whose space is still to come. It comes with
	// ErrUnknown.
	ErrOthersRemove = errors.New("another program is removing images")
	// ErrBusy says that a routine collection has to give way to one that a user or a pull asked for.
	ErrBusy = errors.New("another collection is in progress")
	// ErrGone says that a pod is gone without having been evicted.
	ErrGone = errors.New("the pod ended by itself")
	// ErrBudget says that a disruption budget has refused an eviction.
	ErrBudget = errors.New("its disruption budget forbids the eviction")
	// ErrNotEvicted says that an eviction was decided, but stopped before the pod was affected.
	ErrNotEvicted = errors.New("the eviction did not begin")
)

// LeftToKubeletError is the error of a plan whose items only the kubelet may delete. It wraps [ErrUnknown], but spares a pod
// only if they would end the shortage.
type LeftToKubeletError struct {
	Why error
	// Frees is the most that deleting them frees, in the signal's unit.
	Frees int64
	// Sure is the part of it that is certainly old enough for the kubelet. A pull can count only on that.
	// Both are garbage.Everything if a size is unknown.
	Sure int64
}

func (e LeftToKubeletError) Error() string   { return e.Why.Error() }
func (e LeftToKubeletError) Unwrap() []error { return []error{e.Why, ErrUnknown} }
