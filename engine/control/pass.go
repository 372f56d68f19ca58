package control

import (
	"errors"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/internal/policy"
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
	// garbage, kubelet and pulls are facts for the policy.
	garbage policy.Garbage
	kubelet policy.Kubelet
	pulls   policy.Pulls
	reclaim reclaim
	// held is [Report.Held].
	held string
	// again says that the next pass follows at once.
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
		c.assess(e)
	}
}

// assess asks the engine about a new observation.
func (c *controller) assess(e Observed) {
	if e.Err != nil {
		c.polls.watermarks = nil // they are outdated, and would have every poll start a pass
		c.polls.nextPass = c.polls.lastPass.Add(blindRest)
		c.pass = pass{}
		c.relief = Relief{}
		return
	}
	c.config = c.reclaims.withHorizon(e.Config, c.now)
	c.images = e.Images
	c.since = e.Since

	r := c.newRecord(e.Input)
	r.Config = c.config
	r.State = c.engine
	if c.comingIn(e.Input) {
		r.State.Trend = c.polls.trend // polls notice it sooner than passes
	}
	r.Next, r.Decision = c.config.Sync(r.State, r.Input)

	trend := c.engine.Trend
	c.engine = r.Next
	if c.config.Options.Forecast && r.Input.Summary != nil {
		c.engine.Trend = trend.Add(r.Input.Summary.Observe(), r.Input.Now) // a forecast for the day needs more than the last second
	}
	c.pass = pass{stage: observing, record: r, incomplete: e.Incomplete}
	c.beginRelief()
	c.noteCalls(e)
	c.do(Decided{r.Input, r.Decision})
	if r.Decision.Outcome != engine.Pressure {
		c.reclaims.failures = 0 // nothing has to be repeated
	}
	if r.Decision.Outcome == engine.OverLimit {
		c.evictOverLimit()
		return
	}
	c.carryOut()
}

// carryOut takes the action that the policy wants. It is called again whenever the pass has learned a fact.
func (c *controller) carryOut() {
	p := &c.pass
	d := p.record.Decision
	verdict := c.verdict()
	switch {
	case verdict.Action == policy.Delete:
		c.delete(verdict.Reason)
		return
	case verdict.Action == policy.Evict:
		c.evict(append([]engine.Eviction{*d.Victim}, d.Further...))
	case verdict.Reason == policy.Unmeasured && d.Victim != nil:
		p.held = p.incomplete
	case verdict.Reason == policy.KubeletDeletes:
		p.held = string(verdict.Reason)
		p.noteKubeletDeletes()
	}
	c.report()
}

// delete begins the pass's reclaim. A pass has only one.
func (c *controller) delete(reason policy.Reason) {
	p := &c.pass
	switch {
	case p.garbage != policy.Untried:
		p.again = true
		c.report()
	case reason == policy.Forecast && p.stage != checkingPulls:
		p.stage = checkingPulls
		c.do(CheckPulls{p.record.Decision.Threshold.Signal})
	default:
		c.beginReclaim(reclaiming, p.record)
	}
}

func (c *controller) pullsChecked(fit bool) {
	if fit {
		c.pass.pulls = policy.PullsFit
	}
	c.carryOut()
}

// reclaimed continues a pass after its reclaim.
func (c *controller) reclaimed() {
	p := &c.pass
	done := p.reclaim
	if p.stage == reclaimingOthers {
		c.do(Report{Record: done.record, Acted: done.acted(), News: done.acted()})
		c.endPass()
		return
	}
	p.record = done.record
	d := p.record.Decision
	switch {
	case d.Outcome != engine.Pressure: // what has failed is retried when the disk is short
		p.garbage = policy.PartlyTried
	case c.reclaimFailed():
		c.reclaims.failures++
		p.held = done.err.Error()
		p.garbage = c.garbageAfterFailure()
	case len(d.Reclaim) > 0 && !c.dryRun():
		c.reclaims.failures = 0
		p.stage = verifying
		c.do(Observe{})
		return
	default:
		c.reclaims.failures = 0
		p.garbage = c.garbageLeft()
	}
	c.carryOut()
}

// reclaimFailed reports whether the pass's reclaim has to be repeated before a pod may be evicted.
func (c *controller) reclaimFailed() bool {
	err := c.pass.reclaim.err
	if errors.Is(err, ErrUnknown) {
		return true
	}
	return err != nil && c.reclaims.failures < retries
}

func (c *controller) garbageAfterFailure() policy.Garbage {
	if c.reclaims.failures <= retries || errors.Is(c.pass.reclaim.err, ErrOthersRemove) {
		return policy.MayBeEnough
	}
	return policy.Unknown
}

// verified takes the observation after the pass's reclaim.
func (c *controller) verified(e Observed) {
	p := &c.pass
	c.noteCalls(e) // the kubelet may have gone on meanwhile
	if e.Err == nil {
		p.record.After = e.Input.Summary
	}
	verdict := &record.Verdict{Freed: c.engine.Freed}
	verdict.Resolved, verdict.Still = c.config.Resolved(c.engine, p.record.Decision, p.record.After)
	p.record.Verdict = verdict
	if verdict.Resolved {
		p.garbage = policy.MayBeEnough
	} else {
		p.garbage = c.garbageLeft()
	}
	c.carryOut()
}

// garbageLeft says what a reclaim has left that has not ended the shortage.
func (c *controller) garbageLeft() policy.Garbage {
	p := &c.pass
	need := p.record.Decision.NeedBytes
	outrun := p.reclaim.err == nil && need != nil && promised(p.record.Steps) >= *need
	rankingIsOld := p.reclaim.acted() && c.now.Sub(p.record.Input.Now) > rankedFor
	p.again = outrun || rankingIsOld
	switch {
	case p.again:
		return policy.MayBeEnough
	case p.kubeletSuffices(p.record):
		return policy.EnoughForKubelet
	case !p.reclaim.exhaustive:
		return policy.PartlyTried
	default:
		return policy.Exhausted
	}
}

// noteKubeletDeletes adds to the record that images which only the kubelet may delete have spared a pod.
func (p *pass) noteKubeletDeletes() {
	i := slices.IndexFunc(p.record.Steps, func(s record.Step) bool { return s.Error == p.reclaim.left.Error() })
	p.record.Steps = slices.Clone(p.record.Steps)
	p.record.Steps[i].Error += ". No pod is evicted while the kubelet can free enough"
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
			if lines = append(lines, a.EvictsAt()); policy.Reason(a.NoVictim) == policy.Measuring {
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
