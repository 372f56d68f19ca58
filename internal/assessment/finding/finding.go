// Package finding has the one value for a problem of a node. Package detect makes findings; the verdict, doctor, the plugin,
// the page, the metrics and the node's condition show them, and judge nothing. It builds for every system.
package finding

import (
	"slices"
)

// Kind names a sort of problem. Kinds are released: they are in JSON, and a label of a metric.
type Kind string

// Severity says how grave a finding is.
type Severity string

// The severities, the gravest first.
const (
	// Critical means that pods can't start or write.
	Critical Severity = "critical"
	// Error means that something has run out, or that pods are refused. `cleave doctor` fails from here on.
	Error Severity = "error"
	// Warning means that someone should look.
	Warning Severity = "warning"
	// Info asks for no action.
	Info Severity = "info"
)

// Rank orders severities: the gravest has the lowest.
func (s Severity) Rank() int {
	return slices.Index([]Severity{Critical, Error, Warning, Info}, s)
}

// Finding is one problem of a node. Its texts are safe to print.
type Finding struct {
	Kind     Kind     `json:"kind"`
	Severity Severity `json:"severity"`
	// Label begins its line in the verdict, and has at most six letters.
	Label string `json:"label"`
	// State is its word in the list of `kubectl cleave`; empty if that does not show it.
	State string `json:"state,omitempty"`
	// Device is its filesystem; empty if it concerns the node, or a pod.
	Device string `json:"device,omitempty"`
	// Inodes says that it is about the inodes of Device, not the space.
	Inodes bool `json:"inodes,omitempty"`
	// Summary says in one sentence what is wrong.
	Summary string `json:"summary"`
	// Headline takes the place of "No disk is short."; empty if that sentence is not misleading beside the finding.
	Headline string `json:"headline,omitempty"`
	// Evidence is what was seen, such as the newest error of the kernel.
	Evidence []string `json:"evidence,omitempty"`
	// Steps end it, the one that loses least first. Those that free space are ranked across findings, and are not here.
	Steps []Step `json:"steps,omitempty"`
	// Broken says that storage which every pod needs is proven to be broken. A node may be replaced for that.
	Broken bool `json:"broken,omitempty"`
}

// Findings are those of a node, the gravest first.
type Findings []Finding

// Where returns the findings that match.
func (all Findings) Where(matches func(Finding) bool) Findings {
	return slices.DeleteFunc(slices.Clone(all), func(f Finding) bool { return !matches(f) })
}

// Of returns the findings of some kinds.
func (all Findings) Of(kinds ...Kind) Findings {
	return all.Where(func(f Finding) bool { return slices.Contains(kinds, f.Kind) })
}

// Critical returns the findings that keep pods from starting or writing.
func (all Findings) Critical() Findings {
	return all.Where(func(f Finding) bool { return f.Severity == Critical })
}

// Broken returns the findings that prove broken storage.
func (all Findings) Broken() Findings {
	return all.Where(func(f Finding) bool { return f.Broken })
}

// Steps returns the steps of all findings, each once.
func (all Findings) Steps() (steps []Step) {
	for _, f := range all {
		for _, step := range f.Steps {
			if !slices.ContainsFunc(steps, step.sameAs) {
				steps = append(steps, step)
			}
		}
	}
	return steps
}
