// Package archive keeps the last seven days of the history in one preallocated file, and says what grew in them. The file
// has owners by name, so a pod and its replacement of the same name count as one.
package archive

import (
	"slices"

	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/internal/assessment/history"
)

// History is what is known of a period, the oldest first.
type History struct {
	Samples []history.Sample
	// Events are deletions, evictions and starts of processes.
	Events []explain.Event
}

// Of returns the samples of one filesystem.
func (h History) Of(id string) []history.Sample {
	return slices.DeleteFunc(slices.Clone(h.Samples), func(s history.Sample) bool { return s.ID != id })
}
