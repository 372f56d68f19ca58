// Package enginetest makes inputs for tests of the engine's callers.
package enginetest

import (
	"time"

	"github.com/cleave-cri/cleave/engine"
)

// Attributed is the unattributed usage of a node on which everything has an owner.
func Attributed() (all []engine.Unattributed) {
	for _, s := range engine.Signals() {
		if s.Condition() == engine.DiskPressure {
			all = append(all, engine.Unattributed{Signal: s})
		}
	}
	return all
}

// Filled is a state in which the pods of an input have written all that they have within the last half hour, and
// nothing in the last minute.
func Filled(c engine.Config, in engine.Input) engine.State {
	empty, summary := in, *in.Summary
	summary.Pods = nil
	empty.Now, empty.Pods, empty.Summary = in.Now.Add(-30*time.Minute), nil, &summary
	s, _ := c.Sync(engine.State{}, empty) //nolint:forbidigo // only the history is kept
	in.Now = in.Now.Add(-time.Minute)
	s, _ = c.Sync(s, in) //nolint:forbidigo // as above
	return engine.State{History: s.History}
}
