package control

import (
	"errors"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/engine"
)

// Relief is what a controller does about the shortages for which the kubelet would evict. The zero value is that of
// a controller that does nothing.
type Relief struct {
	// thresholds are all of the kubelet's. lines are the hard ones, and the soft ones whose grace has ended.
	thresholds, lines []engine.Threshold
	// shortAt is when the last pass that found a line met began or ended, stepAt the controller's last step.
	shortAt, stepAt time.Time
	// working says that space is being freed, stuck that a shortage was found that the controller can't end.
	working, stuck bool
	// freeing says that the space of a pod that is ending, or has ended, is awaited.
	freeing bool
	// lagging is set under [engine.Config.KubeletLag].
	lagging bool
	// looksOnce says that the kubelet has nothing to delete for a short disk, and so takes no second look (REC-8).
	looksOnce bool
	// roomy says that each disk is [engine.Assessment.Roomy].
	roomy bool
	// defers says that the next victim has [engine.Eviction.Deferred].
	defers bool
	// wantsPressure says that a victim with [engine.Eviction.WithPressure] is next, and pressureAt is when the last such
	// eviction began. ahead is what others may write after it, until the kubelet's second look.
	wantsPressure bool
	pressureAt    time.Time
	ahead         map[engine.Signal]int64
}

// Relief says what the controller is doing about shortages.
func (s State) Relief() Relief {
	r := s.relief
	r.working = r.working || s.collection.active
	if s.paused || s.settings.DryRun {
		r.stuck, r.lagging = true, false
	}
	return r
}

// settled says that the kubelet takes a second look, and finds nothing more to do (REC-6).
func (r Relief) settled(seen engine.Observations, ahead map[engine.Signal]int64) bool {
	return !r.looksOnce && !slices.ContainsFunc(r.thresholds, func(t engine.Threshold) bool {
		o, ok := seen[t.Signal]
		o.Available -= ahead[t.Signal]
		return ok && t.StaysMet(o)
	})
}

// Short says that the kubelet would evict for these figures.
func (r Relief) Short(seen engine.Observations) bool {
	s, _ := r.shortage(seen)
	return s != ""
}

// shortage is the first line that is met, and what is available there.
func (r Relief) shortage(seen engine.Observations) (s engine.Signal, available int64) {
	for _, t := range r.lines {
		if o, ok := seen[t.Signal]; ok && t.Met(o) {
			return t.Signal, o.Available
		}
	}
	return "", 0
}

// passIsShort says that the pass in progress has found such figures.
func (c *controller) passIsShort() bool {
	summary := c.pass.record.Input.Summary
	return summary != nil && c.relief.Short(summary.Observe())
}

// beginRelief follows a pass's decision. A shortage that the last pass could not end stays such until this one ends.
func (c *controller) beginRelief() {
	r, pass := &c.relief, c.pass.record
	r.thresholds = slices.DeleteFunc(slices.Clone(c.config.Thresholds), func(t engine.Threshold) bool {
		// containerfs is one of the other two, or a disk that the kubelet does not see.
		return t.Signal == engine.ContainerFSAvailable || t.Signal == engine.ContainerFSInodesFree
	})
	r.lines = slices.DeleteFunc(slices.Clone(r.thresholds), func(t engine.Threshold) bool {
		return !t.Hard() && !slices.ContainsFunc(c.engine.Met, func(m engine.MetThreshold) bool { return m.Acting && m.Threshold.Same(t) })
	})
	short := c.passIsShort()
	r.lagging = c.config.KubeletLag > 0
	if r.working, r.stuck = true, r.stuck && short && !r.lagging; short {
		r.shortAt = c.now
		r.roomy = !slices.ContainsFunc(pass.Decision.Disks, func(a engine.Assessment) bool { return !a.Roomy() })
		r.looksOnce = slices.ContainsFunc(pass.Decision.Disks, func(a engine.Assessment) bool {
			return a.Short() && len(engine.ReclaimFor(a.Threshold.Signal, pass.Next.Layout.Layout())) == 0
		})
	}
}

// endRelief concludes from a pass whether its shortage is being ended.
func (c *controller) endRelief() {
	p, r := c.pass, &c.relief
	if r.working, r.freeing, r.stuck, r.defers, r.wantsPressure = false, false, false, false, false; !c.passIsShort() {
		return
	}
	frees := func(l Leaving) bool {
		return !l.Eviction.LeavesData() && float64(l.Eviction.GraceSeconds) < WaitLimit.Seconds()
	}
	d := p.record.Decision
	deleting := p.again || p.record.Verdict != nil && p.record.Verdict.Resolved || errors.Is(p.reclaim.err, ErrOthersRemove) ||
		p.reclaim.err != nil && c.reclaims.failures > 0 && c.reclaims.failures <= retries
	soon := (d.NoVictim == engine.Measuring || p.early) && c.mayEvict() && p.held == "" && p.incomplete == ""
	evicting := slices.ContainsFunc(c.evictions.leaving, frees)
	r.freeing = evicting || d.NoVictim == "AwaitFreed" || d.AwaitedBytes > 0
	r.working = deleting || soon || r.freeing
	r.stuck, r.shortAt = !r.working, c.now
	if d.Victim == nil {
		return
	}
	if soon && !deleting && !evicting {
		r.defers, r.wantsPressure = d.Victim.Deferred, d.Victim.WithPressure
	}
	if d.Victim.WithPressure && len(p.record.Evicted) > 0 {
		r.pressureAt, r.ahead = c.now, writtenByOthers(d)
	}
}

// writtenByOthers is what all but d's victim write to each disk within staleFor.
func writtenByOthers(d engine.Decision) map[engine.Signal]int64 {
	out := map[engine.Signal]int64{}
	for _, a := range d.Disks {
		if i := slices.IndexFunc(a.Causes, func(g engine.Grower) bool { return g.UID == d.Victim.UID }); i >= 0 {
			a.Rate -= a.Causes[i].Rate
		}
		out[a.Threshold.Signal] = a.Rate * int64(staleFor/time.Second)
	}
	return out
}

// ByPulls is the relief while a shortage that pulls have caused is being ended, which happens outside of [Step].
func (r Relief) ByPulls() Relief {
	r.working, r.stuck = true, false
	return r
}
