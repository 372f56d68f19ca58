package random

import (
	"cmp"
	"fmt"
	"strings"
	"time"
)

// A Result is what a scenario came to on one node.
type Result struct {
	// Fates are in the order of the scenario's workloads.
	Fates []Fate
	// Pressure is how long the node had the condition DiskPressure, and Tainted how long it had any taint.
	Pressure, Tainted time.Duration
	LeastRoomMiB      int
	// Idle says that the node has cleave, and that cleave has done nothing.
	Idle bool
	// Events and Status are cleave's. Only [Scenario.Wanted] reads them.
	Events []Event
	Status string
}

// An Event is one of Kubernetes.
type Event struct{ Reason, Message string }

// A Fate is what the owner of a workload has seen.
type Fate struct {
	Workload

	// Ended counts the pods that had started and that ended against the owner's will, and restarts.
	Ended int
	// Lost counts a Job's failed attempts, and Failed says that it has given up.
	Lost   int
	Failed bool
	// NotReady is how long fewer pods were ready than wanted; 0 for a Job.
	NotReady time.Duration
	// Took is how long a Job or a rollout was not complete, until the end of the window at most.
	Took time.Duration
	// Settled says that in the end it was complete, or ready and up to date.
	Settled bool
}

func (r Result) namesOf(match func(Fate) bool) (names []string) {
	for _, f := range r.Fates {
		if match(f) {
			names = append(names, f.Name)
		}
	}
	return names
}

func (r Result) String() string {
	var ended []string
	for _, f := range r.Fates {
		if f.Ended > 0 {
			ended = append(ended, fmt.Sprint(f.Name, "×", f.Ended))
		}
	}
	return fmt.Sprintf("ended %s, pressure %.0f s, least room %d MiB", cmp.Or(strings.Join(ended, " "), "none"), r.Pressure.Seconds(), r.LeastRoomMiB)
}

func (f Fate) String() string {
	return fmt.Sprintf("%s: %d ended, %d lost, not ready %.0f s, took %.0f s, failed %t, settled %t",
		f.Name, f.Ended, f.Lost, f.NotReady.Seconds(), f.Took.Seconds(), f.Failed, f.Settled)
}
