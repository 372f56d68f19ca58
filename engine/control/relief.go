package control

import (
	"slices"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/internal/policy"
)

// Relief is what a controller knows of the shortages for which the kubelet would evict. A [Wait] gets its facts from
// it. The zero value is that of a controller that does nothing.
type Relief struct {
	// thresholds are all of the kubelet's. acting are the hard ones, and the soft ones whose grace has ended.
	thresholds, acting []engine.Threshold
	// misled is [policy.Kubelet.Misled].
	misled bool
	// looksOnce says that the kubelet has nothing to delete for a short disk, and so takes no second look (REC-8).
	looksOnce bool

	// facts are those at the end of the last pass, at factsAt; nil if that pass found no shortage.
	facts   *policy.Facts
	factsAt time.Time
	// shortAt is when the last pass that found a shortage began or ended.
	shortAt time.Time
	// stepAt is the time of the controller's last step, and busy says that a pass has observed the node, or that a collection is in progress.
	stepAt time.Time
	busy   bool
	// busySince is when that pass observed the node; zero if none is in progress.
	busySince time.Time
	// aboutToEvict says that it ends with an eviction, unless deleting is enough or fails.
	aboutToEvict bool
	// paused and pullsStopping may be newer than facts.
	paused, pullsStopping bool

	// pressureAt is when the last eviction with [engine.Eviction.WithPressure] began.
	pressureAt time.Time
	// othersWrite is what other writers may add to each disk after that eviction, until the kubelet's second look.
	othersWrite map[engine.Signal]int64
}

// Relief says what the controller is doing about shortages.
func (s State) Relief() Relief {
	r := s.relief
	r.busySince = s.pass.record.Input.Now
	r.aboutToEvict = s.pass.reclaim.exhaustive && s.pass.reclaim.err == nil
	r.busy = !r.busySince.IsZero() || s.collection.active
	r.paused = s.paused || s.settings.DryRun
	return r
}

// ByPulls is the relief while a shortage that pulls have caused is being ended, which happens outside of [Step].
func (r Relief) ByPulls() Relief {
	r.pullsStopping = true
	return r
}

// Short says that the kubelet would evict for these figures.
func (r Relief) Short(seen engine.Observations) bool {
	signal, _ := r.shortage(seen)
	return signal != ""
}

// shortage is the signal of the first acting threshold that is met, and what is available there.
func (r Relief) shortage(seen engine.Observations) (_ engine.Signal, available int64) {
	for _, t := range r.acting {
		o, ok := seen[t.Signal]
		if ok && t.Met(o) {
			return t.Signal, o.Available
		}
	}
	return "", 0
}

// secondLookIsCalm reports whether the kubelet takes a second look and finds no threshold met (REC-6), even if
// so much more is written to each disk.
func (r Relief) secondLookIsCalm(seen engine.Observations, written map[engine.Signal]int64) bool {
	if r.looksOnce {
		return false
	}
	for _, t := range r.thresholds {
		o, ok := seen[t.Signal]
		o.Available -= written[t.Signal]
		if ok && t.StaysMet(o) {
			return false
		}
	}
	return true
}

// passIsShort reports whether the kubelet would evict for the figures of the pass in progress.
func (c *controller) passIsShort() bool {
	summary := c.pass.record.Input.Summary
	return summary != nil && c.relief.Short(summary.Observe())
}

// beginRelief follows a pass's decision. The facts of a shortage that goes on hold until this pass ends.
func (c *controller) beginRelief() {
	r := &c.relief
	r.misled = c.config.KubeletLag > 0
	r.thresholds = slices.DeleteFunc(slices.Clone(c.config.Thresholds), func(t engine.Threshold) bool {
		// containerfs is one of the other two, or a disk that the kubelet does not see.
		return t.Signal == engine.ContainerFSAvailable || t.Signal == engine.ContainerFSInodesFree
	})
	r.acting = slices.DeleteFunc(slices.Clone(r.thresholds), func(t engine.Threshold) bool { return !t.Hard() && !c.graceEnded(t) })
	if !c.passIsShort() {
		r.facts = nil
		return
	}
	pass := c.pass.record
	r.shortAt = c.now
	r.looksOnce = slices.ContainsFunc(pass.Decision.Disks, func(a engine.Assessment) bool {
		return a.Short() && len(engine.ReclaimFor(a.Threshold.Signal, pass.Next.Layout.Layout())) == 0
	})
}

func (c *controller) graceEnded(t engine.Threshold) bool {
	return slices.ContainsFunc(c.engine.Met, func(m engine.MetThreshold) bool { return m.Acting && m.Threshold.Same(t) })
}

// endRelief publishes the facts of a pass that has found a shortage.
func (c *controller) endRelief() {
	if !c.passIsShort() {
		return
	}
	r := &c.relief
	facts := c.facts()
	if facts.Disk.Level != policy.Short { // the figures were not new, so nothing was planned
		facts.Disk.Level = policy.Short
		facts.Disk.Garbage = policy.Unknown
	}
	r.facts = &facts
	r.factsAt = c.now
	r.shortAt = c.now

	d := c.pass.record.Decision
	if len(c.pass.record.Evicted) > 0 && d.Victim != nil && d.Victim.WithPressure {
		r.pressureAt = c.now
		r.othersWrite = writtenByOthers(d)
	}
}

// writtenByOthers is what all but d's victim write to each disk within staleFor.
func writtenByOthers(d engine.Decision) map[engine.Signal]int64 {
	out := map[engine.Signal]int64{}
	for _, a := range d.Disks {
		rate := a.Rate
		for _, cause := range a.Causes {
			if cause.UID == d.Victim.UID {
				rate -= cause.Rate
			}
		}
		out[a.Threshold.Signal] = rate * int64(staleFor/time.Second)
	}
	return out
}
