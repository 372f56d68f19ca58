package engine

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/api/resource"
)

// Unattributed is usage of a filesystem that belongs to no known pod or image.
type Unattributed struct {
	// Signal of the filesystem's bytes, or of its inodes: then Bytes is their number.
	Signal Signal
	Bytes  int64
	// Who lists the likely owners, most bytes first.
	Who []Suspect `json:",omitempty"`
}

// Suspect is a user of a filesystem outside all pods, such as a daemon.
type Suspect struct {
	Name  string
	Bytes int64
}

// GrowthSample is the available space and the unattributed usage at one moment.
type GrowthSample struct {
	At                           time.Time
	AvailableBytes, NobodysBytes int64
}

// Hold says what the option HoldFire found on the filesystem under pressure.
type Hold struct {
	// Holds says that the unattributed share of the growth is above Config.HoldShare.
	Holds bool
	// Since is when growth begins to count: some minutes before the pressure.
	Since time.Time
	// GrewBytes is by how much available space fell, NobodysBytes how much of that is unattributed.
	GrewBytes, NobodysBytes int64
	// Late says that, in the first moments of the pressure, the unattributed bytes exceed the first
	// pod's lead over the second: attribution is a second behind, and they may be the second pod's.
	Late bool `json:",omitempty"`
	// Who lists the users of the filesystem outside all pods.
	Who []Suspect `json:",omitempty"`

	// most is what NobodysBytes would be by the lowest sample.
	most int64
	// steady bounds the speed at which that growth is expected to go on: one large file has none.
	steady float64
}

// accountsLate is how long attribution may lag behind what a filesystem shows: three looks of the
// index at files that are being written.
const accountsLate = 3 * time.Second

// How many samples of unattributed usage are remembered: about five minutes.
const (
	growthSamples = 10
	growthApart   = 30 * time.Second
)

// remember keeps what the options need later. While a threshold is met, growth is not sampled: what
// counts is the growth before and since.
func (c Config) remember(s State, seen Observations, in Input, stats podStats) State {
	if c.Options.AwaitFreed {
		s = c.awaitEnded(s.forgetEnded(in.Pods), in)
	}
	if c.Options.Forecast {
		s.Trend = s.Trend.Add(seen, in.Now)
	}
	if c.Options.BreakStorms {
		s.Gone = recent(s.Gone, in.Now)
	}
	if c.Options.AwaitFreed {
		s.Freed = c.pendingFrees(s, c.Options.layout(*s.Layout), seen, in.Now)
	}
	if c.Options.HoldFire && len(in.Unattributed) == 0 {
		return s // not all usage is measured yet
	}
	layout := c.Options.layout(*s.Layout)
	if c.Options.OnlyWhoHelps {
		s = s.withRecent(layout, seen, in, stats)
	}
	if !c.Options.HoldFire {
		return s
	}
	next := maps.Clone(s.Growth)
	if next == nil {
		next = map[Signal][]GrowthSample{}
	}
	for _, u := range inOrder(in.Unattributed) {
		o, ok := seen[u.Signal]
		pressed := slices.ContainsFunc(s.Met, func(m MetThreshold) bool { return together(m.Threshold.Signal, u.Signal, layout) })
		list := next[u.Signal]
		if len(list) > 0 && in.Now.Before(list[len(list)-1].At) {
			list = nil // the clock was set back
		}
		if !ok || pressed && len(list) > 0 || len(list) > 0 && in.Now.Sub(list[len(list)-1].At) < growthApart {
			next[u.Signal] = list
			continue
		}
		sample := GrowthSample{At: in.Now, AvailableBytes: o.Available, NobodysBytes: u.Bytes + c.protectedUsage(u.Signal, layout, in.Pods, stats)}
		next[u.Signal] = append(slices.Clone(list[max(0, len(list)+1-growthSamples):]), sample)
		c.rememberPods(next, u.Signal, layout, in, stats)
	}
	s.Growth = next
	return s
}

// protectedUsage is how much the pods that are never evicted use on the filesystem of a signal. If
// that grows, evicting others helps as little as with unattributed growth.
func (c Config) protectedUsage(signal Signal, layout Layout, pods []Pod, stats podStats) int64 {
	var sum resource.Quantity
	for i := range pods {
		if st := stats[pods[i].UID]; st != nil && pods[i].Critical() {
			sum.Add(diskUsage(&pods[i], st, counted(signal, layout), signal.Resource()))
		}
	}
	return sum.Value()
}

// hold attributes the growth on the filesystem of t; nil if that is not possible. For inodes the
// figures are counts, not bytes.
func (c Config) hold(s State, in Input, t Threshold, layout Layout, seen Observations, stats podStats) *Hold {
	if !c.Options.HoldFire {
		return nil
	}
	for _, u := range inOrder(in.Unattributed) {
		list := s.Growth[u.Signal]
		o, ok := seen[u.Signal]
		if !ok || len(list) == 0 || u.Signal.Resource() != t.Signal.Resource() || !together(u.Signal, t.Signal, layout) {
			continue
		}
		base, present := baseline(list), GrowthSample{At: in.Now, NobodysBytes: u.Bytes + c.protectedUsage(u.Signal, layout, in.Pods, stats)}
		h := &Hold{Since: base.At, GrewBytes: base.AvailableBytes - o.Available, NobodysBytes: present.NobodysBytes - base.NobodysBytes, Who: u.Who}
		h.most, h.steady = present.NobodysBytes-slices.MinFunc(list, byBytes).NobodysBytes, math.MaxInt64
		if len(list) > 1 {
			h.steady = 2 * max(secondSpeed(append(slices.Clone(list), present)), s.Trend.speed(t.Signal))
		}
		// If usage as a whole did not grow, pods freed more than others used.
		h.Holds = h.NobodysBytes > 0 && float64(h.NobodysBytes) > cmp.Or(c.HoldShare, 0.5)*max(0, float64(h.GrewBytes))
		return h
	}
	return nil
}

// baseline is the sample from which growth counts: the median of the older half. Any one sample may
// have been taken between a large write or deletion and its attribution.
func baseline(list []GrowthSample) GrowthSample {
	older := slices.SortedStableFunc(slices.Values(list[:(len(list)+1)/2]), byBytes)
	first, _ := slices.BinarySearchFunc(older, older[(len(older)-1)/2], byBytes)
	return older[first]
}

func byBytes(a, b GrowthSample) int { return cmp.Compare(a.NobodysBytes, b.NobodysBytes) }

// late says whether the pod that would be evicted first may be the wrong one, because the latest
// writes are not attributed yet. That is so only between pods that rank by bytes, and only until
// attribution must have caught up.
func late(s State, d Decision, now time.Time) bool {
	if d.Hold == nil {
		return false
	}
	met := slices.IndexFunc(s.Met, func(m MetThreshold) bool { return m.Threshold.Signal == d.Threshold.Signal })
	if met < 0 || now.Sub(s.Met[met].Since) >= accountsLate || now.Before(s.Met[met].Since) {
		return false
	}
	var first *Ranked
	for i := range d.Ranking {
		r := &d.Ranking[i]
		switch {
		case r.Critical:
			continue
		case first == nil:
			first = r
			continue
		}
		return first.Measured == r.Measured && first.Exceeds == r.Exceeds && first.Priority == r.Priority &&
			d.Hold.NobodysBytes > first.Over.Value()-r.Over.Value()
	}
	return false
}

// growth is by how much unattributed usage will grow in the time ahead, if it continues as
// observed.
func (h *Hold) growth(now time.Time, ahead time.Duration) int64 {
	if h == nil || h.NobodysBytes <= 0 || !h.Since.Before(now) {
		return 0
	}
	return truncate(min(float64(h.NobodysBytes)*min(1, ahead.Seconds()/now.Sub(h.Since).Seconds()), h.steady*ahead.Seconds()))
}

// OnlyLate says that late attribution is the only reason to hold fire: in a moment it will have
// caught up.
func (h *Hold) OnlyLate() bool { return h != nil && h.Late && !h.Holds }

// inOrder is list by signal, most bytes first: which of several entries counts for a filesystem
// must not depend on the caller's order.
func inOrder(list []Unattributed) []Unattributed {
	return slices.SortedStableFunc(slices.Values(list), func(a, b Unattributed) int {
		return cmp.Or(cmp.Compare(a.Signal.rank(), b.Signal.rank()), cmp.Compare(b.Bytes, a.Bytes))
	})
}

// belowFloor says whether so little is left that nothing holds any more: less than Config.HoldFloor
// of the hard threshold of the signal, or of t if there is none.
func (c Config) belowFloor(t Threshold, detected Detected, seen Observations) bool {
	o, ok := seen[t.Signal]
	if !ok {
		return false
	}
	floor := cmp.Or(c.HoldFloor, 0.5)
	if floor >= 1 && t.Hard() {
		return t.met(o, false) // or it will be in moments
	}
	for _, other := range c.all(detected) {
		if other.Signal == t.Signal && other.Hard() && !other.Inert {
			t = other
		}
	}
	line := t.Value.Of(o.Capacity)
	return float64(o.Available) < floor*line.AsApproximateFloat64()
}
