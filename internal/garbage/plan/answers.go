package plan

import (
	"cmp"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/internal/lib/termtext"
)

// Plan is what would be reclaimed, for each signal.
type Plan []Planned

// Planned is what would be reclaimed if a signal's threshold were met.
type Planned struct {
	Signal engine.Signal `json:"signal"`
	Steps  []record.Step `json:"steps,omitempty"`
	// Names are the names of images and containers, by their IDs in Steps.
	Names map[string]string `json:"names,omitempty"`
	// Problem says why the plan is incomplete; empty if it is complete.
	Problem string `json:"problem,omitempty"`
	// Short is a signal of that filesystem whose threshold is met, for bytes or inodes; empty if none.
	Short engine.Signal `json:"short,omitempty"`
	// Paused says why nothing is deleted now; empty if there is no pause.
	Paused string `json:"paused,omitempty"`
	// Hypothetical says that no running cleave reclaims: the plan takes every image to be old enough.
	Hypothetical bool `json:"hypothetical,omitempty"`
	// Skipped are the entries of reclaim.hostFiles of which files are left out.
	Skipped []Skipped `json:"skipped,omitempty"`
}

// Skipped says why files of a pattern in reclaim.hostFiles can't be deleted, and what to do about it.
type Skipped struct {
	Pattern string `json:"pattern"`
	Reason  string `json:"reason"`
	Remedy  string `json:"remedy"`
}

// Text is the pattern with the reason, safe to print.
func (s Skipped) Text() string { return termtext.Name(s.Pattern + " is skipped: " + s.Reason) }

// Name is the name of an item, or its ID.
func (p Planned) Name(id string) string { return cmp.Or(p.Names[id], id) }

// CollectRequest asks for a garbage collection.
type CollectRequest struct {
	// DryRun only reports what would be deleted.
	DryRun bool `json:"dryRun,omitempty"`
}

// Collected is what was deleted, or would be.
type Collected struct {
	// DryRun says that nothing was deleted.
	DryRun bool          `json:"dryRun,omitempty"`
	Steps  []record.Step `json:"steps,omitempty"`
	// Names are the names of images and containers, by their IDs in Steps, as far as they are known.
	Names   map[string]string `json:"names,omitempty"`
	Problem string            `json:"problem,omitempty"`
}
