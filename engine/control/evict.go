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

func (c *controller) mayEvict() bool {
	return c.settings.Evict && !c.dryRun() && !c.now.Before(c.evictions.notBefore)
}

// tooEarly says that the pass's victim has to wait for the kubelet.
func (c *controller) tooEarly(e Observed) bool {
	d := c.pass.record.Decision
	switch v := d.Victim; {
	case v == nil || !v.InPass:
		return false
	case c.relief.lagging:
		return !e.KubeletWaits
	case e.Wait != nil && !e.Wait.spent:
		return !e.KubeletWaits || v.Deferred && e.Wait.mayDefer(c.now) || v.WithPressure && !e.Wait.endsInPressure(c.relief)
	default: // no pass waits, so only time shows that the kubelet has seen the shortage
		return (v.WithPressure || v.Deferred) && slices.ContainsFunc(c.engine.Met, func(m engine.MetThreshold) bool {
			return m.Threshold.Same(d.Threshold) && c.now.Sub(m.Since) < WaitLimit
		})
	}
}

func (c *controller) evictionMayFollow(d engine.Decision) bool {
	return d.Victim != nil && c.mayEvict() && !c.pass.early && len(c.evictions.leaving) == 0
}

// evict evicts the pods of the pass's decision, unless a fact is missing or a pod of another decision is
// being evicted.
func (c *controller) evict(pods []engine.Eviction) {
	p, ev := &c.pass, &c.evictions
	if p.held = p.incomplete; p.held != "" || c.dryRun() {
		return
	}
	leaving := c.Leaving()
	for _, uid := range leaving {
		if !slices.ContainsFunc(pods, func(e engine.Eviction) bool { return e.UID == uid }) {
			return
		}
	}
	d := p.record.Decision
	hard := d.Outcome == engine.OverLimit || d.Threshold.Hard()
	if hard && ev.softFailed { // what keeps a pod from a soft eviction does not keep it from a hard one
		*ev = evictions{leaving: ev.leaving}
	}
	for _, e := range pods {
		if !c.mayEvict() || slices.Contains(leaving, e.UID) {
			continue
		}
		_, refused := c.engine.Refused[e.UID] // the kubelet asks no budget
		l := Leaving{Eviction: e, Hard: hard || refused && c.config.KubeletLag > 0, Told: c.now, Signal: d.Threshold.Signal, HadBytes: d.UsageOf(e.UID), AvailableBytes: e.Available}
		p.record.Evicted = append(slices.Clip(p.record.Evicted), record.Evicted{UID: e.UID, At: c.now, ExpectedBytes: l.expectedBytes(), Requested: true, Refusable: l.refusable()})
		ev.leaving, c.engine = append(slices.Clip(ev.leaving), l), c.engine.Evicted(e, c.now)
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
