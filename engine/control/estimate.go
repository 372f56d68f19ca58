package control

import (
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
)

// estimate is what the reclaim would free for a decision with a victim.
type estimate struct {
	// plans are those made so far; awaited is the kind that is being planned.
	plans   map[engine.Reclaim][]record.Item
	awaited engine.Reclaim
	// unsure says that a plan has failed.
	unsure bool
	// futile says that the reclaim frees less than the disk loses until the victim has ended. The eviction
	// does not wait for it.
	futile bool
}

// estimateNext requests the plans for an estimate one by one, and then acts. It postpones an early eviction if
// the reclaim will be enough, see [record.Record.Postponed]. A kind that has just failed does not count, nor,
// unless an eviction may follow, one that has just found nothing.
func (c *controller) estimateNext() {
	var missing *Target
	e, signal := &c.pass.estimate, c.pass.record.Decision.Threshold.Signal
	plan := func(kind engine.Reclaim, needBytes int64) []record.Item {
		items, planned := e.plans[kind]
		switch key := (source{signal, kind}); {
		case c.reclaims.failed[key]:
			e.unsure = true
		case !planned && missing == nil && (c.evictionMayFollow(c.pass.record.Decision) || !c.reclaims.foundNothing(key, c.now)):
			missing = &Target{Kind: kind, Signal: signal, NeedBytes: needBytes, Urgency: Pressure}
		}
		return items
	}
	r := c.pass.record.Postponed(plan)
	futile := c.evictionMayFollow(r.Decision) && c.futile(r, plan)
	if missing != nil {
		e.awaited = missing.Kind
		c.do(Plan{*missing})
		return
	}
	c.pass.record, e.futile = r, futile && !e.unsure
	c.act()
}

// futile says whether a reclaim would free less than the disk loses within [engine.EvictionLead]. For inodes
// only a reclaim of a moment ago can tell.
func (c *controller) futile(r record.Record, plan func(engine.Reclaim, int64) []record.Item) bool {
	d := r.Decision
	if d.NeedBytes == nil {
		return d.Threshold.Signal.Resource() == engine.Inodes && c.now.Sub(c.reclaims.lost) < engine.EvictionLead
	}
	left := r.Next.Trend.Ahead(d.Threshold.Signal)
	for _, kind := range c.kindsFor(d) {
		if left <= 0 {
			return false
		}
		for _, item := range plan(kind, *d.NeedBytes) {
			if item.ExpectedBytes == nil {
				return false
			}
			left -= *item.ExpectedBytes
		}
	}
	return left > 0
}

func (c *controller) estimated(p Planned) {
	e := &c.pass.estimate
	if p.Err != nil {
		p.Step.Items, e.unsure = nil, true // the reclaim meets the error, too
	} else if len(p.Step.Items) == 0 {
		c.reclaims.empty = with(c.reclaims.empty, source{c.pass.record.Decision.Threshold.Signal, e.awaited}, c.now)
	}
	e.plans = with(e.plans, e.awaited, p.Step.Items)
	c.estimateNext()
}
