package engine

import (
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/api/resource"
)

// The eviction line is where a pod may be evicted: a threshold of the kubelet's is met, or will be
// in moments. Reclaim begins earlier (Forecast).
const (
	// EvictionLead is how long before a threshold a pod may be evicted. It has a grace period of
	// 2 s (SYN-31), the API server and the kubelet take up to a second, and the last burst of its
	// writes may come just before the end. With less the kubelet would see the threshold met
	// meanwhile, and evict another pod.
	EvictionLead = 5 * time.Second
	// kubeletDelay is the time within which the kubelet notices that a threshold is met; from then
	// on it also wants the minimum reclaim.
	kubeletDelay = 10 * time.Second
	// learningTime is how long growth has to be observed after a start without history, before it
	// can be attributed. By then images may be deleted, too.
	learningTime = 2 * time.Minute
	// causeShare says that a quarter of a fill makes a cause.
	causeShare = 4
)

// respites are how long an eviction should keep the disk above its threshold; the first that can be
// achieved counts.
var respites = []time.Duration{5 * time.Minute, time.Minute}

// reclaimed are the thresholds that trigger reclaim: all configured ones, and a line of cleave's
// own on a disk without a hard threshold. Managed clusters configure nodefs alone, so that a
// separate disk for images fills up completely. No pod is evicted for that line: the kubelet would
// not evict one either.
func (c Config) reclaimed(layout Layout, all []Threshold, seen Observations) []Threshold {
	if !c.Options.Forecast {
		return all
	}
	out := slices.Clone(all)
	for _, own := range []struct {
		signal Signal
		share  float32
	}{{NodeFSAvailable, 0.1}, {ContainerFSAvailable, 0.1}, {ImageFSAvailable, 0.1}, {NodeFSInodesFree, 0.05}, {ContainerFSInodesFree, 0.05}, {ImageFSInodesFree, 0.05}} {
		_, ok := seen[own.signal]
		if ok && !slices.ContainsFunc(out, func(t Threshold) bool {
			return t.Hard() && !t.Inert && t.Signal.Resource() == own.signal.Resource() && together(t.Signal, own.signal, layout)
		}) {
			out = append(out, Threshold{Signal: own.signal, Value: Value{Share: own.share}})
		}
	}
	return out
}

// own says that a threshold is cleave's own and not one of the kubelet's.
func (c Config) own(t Threshold, d Detected) bool {
	return !slices.ContainsFunc(c.all(d), t.Same)
}

// beforeDue decides while no threshold is due. Only an eviction needs EvictionLead: reclaim alone
// begins later, and deletes less. If the growth is no pod's, the decision says so from then on.
func (c Config) beforeDue(d Decision, s State, in Input, stats podStats, seen Observations, last map[Signal]time.Time) Decision {
	early := d
	d.Outcome, d.Rule = Calm, "SYN-19"
	d = c.foresee(d, s, seen, last, in.Now)
	if early.Due = c.soonMet(s, seen, last, in.Now); len(early.Due) == 0 {
		return d
	}
	early.Choices = early.Due
	early = c.relieve(early, s, in, stats, seen, early.Due[0])
	layout := c.Options.layout(*s.Layout)
	switch {
	case early.Victim != nil:
		return early
	case early.NoVictim == "HoldFire" && d.Outcome == Foreseen && d.Threshold.Signal.pool(layout) == early.Threshold.Signal.pool(layout):
		early.NeedBytes = d.NeedBytes
		return early
	}
	return d
}

// soonMet returns the first hard threshold that will be met in moments at the present speed, raised
// as far as is needed to avoid that; else a soft one whose grace ends in moments, when the kubelet
// would evict a pod of its own choice. Only under the option Forecast, and only if there are new
// figures.
func (c Config) soonMet(s State, seen Observations, last map[Signal]time.Time, now time.Time) []Threshold {
	if !c.Options.Forecast {
		return nil
	}
	for _, next := range c.Coming(s.Trend, s, seen, now, EvictionLead) {
		t := next.Threshold
		o := seen[t.Signal]
		if !o.fresh(last, t.Signal) || c.own(t, *s.Layout) {
			continue
		}
		line := t.Value.Of(o.Capacity)
		line.Add(*quantity(s.Trend.ahead(t.Signal) + 1))
		t.Value = Value{Quantity: &line}
		t.MinReclaim = nil // the kubelet wants it only once the threshold is met
		if t.met(o, false) {
			return []Threshold{t}
		}
	}
	for _, next := range c.graceEnds(s, seen, now) {
		if t := next.Threshold; next.In <= EvictionLead && seen[t.Signal].fresh(last, t.Signal) {
			return []Threshold{t}
		}
	}
	return nil
}

// growthKnown says whether growth on the filesystem of t was observed for long enough to attribute
// it: a process that has just started, and lost its history, evicts no pod.
func (c Config) growthKnown(s State, t Threshold, layout Layout, now time.Time) bool {
	if !c.Options.HoldFire {
		return true
	}
	for signal, list := range s.Growth {
		if len(list) > 0 && together(signal, t.Signal, layout) && now.Sub(list[0].At) >= learningTime {
			return true
		}
	}
	return false
}

// evictionNeed is how much space evictions have to free for t, in its unit: the amount for which
// the kubelet would evict pods.
func (c Config) evictionNeed(s State, t Threshold, layout Layout, seen Observations, now time.Time) resource.Quantity {
	o := seen[t.Signal]
	short := t.Value.Of(o.Capacity)
	met := slices.IndexFunc(s.Met, func(m MetThreshold) bool { return m.Threshold.Same(t) })
	if t.MinReclaim != nil && met >= 0 && now.Sub(s.Met[met].Since) >= kubeletDelay {
		short.Add(t.MinReclaim.Of(o.Capacity))
	}
	short.Sub(*quantity(o.Available))
	short.Sub(*quantity(missing(c.pendingFrees(s, layout, seen, now), t, layout, o)))
	return short
}

// choose picks the pods to evict for d's threshold under the option OnlyWhoHelps. It follows the
// ranking until the pods passed would free enough, and of those it takes as few as possible,
// largest first: evicting the others would be pointless. If all together don't free enough, no pod
// is evicted. A pod that BreakStorms bars is not replaced by another one, which is not the cause;
// below the floor it is evicted.
func (c Config) choose(d Decision, s State, in Input, stats podStats, seen Observations, low bool) Decision {
	t, layout := d.Threshold, c.Options.layout(*s.Layout)
	short := c.evictionNeed(s, t, layout, seen, in.Now)
	if short.Sign() <= 0 && s.isMet(t) {
		d.NoVictim = "JudgeOwnFilesystem"
		return d
	}
	if short.Sign() <= 0 { // the caller asks which pod would be evicted
		short = *quantity(1)
	}
	shortNow := short.Value()
	// What a pod would still write counts for evicting it, and against evicting the others instead.
	var may []*Ranked
	some := false
	for i := range d.Ranking {
		r := &d.Ranking[i]
		if some = some || !r.Critical; !r.Critical && r.Usage.Sign() > 0 {
			may = append(may, r)
		}
	}
	// Where the kubelet would evict a pod anyway, a short respite is better than none.
	enough, gains := 0, map[*Ranked]resource.Quantity{}
	recent := s.recentGrowth(t.Signal, layout, seen[t.Signal].Available, d.Ranking, stats, in.Now)
	for _, ahead := range respites {
		grows := c.expectedGrowth(s, t, layout, may, stats, recent, in.Now, ahead)
		if enough = enoughPods(may, grows, d.Hold.growth(in.Now, ahead), &short, gains); enough > 0 || !low {
			break
		}
	}
	if enough == 0 {
		switch d.NoVictim = "OnlyWhoHelps"; {
		case d.Hold != nil && d.Hold.Holds:
			d.NoVictim = "HoldFire" // and the reason is known
		case !some:
			d.NoVictim = "SYN-28"
		}
		return d
	}
	may = largestFirst(may[:enough], gains, max(shortNow, short.Value()/3))
	if outgrown(d, gains, in.Now) {
		d.NoVictim = "HoldFire"
		return d
	}
	if c.mayEndInTime(s, d, may[0], recent, stats, in.Now) {
		d.NoVictim = "Forecast"
		return d
	}
	if mayBeSpike(s, d, may[0].UID, recent, shortNow, stats, layout, in.Now) || othersMayDo(s, d, may[0], recent, shortNow, stats, in.Now) ||
		(s.isMet(t) || c.own(t, *s.Layout)) && endedMayDo(d, may[0], recent, shortNow, stats, layout) {
		d.NoVictim = "Spike"
		return d
	}
	for _, r := range may {
		if bar := c.barred(s, r.pod, in.Now); bar != nil && (bar.Node || !low) {
			d.Barred = append(d.Barred, *bar)
			if d.Victim == nil {
				d.NoVictim = "BreakStorms"
			}
			return d
		}
		e := c.evict(r.pod, t, stats[r.UID], seen[t.Signal])
		if d.Victim == nil {
			d.Victim = e
		} else {
			d.Further = append(d.Further, *e)
		}
		if short.Sub(gains[r]); !c.Options.Batch || short.Sign() <= 0 {
			return d
		}
		s = s.Evicted(*e, in.Now) // the bounds count it as evicted
	}
	return d
}

// largestFirst orders ranked pods by what their eviction frees. That is partly a forecast, so it
// overrules a request or a priority only by a wide margin: a pod that ranks ahead of the largest for
// one of these comes first if it frees at least a third as much, or an amount that is ample.
func largestFirst(ranked []*Ranked, gains map[*Ranked]resource.Quantity, ample int64) []*Ranked {
	out := slices.Clone(ranked)
	slices.SortStableFunc(out, func(a, b *Ranked) int {
		x, y := gains[a], gains[b]
		return y.Cmp(x)
	})
	largest, most := out[0], gains[out[0]]
	ahead := ranked[:slices.Index(ranked, largest)]
	for i, r := range out {
		if gain := gains[r]; gain.Value() >= min(most.Value()/3, ample) && (r.Priority < largest.Priority || r.Exceeds != largest.Exceeds) && slices.Contains(ahead, r) {
			return slices.Insert(slices.Delete(out, i, i+1), 0, r)
		}
	}
	return out
}

// outgrown says that growth outside of pods would soon use up what evictions free: what any pod
// frees within one respite, and what all free within two. Pod after pod would be evicted in vain.
// With a minimum reclaim that is the lesser loss: the kubelet would evict for all of it.
func outgrown(d Decision, gains map[*Ranked]resource.Quantity, now time.Time) bool {
	if d.Hold == nil || !d.Hold.Holds || d.Threshold.MinReclaim != nil {
		return false
	}
	growth := d.Hold.growth(now, respites[0])
	var all resource.Quantity
	for _, gain := range gains {
		if gain.CmpInt64(growth) >= 0 {
			return false
		}
		all.Add(gain)
	}
	return all.Value()/2 < growth
}

// mayEndInTime says that d's threshold is not met yet, and that what fills the disk is neither the
// victim nor a writer outside of pods. It is a pull, or another pod, which must not be able to cost
// its neighbour a pod by stopping just short of the threshold. Nor is a pod evicted for a forecast
// that its request protects, or its priority from a pod that has taken the room.
func (c Config) mayEndInTime(s State, d Decision, victim *Ranked, recent recentGrowth, stats podStats, now time.Time) bool {
	switch {
	case !c.own(d.Threshold, *s.Layout):
		return false
	case !victim.Exceeds, s.lowerPriorityGrew(d, c.Options.layout(*s.Layout), stats, victim):
		return true
	case recent.fills(victim.UID):
		return false
	}
	h := d.Hold
	return h == nil || !h.Holds || float64(h.NobodysBytes) < s.Trend.speed(d.Threshold.Signal)*now.Sub(h.Since).Seconds()/causeShare
}

// enoughPods is how many of the pods in may, in their order, make up the present shortage and that
// of the near future; 0 if all of them don't. Unattributed usage grows whichever pod is evicted, and
// a pod's for as long as it lives, as grows says. short is set to the amount to make up, gains to
// what each pod's eviction frees.
func enoughPods(may []*Ranked, grows []int64, unattributed int64, short *resource.Quantity, gains map[*Ranked]resource.Quantity) int {
	all := short.DeepCopy()
	all.Add(*quantity(unattributed))
	for i, r := range may {
		gain := r.Usage.DeepCopy()
		gain.Add(*quantity(grows[i]))
		gains[r] = gain
		all.Add(*quantity(grows[i]))
	}
	left := all.DeepCopy()
	for i, r := range may {
		if left.Sub(gains[r]); left.Sign() <= 0 {
			*short = all
			return i + 1
		}
	}
	return 0
}
