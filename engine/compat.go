package engine

import (
	"encoding/json"
	"slices"
	"strings"
	"time"
)

// This file has what only older records, older saved states and older callers need.

// GrowthSample is a sample of [State.Growth]: a filesystem's available space and unattributed usage at one moment.
// In a pod's sample NobodysBytes is what its eviction frees, and AvailableBytes is its [LastingData].
type GrowthSample struct {
	At                           time.Time
	AvailableBytes, NobodysBytes int64
}

// migrated is s with its Growth converted to History. Growth has a filesystem's samples under its signal, and a
// pod's under a key that ends in its UID, without those that equal the one before.
func (s State) migrated(layout Layout) State {
	if len(s.Growth) == 0 {
		return s
	}
	s.History = map[Signal]History{}
	for _, signal := range pools(layout) {
		for _, disk := range s.Growth[signal] {
			u := UsageSample{At: disk.At, Available: disk.AvailableBytes, Unattributed: disk.NobodysBytes, Pods: map[string]PodShare{}}
			for key, list := range s.Growth {
				if uid, ok := strings.CutPrefix(string(key), signal.disk(layout)+" "+string(signal.Resource())+" of "); ok && len(list) > 0 {
					later, _ := slices.BinarySearchFunc(list, u.At.Add(1), func(g GrowthSample, t time.Time) int { return g.At.Compare(t) })
					then := list[max(0, later-1)]
					u.Pods[uid] = PodShare{Evictable: then.NobodysBytes, Lasting: then.AvailableBytes}
					u.AllPods.add(u.Pods[uid])
				}
			}
			s.History[signal] = append(s.History[signal], u)
		}
	}
	s.Growth = nil
	return s
}

// UnmarshalJSON also reads the key that records of format 1 have for the unattributed growth.
func (h *Hold) UnmarshalJSON(text []byte) error {
	type fields Hold
	return json.Unmarshal(text, &struct {
		*fields
		Old *int64 `json:"NobodysBytes"`
	}{(*fields)(h), &h.NobodysBytes})
}

// holds is d.Hold. Engines up to version 16 left it unset for the holds that they derived from RetryAt.
func (d Departure) holds() bool {
	if d.Hold {
		return true
	}
	pinned := d.RetryAt > 0
	return pinned && (d.LeftData || d.Repeats > 0)
}

// Floods says that a pod is a cause on the filesystem of d's threshold, and uses up the margin within ten minutes.
//
// Deprecated: use [Assessment.Causes].
func (c Config) Floods(s State, _ Input, d Decision, uid string) bool {
	a := c.Assessed(s, d, d.Threshold.Signal)
	return a != nil && slices.ContainsFunc(a.Causes, func(g Grower) bool { return g.UID == uid && g.within(lookAhead) >= a.margin() })
}
