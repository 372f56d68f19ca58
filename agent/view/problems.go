package view

import (
	"fmt"
	"time"
)

// Problems are the reasons why figures or decisions are incomplete.
func (s Status) Problems(now time.Time) (out []string) {
	if s.Runtime.Error != "" {
		out = append(out, "the runtime can't be reached: "+s.Runtime.Error)
	}
	switch {
	case s.MeasuredAt == nil:
		out = append(out, "nothing was measured yet")
	case s.Problem != "":
		out = append(out, "figures are incomplete: "+s.Problem)
	}
	for _, r := range s.Stuck {
		out = append(out, fmt.Sprintf("%s: not updated for %s: %s", r.Role, now.Sub(r.Since).Round(time.Second), r.Reason))
	}
	if s.Snapshotter != nil {
		for _, p := range s.Snapshotter.Problems {
			out = append(out, "split snapshotter: "+p)
		}
	}
	if r := s.Reclaim; r != nil {
		if r.Problem != "" {
			out = append(out, "nothing is decided: "+r.Problem)
		}
		if r.Held != "" {
			out = append(out, "no pod is evicted yet: "+r.Held)
		}
		for _, o := range r.Overlaps {
			out = append(out, "eviction is off for a threshold at or below the kubelet's: "+o)
		}
	}
	return out
}
