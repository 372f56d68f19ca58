package engine

import (
	"cmp"
	"slices"
	"strings"
	"time"
)

// Departure is a pod that was evicted.
type Departure struct {
	UID   string
	Owner string `json:",omitempty"`
	At    time.Time
	// Repeats counts the earlier evictions of its owner that were each less than an hour before the next.
	Repeats int `json:",omitempty"`
	// Signal and RetryAt are set only by earlier engines, for a pinned pod.
	//
	// Deprecated: use Hold.
	Signal  Signal `json:",omitempty"`
	RetryAt int64  `json:",omitempty"`
	// LeftData and Hold are [Eviction.LeavesData] and [Eviction.HoldReplacement].
	LeftData, Hold bool `json:",omitempty"`
}

// Bar is a pod that is not evicted although it has caused a shortage, or one that may not start.
type Bar struct {
	UID   string
	Owner string `json:",omitempty"`
	// Why says which bound is reached.
	Why Bound
	// Went is the number of evictions within the last hour: of the owner's pods, or in all. For a hold it is
	// the number in a row.
	Went int
	// Until is when the pod may be evicted.
	Until time.Time
	// Node says that no pod at all may be evicted.
	Node bool `json:",omitempty"`
	// Signal and RetryAt are empty.
	//
	// Deprecated: a hold ends only at Until.
	Signal  Signal `json:"-"`
	RetryAt int64  `json:"-"`
}

// Bound is the reason for a [Bar]: mostly a limit that keeps evictions from becoming a storm.
type Bound string

// The bounds.
const (
	BackOff      Bound = "back-off"
	OwnerPerHour Bound = "owner's cap"
	PerHour      Bound = "node's cap"
	// The following protect a cause. They have no end, and no count.
	CriticalPod      Bound = "static or critical"
	WithinRequest    Bound = "within its request"
	HigherPriority   Bound = "of higher priority"
	DisruptionBudget Bound = "covered by a disruption budget"
	// OthersHoldMore is for a pod that the kubelet ranks after larger ones, which are enough to end the shortage.
	OthersHoldMore Bound = "smaller than other pods"
	// SparedData is Config.SpareLastingData.
	SparedData Bound = "spared for data that stays"
	// FreesNothing is for a pod whose data stays, if it has stopped writing or is not the largest cause.
	FreesNothing Bound = "of no use to evict"
	// FreesTooLittle is in records of earlier engines, for a pod whose eviction would not have ended the shortage.
	//
	// Deprecated: no pod is spared for that any more.
	FreesTooLittle Bound = "too small to end the shortage"
	// NoRoom was a hold that ended early.
	//
	// Deprecated: every hold is a [BackOff].
	NoRoom Bound = "no room"
)

// refusedFor is how long the refusal of a disruption budget is taken to stand.
const refusedFor = time.Minute

// Evicted is the state after a pod was evicted. The code that evicts calls it, because only actual
// evictions count.
func (s State) Evicted(e Eviction, now time.Time) State {
	d := Departure{UID: e.UID, Owner: e.Owner, At: now, LeftData: e.LeavesData(), Hold: e.HoldReplacement}
	if last, ok := s.lastOf(e.Owner, now); ok {
		d.Repeats = last.Repeats + 1
	}
	s.Gone = append(slices.Clone(s.Gone), d)
	return s
}

// lastOf is an owner's latest eviction within the hour.
func (s State) lastOf(owner string, now time.Time) (last Departure, ok bool) {
	for _, d := range recent(s.Gone, now) {
		if d.Owner == owner && owner != "" {
			if ok { // older saved states have no count
				d.Repeats = max(d.Repeats, last.Repeats+1)
			}
			last, ok = d, true
		}
	}
	return last, ok
}

// BudgetRefused is the state after a disruption budget has refused a pod's eviction.
func (s State) BudgetRefused(uid string, now time.Time) State {
	refused := map[string]time.Time{uid: now}
	for other, at := range s.Refused {
		if other != uid && s.refuses(other, now) {
			refused[other] = at
		}
	}
	s.Refused = refused
	return s
}

func (s State) refuses(uid string, now time.Time) bool {
	return now.Sub(s.Refused[uid]).Abs() < refusedFor
}

// LeavesData says that the pod is evicted for its [LastingData].
func (e Eviction) LeavesData() bool { return strings.HasPrefix(e.Subject, lastingPrefix) }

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

// nodeLimit bars a pod if the node has had too many evictions; nil if it has not. s.Gone has the last hour only. An eviction
// that replaces one of the kubelet has no limit.
func (c Config) nodeLimit(s State, uid, owner string) *Bar {
	most := cmp.Or(c.PerHour, 30)
	if !c.Options.BreakStorms || c.KubeletLag > 0 || len(s.Gone) < most {
		return nil
	}
	return &Bar{UID: uid, Owner: owner, Why: PerHour, Went: len(s.Gone), Until: s.Gone[len(s.Gone)-most].At.Add(time.Hour), Node: true}
}

// barred adds the limits of a pod's owner, which only the kubelet's policy has. A pod without an owner is not recreated.
func (c Config) barred(s State, pod *Pod, now time.Time) *Bar {
	if bar := c.nodeLimit(s, pod.UID, pod.Owner); bar != nil {
		return bar
	}
	if !c.Options.BreakStorms || pod.Owner == "" {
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

// TurnedAway says until when no pod of an owner starts, because one was evicted from this node with
// [Eviction.HoldReplacement]; nil if it may. The hold lasts as long as the kubelet would have reported pressure.
func (c Config) TurnedAway(s State, owner string, now time.Time) *Bar {
	last, _ := s.lastOf(owner, now)
	until := last.At.Add(min(c.TransitionPeriod, time.Hour))
	if !c.Options.BreakStorms || !last.holds() || !until.After(now) {
		return nil
	}
	return &Bar{Owner: owner, Why: BackOff, Went: last.Repeats + 1, Until: until}
}

// Holds are the owners whose pods are [Config.TurnedAway], in the order of their first evictions.
func (c Config) Holds(s State, now time.Time) (out []Bar) {
	for _, d := range s.Gone {
		if bar := c.TurnedAway(s, d.Owner, now); bar != nil && !slices.Contains(out, *bar) {
			out = append(out, *bar)
		}
	}
	return out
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
