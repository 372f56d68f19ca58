package control

import (
	"slices"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/internal/policy"
)

// No plan knows how many inodes an item frees. So a reclaim for inodes observes the node after each image, and
// after each other kind, and ends when enough are free.

func (c *controller) deleteForInodes() {
	r := &c.pass.reclaim
	part := r.step
	if part.Items = slices.Clone(part.Items[r.tried:]); part.Kind == engine.UnusedImages {
		part.Items = part.Items[:1]
	}
	r.began, r.tried = c.now, r.tried+len(part.Items)
	c.do(Delete{r.target, part})
}

func (c *controller) deletedForInodes(e Deleted) {
	r := &c.pass.reclaim
	r.step.Items = slices.Clone(r.step.Items)
	copy(r.step.Items[r.tried-min(r.tried, len(e.Step.Items)):], e.Step.Items)
	if e.Err != nil {
		c.endInodeStep(e.Err)
		return
	}
	r.counting = true
	c.do(Observe{})
}

func (c *controller) counted(e Observed) {
	r := &c.pass.reclaim
	r.counting = false
	if s := e.Input.Summary; e.Err != nil || s == nil || r.record.Decision.Threshold.Relieved(s.Observe()) || c.losing(s.Observe()) {
		r.kinds = nil // without figures nothing more is deleted
	} else if r.tried < len(r.step.Items) && !c.dryRun() {
		c.deleteForInodes()
		return
	}
	c.endInodeStep(nil)
}

// losing says that fewer inodes are free than when the reclaim began, and that an eviction waits for it, or may
// be due by now. The next pass goes on deleting.
func (c *controller) losing(seen engine.Observations) bool {
	r := c.pass.reclaim.record
	signal := r.Decision.Threshold.Signal
	if seen[signal].Available >= r.Input.Summary.Observe()[signal].Available {
		return false
	}
	if c.pass.stage != reclaiming || !c.mayEvict() {
		return false
	}
	verdict := c.withoutGarbage()
	soon := []policy.Reason{policy.Forecast, policy.Measuring, policy.NextPass, policy.PressureNeeded}
	return verdict.Action == policy.Evict || slices.Contains(soon, verdict.Reason)
}

func (c *controller) endInodeStep(err error) {
	step := c.pass.reclaim.step
	c.pass.reclaim.step = record.Step{}
	c.stepEnded(step, err)
}
