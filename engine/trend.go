package engine

import (
	"cmp"
	"math"
	"slices"
	"time"
)

// Trend remembers the last observations of each signal, to tell how fast they fall. It is plain
// data and immutable; Add returns another Trend.
type Trend map[Signal][]Sample

// Sample is one observation.
type Sample struct {
	At                  time.Time
	Available, Capacity int64
}

// How much a Trend remembers: enough for a median that one burst does not move, and nothing that
// was measured longer ago than trendFor, or that is dated further ahead than clockSlack.
const (
	remembered = 8
	trendFor   = 5 * time.Minute
	clockSlack = 10 * time.Second
)

// Many programs write in bursts, once a second or so. Their speed shows only over several windows
// that are longer than their pauses. For these a Trend keeps older samples, too, thinApart apart.
const (
	windows   = 3
	window    = 1250 * time.Millisecond
	thinApart = 250 * time.Millisecond
	thinFor   = 6 * time.Second
)

// The rests between two passes.
const (
	// LongestRest is the kubelet's: 10 s when nothing moves.
	LongestRest = 10 * time.Second
	// ShortestRest is for a disk that fills up within a second.
	ShortestRest = 100 * time.Millisecond
	// metRest is for when a threshold is met already.
	metRest = time.Second
)

// Add remembers observations. Each sample has the time of its measurement, or now if that is
// unknown. A sample that is not later than the last is not new. One that is earlier than all,
// because the clock was set back, restarts the list, as does a filesystem of another size. Samples
// that are too old or dated in the future are neither taken nor kept: one wrong date must not block
// the others.
func (t Trend) Add(seen Observations, now time.Time) Trend {
	next := make(Trend, len(seen))
	oldest, newest := now.Add(-trendFor), now.Add(clockSlack)
	unfit := func(s Sample) bool { return s.At.After(newest) || s.At.Before(oldest) }
	for signal, o := range seen {
		at := o.Time
		if at.IsZero() {
			at = now
		}
		// A record has no monotonic clock, whose seconds are a little longer or shorter; a replay
		// has to give the same result.
		at = at.Round(0)
		list := slices.DeleteFunc(append(make([]Sample, 0, len(t[signal])+1), t[signal]...), unfit)
		sample := Sample{At: at, Available: o.Available, Capacity: o.Capacity}
		switch {
		case unfit(sample):
		case len(list) == 0 || at.Before(list[0].At) || list[0].Capacity != o.Capacity:
			list = []Sample{sample}
		case at.After(list[len(list)-1].At):
			list = thinned(append(list, sample))
		}
		if len(list) > 0 {
			next[signal] = list
		}
	}
	return next
}

// thinned drops the samples that are not needed, in place.
func thinned(list []Sample) []Sample {
	oldest, out := list[len(list)-1].At.Add(-thinFor), list[:0]
	for i, s := range list {
		if i >= len(list)-remembered || !s.At.Before(oldest) {
			out, oldest = append(out, s), s.At.Add(thinApart)
		}
	}
	return out
}

// fallTo is the speed from s to a later sample.
func (s Sample) fallTo(later Sample) float64 {
	return (float64(s.Available) - float64(later.Available)) / later.At.Sub(s.At).Seconds()
}

// speed is how fast a signal falls, in its unit per second: the median of the last speeds, or the
// latest if that is less, because a fill may have stopped; or the speed of repeated bursts. It
// needs at least four speeds, so that one burst has none.
func (t Trend) speed(s Signal) float64 {
	if list := t[s]; !slices.ContainsFunc(list, func(earlier Sample) bool { return earlier.Available > list[len(list)-1].Available }) {
		return 0 // most signals stand still
	}
	falls := t.falls(s)
	if len(falls) < 4 {
		return 0
	}
	last := falls[len(falls)-1]
	slices.Sort(falls)
	return max(0, min(last, falls[(len(falls)-1)/2]), t.bursts(s))
}

// bursts is the mean speed of the last windows, but at most twice that of the slowest; 0 if they
// were not all observed within thinFor.
func (t Trend) bursts(s Signal) float64 {
	list := t[s]
	latest := list[len(list)-1]
	end, slowest, found := latest, math.Inf(1), 0
	oldest, newest := latest.At.Add(-thinFor), latest.At.Add(-window)
	for _, begin := range slices.Backward(list) {
		if begin.At.After(newest) || begin.At.Before(oldest) {
			continue
		}
		end, slowest, newest = begin, min(slowest, begin.fallTo(end)), begin.At.Add(-window)
		if found++; found == windows {
			return min(begin.fallTo(latest), 2*slowest)
		}
	}
	return 0
}

// EvictionLead is the time for which [Trend.Ahead] forecasts. A short disk that lasts less is about to be full.
const EvictionLead = 5 * time.Second

// rate is how much of a signal keeps being used in a second.
func (t Trend) rate(s Signal) int64 { return t.Ahead(s) / int64(EvictionLead/time.Second) }

// Ahead is how much of a signal will be used within EvictionLead. A fill that has only just begun
// may be one large file. So it is at most what was used during the samples, and at most four times
// the part of that which is four seconds old.
func (t Trend) Ahead(s Signal) int64 {
	var used, older float64
	for i, list := 1, t[s]; i < len(list); i++ {
		used += float64(more(list[i-1].Available, list[i].Available))
		if list[len(list)-1].At.Sub(list[i].At) >= 4*time.Second {
			older = used
		}
	}
	return truncate(min(used, 4*older, t.speed(s)*EvictionLead.Seconds(), math.MaxInt64/2))
}

// falls are the speeds at which a signal fell between its last samples, in its unit per second;
// negative where it rose.
func (t Trend) falls(s Signal) []float64 {
	out, list := make([]float64, 0, remembered), t[s]
	for i := max(1, len(list)+1-remembered); i < len(list); i++ {
		if list[i].At.After(list[i-1].At) {
			out = append(out, list[i-1].fallTo(list[i]))
		}
	}
	return out
}

// until is how long the space above t lasts at a speed.
func until(t Threshold, o Observation, fall float64) time.Duration {
	line := t.Value.Of(o.Capacity)
	seconds := (float64(o.Available) - line.AsApproximateFloat64()) / fall
	if fall <= 0 || math.IsNaN(seconds) || seconds > math.MaxInt64/float64(time.Second)/2 {
		return math.MaxInt64
	}
	return time.Duration(max(0, seconds) * float64(time.Second))
}

// Rest is when to look again: at half of the time until the next threshold is met at the latest
// speed, so that it is seen coming, within ShortestRest and LongestRest. Looking is cheap, so one
// burst is reason enough. While a threshold is met the rest is a second, or until its grace is
// over.
func (c Config) Rest(t Trend, s State, seen Observations, now time.Time) time.Duration {
	rest := LongestRest
	for _, m := range s.Met {
		left := metRest
		if !m.Acting {
			left = min(left, m.Since.Add(m.Threshold.Grace).Sub(now))
		}
		rest = min(rest, left)
	}
	if s.Layout == nil {
		return rest
	}
	for _, th := range c.all(*s.Layout) {
		o, ok := seen[th.Signal]
		falls := t.falls(th.Signal)
		if ok && !th.Inert && len(falls) > 0 && !th.met(o, false) {
			rest = min(rest, until(th, o, falls[len(falls)-1])/2)
		}
	}
	return max(ShortestRest, rest)
}

// Coming is a hard threshold that will be met soon.
type Coming struct {
	Threshold Threshold
	// In is how long it will take.
	In time.Duration
	// Reclaim may begin now; no pod is evicted for a forecast.
	Reclaim []Reclaim
}

// Coming lists the hard thresholds of disks that will be met within horizon at the present speed,
// soonest first. Neither a single burst, which would clear a node of its images, nor a fill that has
// stopped establishes a rate. The latest sample has to be the latest observation: one that Add rejected
// predicts nothing. The time since then counts.
func (c Config) Coming(t Trend, s State, seen Observations, now time.Time, horizon time.Duration) []Coming {
	if s.Layout == nil {
		return nil
	}
	layout := c.Options.layout(*s.Layout)
	var out []Coming
	for _, th := range c.reclaimLines(layout, c.all(*s.Layout), seen) {
		o, ok := seen[th.Signal]
		speed := t.speed(th.Signal)
		if !ok || speed == 0 || th.Inert || !th.Hard() || th.met(o, false) || th.Signal.disk(layout) == "" {
			continue
		}
		latest := t[th.Signal][len(t[th.Signal])-1]
		age := max(0, now.Sub(latest.At))
		if age > trendFor || !o.Time.IsZero() && !o.Time.Equal(latest.At) || o.Available != latest.Available {
			continue
		}
		o = c.afterFrees(s, th.Signal, seen, now)
		if in := max(0, until(th, o, speed)-age); in <= horizon {
			out = append(out, Coming{Threshold: th, In: in, Reclaim: c.Options.Deletes(th.Signal, *s.Layout)})
		}
	}
	slices.SortStableFunc(out, soonerFirst)
	return out
}

func soonerFirst(a, b Coming) int {
	return cmp.Or(cmp.Compare(a.In, b.In), compareThresholds(a.Threshold, b.Threshold))
}
