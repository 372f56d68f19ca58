package engine

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"
)

// Departure is a pod that was evicted.
type Departure struct {
	UID   string
	Owner string `json:",omitempty"`
	At    time.Time
}

// Bar is a pod that is not evicted although it has caused a shortage, or one that may not start.
type Bar struct {
	UID   string
	Owner string `json:",omitempty"`
	// Why says which bound is reached.
	Why Bound
	// Went is the number of evictions within the last hour: of the owner's pods, or in all.
	Went int
	// Until is when the pod may be evicted.
	Until time.Time
	// Node says that no pod at all may be evicted.
	Node bool `json:",omitempty"`
}

// Bound is the reason for a [Bar]: mostly a limit that keeps evictions from becoming a storm.
type Bound string

// The bounds.
const (
	BackOff      Bound = "back-off"
	OwnerPerHour Bound = "owner's cap"
	PerHour      Bound = "node's cap"
	// CriticalPod and WithinRequest have no end, and no count.
	CriticalPod   Bound = "static or critical"
	WithinRequest Bound = "within its request"
	// NoRoom lasts until the disk has room again on which the owner's last pod has left its data.
	NoRoom Bound = "no room"
)

// Evicted is the state after a pod was evicted. The code that evicts calls it, because only actual
// evictions count.
func (s State) Evicted(e Eviction, now time.Time) State {
	s.Gone = append(slices.Clone(s.Gone), Departure{UID: e.UID, Owner: e.Owner, At: now})
	if e.LeavesData() && e.Owner != "" {
		waiting := map[string]Signal{}
		maps.Copy(waiting, s.Waiting)
		waiting[e.Owner] = Signal(e.Cause)
		s.Waiting = waiting
	}
	return s
}

// LeavesData says that the pod is evicted for its [LastingData].
func (e Eviction) LeavesData() bool { return strings.HasPrefix(e.Subject, lastingPrefix) }

// stillWaiting are the owners whose disk is not two margins above its thresholds yet. With less their next pod
// would be evicted at once, and each would leave less for the others.
func (c Config) stillWaiting(s State, seen Observations) map[string]Signal {
	waiting := maps.Clone(s.Waiting)
	maps.DeleteFunc(waiting, func(_ string, signal Signal) bool {
		o, ok := seen[signal]
		line, _ := Line(c.Thresholds, signal, c.Options.layout(*s.Layout), seen)
		return ok && o.Available >= line+DefaultMargin().of(signal, o.Capacity)
	})
	return waiting
}

// recent drops entries older than an hour. Entries in the future, because the clock was set back,
// count as of now: their real time is unknown, and a bound must not be forgotten for that.
func recent(list []Departure, now time.Time) []Departure {
	out := slices.DeleteFunc(slices.Clone(list), func(d Departure) bool { return now.Sub(d.At) >= time.Hour })
	for i := range out {
		if out[i].At.After(now) {
			out[i].At = now
		}
	}
	slices.SortStableFunc(out, func(a, b Departure) int { return a.At.Compare(b.At) })
	return out
}

// barred says why a pod may not be evicted now; nil if it may. s.Gone has the last hour only. A pod
// without an owner is not recreated: only the node's cap applies to it.
func (c Config) barred(s State, pod *Pod, now time.Time) *Bar {
	if !c.Options.BreakStorms {
		return nil
	}
	if most := cmp.Or(c.PerHour, 30); len(s.Gone) >= most {
		return &Bar{UID: pod.UID, Owner: pod.Owner, Why: PerHour, Went: len(s.Gone), Until: s.Gone[len(s.Gone)-most].At.Add(time.Hour), Node: true}
	}
	if pod.Owner == "" {
		return nil
	}
	var went []time.Time
	for _, d := range s.Gone {
		if d.Owner == pod.Owner {
			went = append(went, d.At)
		}
	}
	if len(went) == 0 {
		return nil
	}
	bar := &Bar{UID: pod.UID, Owner: pod.Owner, Went: len(went)}
	if most := cmp.Or(c.OwnerPerHour, 4); len(went) >= most {
		bar.Why, bar.Until = OwnerPerHour, went[len(went)-most].Add(time.Hour)
		return bar
	}
	rest := cmp.Or(c.BackOff, time.Minute)
	for range len(went) - 1 {
		rest = min(2*rest, time.Hour)
	}
	if bar.Why, bar.Until = BackOff, went[len(went)-1].Add(rest); bar.Until.After(now) {
		return bar
	}
	return nil
}

// TurnedAway says until when no pod of an owner starts, because one was evicted from this node: the
// next one would fill the same disk. It lasts as long as the kubelet reports pressure after an
// eviction, which it never sees if cleave is in time, and doubles with each further eviction within
// the hour. If the pod has left its data, it also lasts until there is room ([NoRoom]). The evictions of other
// owners never count. nil if the pod may start.
func (c Config) TurnedAway(s State, owner string, now time.Time) *Bar {
	if !c.Options.BreakStorms {
		return nil
	}
	bar, rest := Bar{Owner: owner, Why: BackOff}, c.TransitionPeriod
	for _, d := range recent(s.Gone, now) {
		if d.Owner == owner && owner != "" {
			bar.Went++
			bar.Until = d.At.Add(rest)
			rest *= 2
		}
	}
	if _, waits := s.Waiting[owner]; waits {
		bar.Why = NoRoom
	} else if !bar.Until.After(now) {
		return nil
	}
	return &bar
}

// withinBounds splits pods above their own limits into those to evict and those that are barred,
// because their owner only recreates them.
func (c Config) withinBounds(s State, over []Eviction, now time.Time) (goes []Eviction, barred []Bar) {
	for _, e := range over {
		bar := c.barred(s, &Pod{UID: e.UID, Owner: e.Owner}, now)
		if bar == nil {
			goes = append(goes, e)
			s = s.Evicted(e, now) // two of one owner in one pass count as two
			continue
		}
		barred = append(barred, *bar)
	}
	return goes, barred
}
