package control

import (
	"errors"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
)

const (
	// firstBackoff is the pause after an eviction that failed; it doubles with each further one up to
	// longestBackoff.
	firstBackoff, longestBackoff = time.Second, time.Minute
)

// evictions are the evictions in progress, and the back-off after those that failed.
type evictions struct {
	// leaving is in the order in which they began.
	leaving []Leaving
	// failures counts the evictions that failed in a row; no other begins until notBefore.
	failures  int
	notBefore time.Time
	// softFailed says that the last one failed, and was for a soft threshold.
	softFailed bool
}

// Leaving are the UIDs of the pods that are being evicted.
func (s State) Leaving() (uids []string) {
	for _, l := range s.evictions.leaving {
		uids = append(uids, l.Eviction.UID)
	}
	return uids
}

// mayEvict is [policy.Facts.MayEvict].
func (c *controller) mayEvict() bool {
	if !c.settings.Evict || c.dryRun() {
		return false
	}
	// What keeps a pod from a soft eviction does not keep it from a hard one.
	backOffIsVoid := c.evictions.softFailed && c.passIsHard()
	return backOffIsVoid || !c.now.Before(c.evictions.notBefore)
}

// passIsHard reports whether the pass is about a hard threshold, or about pods' own limits.
func (c *controller) passIsHard() bool {
	d := c.pass.record.Decision
	return d.Outcome == engine.OverLimit || d.Threshold.Hard()
}

// evictOverLimit evicts the pods that exceed their own limits. `cleave serve` leaves those to the kubelet.
func (c *controller) evictOverLimit() {
	c.pass.held = c.pass.incomplete
	if c.pass.held == "" && c.mayEvict() && len(c.evictions.leaving) == 0 {
		c.evict(c.pass.record.Decision.Limits)
	}
	c.report()
}

// evict begins to evict the pods of the pass's decision.
func (c *controller) evict(pods []engine.Eviction) {
	r := &c.pass.record
	d := r.Decision
	if c.evictions.softFailed && c.passIsHard() {
		c.evictions = evictions{}
	}
	for _, e := range pods {
		// This eviction replaces one of the kubelet, which asks no disruption budget.
		_, refused := c.engine.Refused[e.UID]
		overridesBudget := refused && c.relief.misled
		l := Leaving{
			Eviction: e, Hard: c.passIsHard() || overridesBudget, Told: c.now,
			Signal: d.Threshold.Signal, HadBytes: d.UsageOf(e.UID), AvailableBytes: e.Available,
		}
		evicted := record.Evicted{UID: e.UID, At: c.now, ExpectedBytes: l.expectedBytes(), Requested: true, Refusable: l.refusable()}
		r.Evicted = append(slices.Clip(r.Evicted), evicted)
		c.evictions.leaving = append(slices.Clip(c.evictions.leaving), l)
		c.engine = c.engine.Evicted(e, c.now)
		c.do(Evict{Leaving: l, Rule: d.Rule})
	}
}

// evictionEnded records that a pod is gone, or that its eviction failed. A failed eviction does not
// count towards the limits of evictions: otherwise some failures would forbid all evictions of the next
// hour.
func (c *controller) evictionEnded(e EvictionEnded) {
	ev := &c.evictions
	i := slices.Index(c.Leaving(), e.UID)
	if i < 0 {
		return
	}
	l := ev.leaving[i]
	ev.leaving, c.reclaims.empty = slices.Concat(ev.leaving[:i], ev.leaving[i+1:]), nil
	if e.Err != nil {
		c.engine.Gone = withoutLast(c.engine.Gone, e.UID)
	}
	if errors.Is(e.Err, ErrNotEvicted) {
		return
	}
	failed := e.Err != nil && !errors.Is(e.Err, ErrGone)
	r, pod := c.newRecord(engine.Input{Now: c.now}), l.Eviction
	r.Departure = &record.Departure{UID: pod.UID, Namespace: pod.Namespace, Name: pod.Name, Cause: pod.Cause, Told: l.Told, ExpectedBytes: l.expectedBytes(), ActualBytes: e.GainedBytes}
	r.Departure.Refusable, r.Departure.Refused, r.Departure.LeavesData = l.refusable(), errors.Is(e.Err, ErrBudget), pod.LeavesData()
	r.Departure.Requested, r.Departure.Needless = true, errors.Is(e.Err, ErrGone)
	ev.softFailed = failed && !l.Hard
	switch {
	case errors.Is(e.Err, ErrBudget): // the next cause may have none
		r.Departure.Error, c.engine = e.Err.Error(), c.engine.BudgetRefused(e.UID, c.now)
		ev.notBefore = c.now.Add(firstBackoff)
	case failed:
		r.Departure.Error = e.Err.Error()
		ev.notBefore = c.now.Add(min(firstBackoff<<min(ev.failures, 6), longestBackoff))
		ev.failures++
	case e.Err != nil: // it ended by itself, which the list of pods will show in a moment
		ev.failures, ev.notBefore = 0, c.now.Add(firstBackoff)
	default:
		ev.failures = 0
		c.passNow()
	}
	if !failed && l.HadBytes != nil && !slices.ContainsFunc(c.engine.Freed, func(f engine.Freed) bool { return f.Of == e.UID }) {
		c.engine = c.engine.FreeingOf(e.UID, l.Signal, *l.HadBytes, l.AvailableBytes, c.now)
	}
	c.do(Report{Record: r, Acted: true, News: true})
}

// withoutLast removes only a pod's newest eviction. A stale list of pods can have an evicted pod chosen
// again, and its first eviction must still count.
func withoutLast(gone []engine.Departure, uid string) []engine.Departure {
	for i, g := range slices.Backward(gone) {
		if g.UID == uid {
			return slices.Concat(gone[:i], gone[i+1:])
		}
	}
	return gone
}
