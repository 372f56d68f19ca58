package control

import (
	"maps"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/engine"
)

const (
	// PollPeriod is how often the filesystems are polled near a threshold: one statfs(2) for each, some microseconds.
	PollPeriod = 100 * time.Millisecond
	// longestPoll is the period far from all thresholds, where only fallocate(2) can reach one between two polls.
	longestPoll = time.Second
	// FastestBytes and FastestInodes are what a disk is taken to fill with in a second at most.
	FastestBytes, FastestInodes = 8 << 30, 500_000
	// farAhead is how long a threshold has to be away at the present speed for polls to be rarer: forecasts need many.
	farAhead = 10 * time.Minute
	// trendApart is the least time between the polls that a forecast is made from.
	trendApart = 50 * time.Millisecond
	// trendSpan is how many seconds of polls a forecast looks at.
	trendSpan = 7 * time.Second
)

// polls is what the controller knows between two passes, and when it wants the next.
type polls struct {
	// next is the time of the next poll, nextPass that of the next pass at the latest. lastPass is
	// when the last one began.
	next, nextPass, lastPass time.Time
	// safeUntil is how long the next poll can wait if no pass or collection is due.
	safeUntil time.Time
	// watermarks are the thresholds that the last pass did not find met.
	watermarks []watermark
	last       sample
	trend      engine.Trend
}

// watermark is a threshold that is not met yet, as an absolute amount of space or inodes.
type watermark struct {
	signal engine.Signal
	// at is the amount, seen what was available in the last pass.
	at, seen int64
}

// trigger is the amount below which a pass should not wait: more than a quarter of the space above the
// watermark has been used since the last one.
func (l watermark) trigger() int64 { return l.seen - (l.seen-l.at)/4 }

// watermarksOf are the amounts at which the thresholds will be met that are not met yet.
func watermarksOf(lines []engine.Threshold, seen engine.Observations) (watermarks []watermark) {
	for _, t := range lines {
		if o, ok := seen[t.Signal]; ok && !t.Inert && !t.Met(o) {
			at := t.Value.Of(o.Capacity)
			watermarks = append(watermarks, watermark{t.Signal, at.Value(), o.Available})
		}
	}
	return watermarks
}

// near says whether a poll has passed the trigger of any watermark.
func near(watermarks []watermark, seen engine.Observations) bool {
	return slices.ContainsFunc(watermarks, func(l watermark) bool {
		o, ok := seen[l.signal]
		return ok && o.Available < l.trigger()
	})
}

// sample is the result of a poll, with its time.
type sample struct {
	at   time.Time
	seen engine.Observations
}

// safeUntil is the time before which no writing can meet a watermark, and the next full longestPoll at most: other timers
// wake the process then. It is zero if that is unknown.
func safeUntil(watermarks []watermark, before, now sample) time.Time {
	if len(watermarks) == 0 {
		return time.Time{}
	}
	safe := longestPoll - time.Duration(now.at.UnixNano())%longestPoll
	for _, l := range watermarks {
		was, ok := before.seen[l.signal]
		is, ok2 := now.seen[l.signal]
		room, fastest := float64(is.Available-l.at), float64(FastestBytes)
		if l.signal.Resource() == engine.Inodes {
			fastest = FastestInodes
		}
		if !ok || !ok2 || room*now.at.Sub(before.at).Seconds() <= float64(was.Available-is.Available)*farAhead.Seconds() {
			return time.Time{}
		}
		safe = min(safe, time.Duration(min(room/fastest, 1)*float64(time.Second)))
	}
	return now.at.Add(safe)
}

// NextPoll is when an idle controller wants the next [Polled].
func (s State) NextPoll() time.Time {
	idle := slices.MinFunc([]time.Time{s.polls.safeUntil, s.polls.nextPass, s.collection.next}, time.Time.Compare)
	if s.collection.active || idle.Before(s.polls.next) {
		return s.polls.next
	}
	return idle
}

// Quiet is how long from now the controller has no use for polls while a signal falls from available at
// a speed, in its unit per second: no pass or collection is due, and no watermark is near. A simulation
// skips them.
func (s State) Quiet(now time.Time, signal engine.Signal, available int64, speed float64) time.Duration {
	if s.collection.active {
		return 0
	}
	quiet := min(s.polls.nextPass.Sub(now), s.collection.next.Sub(now)).Seconds()
	for _, l := range s.polls.watermarks {
		switch {
		case l.signal != signal:
		case available < l.trigger():
			return 0
		case speed > 0: // a forecast needs the polls of the seconds before it
			quiet = min(quiet, float64(available-l.trigger())/speed, float64(available-l.at)/speed-(s.horizon()+trendSpan).Seconds())
		}
	}
	return time.Duration(max(0, quiet) * float64(time.Second))
}

func (c *controller) polled(seen engine.Observations) {
	p := &c.polls
	p.next, p.safeUntil = c.now.Add(PollPeriod), time.Time{}
	calm := false
	if seen != nil { // after a failed poll the next pass finds out why
		isNear := near(p.watermarks, seen)
		isComing := !isNear && c.coming(seen)
		if calm = !isNear && !isComing; isNear || isComing && c.now.Sub(p.lastPass) >= engine.ShortestRest {
			p.nextPass = c.now
		}
		this := sample{c.now, seen}
		p.safeUntil, p.last = safeUntil(p.watermarks, p.last, this), this
	}
	switch {
	case c.collection.active && calm:
		c.collect()
		return
	case c.collection.active:
		c.endCollection()
	}
	if !c.now.Before(p.nextPass) {
		c.beginPass()
	} else if !c.now.Before(c.collection.next) {
		c.beginCollection(calm)
	}
}

// passNow has the next pass begin at once.
func (c *controller) passNow() { c.polls.next, c.polls.nextPass = c.now, c.now }

// coming adds a poll to the trend, and says whether a threshold will be met before a deletion or an
// eviction that starts now would end.
func (c *controller) coming(seen engine.Observations) bool {
	if len(c.config.Thresholds) == 0 || !c.config.Options.Forecast {
		return false
	}
	for _, list := range c.polls.trend {
		if c.now.Sub(list[len(list)-1].At) < trendApart {
			return false
		}
	}
	seen = maps.Clone(seen)
	for signal, o := range seen {
		o.Time = c.now // the same time for all
		seen[signal] = o
	}
	c.polls.trend = c.polls.trend.Add(seen, c.now)
	return len(c.config.Coming(c.polls.trend, c.engine, seen, c.now, c.horizon())) > 0
}

// comingIn says that the polls and the input of a pass have a threshold less than farAhead away. It leaves the trend as it is.
func (c *controller) comingIn(in engine.Input) bool {
	if in.Summary == nil || !c.config.Options.Forecast {
		return false
	}
	seen := in.Summary.Observe()
	return len(c.config.Coming(c.polls.trend.Add(seen, in.Now), c.engine, seen, in.Now, farAhead)) > 0
}

// horizon is how long before a threshold a pass may have something to do.
func (s State) horizon() time.Duration { return max(s.config.Horizon, engine.EvictionLead) }
