package control

import (
	"errors"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
)

const (
	// blindRest is the pause after a pass that could not observe the node, or lacked a fact: a disk
	// may be filling up.
	blindRest = time.Second
	// measuringRest is the pause while an eviction waits for the next measurement.
	measuringRest = 300 * time.Millisecond
	// retries is how often in a row a reclaim that failed is repeated before pods may be evicted
	// instead.
	retries = 3
	// rankedFor is how old a ranking may be for an eviction: deleting takes minutes, and the pod
	// with the highest usage may have ended since.
	rankedFor = 10 * time.Second
)

// stage says which answer a pass waits for.
type stage int

const (
	idle stage = iota
	observing
	checkingPulls
	reclaiming
	// verifying observes the node after a reclaim.
	verifying
	// observingOthers and reclaimingOthers are for other short filesystems than the pass's own.
	observingOthers
	reclaimingOthers
)

// pass is one round of observing, deciding and acting.
type pass struct {
	stage  stage
	record record.Record
	// incomplete is [Observed.Incomplete].
	incomplete string
	// early says that the victim may not go yet.
	early   bool
	reclaim reclaim
	// held is [Report.Held].
	held string
	// again says that the disk is still short although the deletions should have been enough, or that they have
	// outlasted the ranking.
	again bool
}

func (c *controller) beginPass() {
	c.pass, c.polls.lastPass = pass{stage: observing}, c.now
	c.do(Observe{})
}

func (c *controller) observed(e Observed) {
	if c.pass.reclaim.counting {
		c.counted(e)
		return
	}
	switch c.pass.stage {
	case verifying:
		c.verified(e)
	case observingOthers:
		c.reclaimOthers(e)
	default:
		c.decide(e)
	}
}

// decide asks the engine about a new observation.
func (c *controller) decide(e Observed) {
	if e.Err != nil {
		c.polls.watermarks = nil // they are outdated, and would have every poll start a pass
		c.pass, c.relief, c.polls.nextPass = pass{}, Relief{}, c.polls.lastPass.Add(blindRest)
		return
	}
	c.config, c.images, c.since = c.reclaims.withHorizon(e.Config, c.now), e.Images, e.Since
	r, trend := c.newRecord(e.Input), c.engine.Trend
	if r.Config, r.State = c.config, c.engine; c.comingIn(e.Input) {
		r.State.Trend = c.polls.trend // polls notice it sooner than passes
	}
	r.Next, r.Decision = c.config.Sync(r.State, r.Input)
	if c.engine = r.Next; c.config.Options.Forecast && r.Input.Summary != nil {
		c.engine.Trend = trend.Add(r.Input.Summary.Observe(), r.Input.Now) // a forecast for the day needs more than the last second
	}
	c.pass = pass{stage: observing, record: r, incomplete: e.Incomplete}
	c.beginRelief()
	c.pass.early = c.tooEarly(e)
	c.act()
}

// act begins to carry out the pass's decision.
func (c *controller) act() {
	d := c.pass.record.Decision
	if c.do(Decided{c.pass.record.Input, d}); d.Outcome != engine.Pressure {
		c.reclaims.failures = 0 // nothing has to be repeated
	}
	switch {
	case d.Outcome == engine.OverLimit:
		c.evict(d.Limits)
		c.report()
	case c.settings.Passive && !c.evictionMayFollow(d):
		c.report()
	case d.Outcome == engine.Foreseen:
		c.pass.stage = checkingPulls
		c.do(CheckPulls{d.Threshold.Signal})
	case d.Outcome == engine.Pressure:
		c.beginReclaim(reclaiming, c.pass.record)
	default:
		c.report()
	}
}

func (c *controller) pullsChecked(fit bool) {
	if fit {
		c.report()
		return
	}
	c.beginReclaim(reclaiming, c.pass.record)
}

// reclaimed continues a pass after its reclaim.
func (c *controller) reclaimed() {
	p, done := &c.pass, c.pass.reclaim
	if p.stage == reclaimingOthers {
		c.do(Report{Record: done.record, Acted: done.acted(), News: done.acted()})
		c.endPass()
		return
	}
	p.record = done.record
	switch d := p.record.Decision; {
	case d.Outcome != engine.Pressure: // what has failed is retried when the disk is short
		c.report()
	case errors.Is(done.err, ErrUnknown) || done.err != nil && c.reclaims.failures < retries:
		c.reclaims.failures++
		p.held = done.err.Error() // no pod is evicted because a plan failed, or because there is none
		c.report()
	case len(d.Reclaim) > 0 && !c.dryRun():
		c.reclaims.failures, p.stage = 0, verifying
		c.do(Observe{})
	default:
		c.reclaims.failures = 0
		c.stillShort()
	}
}

// verified decides by a second observation whether the reclaim was enough.
func (c *controller) verified(e Observed) {
	r := &c.pass.record
	c.pass.early = c.pass.early || c.tooEarly(e) // the kubelet may have gone on meanwhile
	if e.Err == nil {
		r.After = e.Input.Summary
	}
	r.Verdict = &record.Verdict{Freed: c.engine.Freed}
	if r.Verdict.Resolved, r.Verdict.Still = c.config.Resolved(c.engine, r.Decision, r.After); r.Verdict.Resolved {
		c.report()
		return
	}
	c.stillShort()
}

// stillShort evicts the decision's victim, unless the next pass may know better.
func (c *controller) stillShort() {
	p, d := &c.pass, c.pass.record.Decision
	outrun := p.reclaim.err == nil && d.NeedBytes != nil && promised(p.record.Steps) >= *d.NeedBytes
	stale := p.reclaim.acted() && c.now.Sub(p.record.Input.Now) > rankedFor
	switch p.again = outrun || stale; {
	case p.again:
	case p.kubeletSuffices(p.record):
		p.held = "the kubelet can end the shortage by deleting images, which cleave may not"
		i := slices.IndexFunc(p.record.Steps, func(s record.Step) bool { return s.Error == p.reclaim.left.Error() })
		p.record.Steps = slices.Clone(p.record.Steps)
		p.record.Steps[i].Error += ". No pod is evicted while the kubelet can free enough"
	case d.Victim != nil && !p.early:
		c.evict(append([]engine.Eviction{*d.Victim}, d.Further...))
	}
	c.report()
}

// reportKey is the part of a pass's outcome that is compared to see whether a report is new.
type reportKey struct {
	outcome        engine.Outcome
	rule, noVictim string
	about          engine.Signal
	grace          time.Duration
	resolved       bool
}

// report reports the pass, and turns to other short filesystems.
func (c *controller) report() {
	r, last := c.pass.record, c.reported
	d := r.Decision
	// The value of a threshold that is about to be met changes with each pass, and is no news. Nor is
	// it which of the signals of one disk comes first.
	this := reportKey{d.Outcome, d.Rule, d.NoVictim, d.Threshold.Signal, d.Threshold.Grace, r.Verdict != nil && r.Verdict.Resolved}
	if r.Next.Layout != nil && this.about.Resource() == last.about.Resource() && r.Next.Layout.WithThirdDisk().Together(this.about, last.about) {
		this.about = last.about
	}
	acted := c.pass.reclaim.acted() || len(r.Evicted) > 0
	c.reported = this
	c.do(Report{Record: r, Acted: acted, News: acted || this != last && (last != reportKey{} || d.Outcome != engine.Calm), Main: true, Held: c.pass.held})
	if _, _, ok := r.Config.Elsewhere(r.State, d); !ok || c.settings.Passive {
		c.endPass()
		return
	}
	c.pass.stage = observingOthers
	c.do(Observe{})
}

// reclaimOthers reclaims on other short filesystems than the pass's own, by the present figures. It
// evicts no pod: that waits until the first filesystem is no longer short, or less so.
func (c *controller) reclaimOthers(e Observed) {
	if e.Err != nil {
		c.endPass() // the next pass reports it
		return
	}
	first, r := c.pass.record, c.newRecord(e.Input)
	r.Config, r.State, _ = first.Config.Elsewhere(first.State, first.Decision) // the state before the pass: the engine ignores figures that it has seen
	r.Input.Pods, r.State.Freed = nil, c.engine.Freed
	if r.Next, r.Decision = r.Config.Sync(r.State, r.Input); r.Decision.Outcome != engine.Pressure {
		c.endPass()
		return
	}
	c.beginReclaim(reclaimingOthers, r)
}

// endPass schedules the next pass.
func (c *controller) endPass() {
	p, rest := c.pass, engine.LongestRest
	c.endRelief()
	if in := p.record.Input; in.Summary != nil {
		seen := in.Summary.Observe()
		lines := slices.Clone(c.config.Thresholds)
		for _, a := range p.record.Decision.Disks {
			if lines = append(lines, a.EvictsAt()); a.NoVictim == engine.Measuring {
				rest = measuringRest
			} else if a.Short() || a.Due() {
				rest = min(rest, blindRest)
			}
		}
		if c.polls.watermarks = watermarksOf(lines, seen); p.record.After != nil { // figures after the reclaim
			c.polls.watermarks = watermarksOf(lines, p.record.After.Observe())
		}
		switch {
		case p.held != "" && c.reclaims.failures > retries:
			rest = blindRest
		case c.reclaims.failures > 0, p.again:
			rest = engine.ShortestRest
		default:
			rest = min(rest, c.config.Rest(c.engine.Trend, c.engine, seen, in.Now))
		}
		if p.incomplete != "" { // the history of usage begins with the first complete observation
			rest = min(rest, blindRest)
		}
	}
	c.pass, c.polls.nextPass = pass{}, c.polls.lastPass.Add(rest)
}
