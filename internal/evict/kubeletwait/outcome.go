package kubeletwait

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/internal/policy"
)

// The ends of a wait that are not the decision of [control.Wait].
const (
	// Stopped fails the call, because this process stops or hands over.
	Stopped control.Answer = "stopped"
	// Cancelled is for a call that the kubelet has given up.
	Cancelled control.Answer = "cancelled"
)

// EventKind is the kind of a wait's event in the timeline.
const EventKind = "waited"

// Outcome is the end of a call that has waited or was failed.
type Outcome struct {
	At     time.Time
	Waited time.Duration
	Result control.Answer
	// Scarce is the reason for [control.Urgent].
	Scarce error
	// Reason is [control.Wait.Reason].
	Reason string
}

// Event is the outcome for the timeline.
func (o Outcome) Event() explain.Event {
	return explain.Event{At: o.At, What: EventKind, Text: fmt.Sprintf("the kubelet waited %.1fs (%s): %s", o.Waited.Seconds(), o.Result, o.reason())}
}

func (o Outcome) reason() string {
	const takesOver = "; the kubelet takes over"
	switch o.Result {
	case control.Relieved:
		return "the disk shortage has ended"
	case control.Deferred:
		return "the files of an evicted pod are still being deleted, so no other pod is evicted in this pass"
	case control.Corrected:
		return "the shortage has ended after cleave stepped in; the kubelet goes on, and reports DiskPressure"
	case control.Reported:
		return string(policy.PressureNeeded) + takesOver
	case Stopped:
		return "cleave stopped or handed over while it was freeing space"
	case Cancelled:
		return "it gave up the call, or exited"
	case control.Urgent:
		return fmt.Sprint(o.Scarce) + takesOver
	case control.TimedOut:
		return "the disk is still short" + takesOver
	default:
		why := explain.NoVictim(engine.Decision{NoVictim: o.Reason})
		return cmp.Or(why, "cleave is paused, or can do no better") + takesOver
	}
}

// Counts count the kubelet's calls that have waited or were failed.
type Counts struct {
	// Results counts those that have ended, by [Outcome.Result]; Seconds is the sum of their waits.
	Results map[string]int64 `json:"results"`
	Seconds float64          `json:"seconds"`
	// Waiting is how many wait now.
	Waiting int `json:"waiting"`
}

// String is for people: "2 relieved, 1 timeout, 19.5s in all". It is empty if no call has waited.
func (c Counts) String() string {
	var parts []string
	for _, result := range slices.Sorted(maps.Keys(c.Results)) {
		if n := c.Results[result]; n > 0 {
			parts = append(parts, fmt.Sprintf("%d %s", n, result))
		}
	}
	if parts != nil {
		parts = append(parts, fmt.Sprintf("%.1fs in all", c.Seconds))
	}
	if c.Waiting > 0 {
		parts = append(parts, fmt.Sprintf("%d waiting now", c.Waiting))
	}
	return strings.Join(parts, ", ")
}
