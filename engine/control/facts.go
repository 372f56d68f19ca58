package control

import (
	"slices"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/internal/policy"
)

// verdict is the policy's for the pass in progress.
func (c *controller) verdict() policy.Verdict { return policy.Decide(c.facts()) }

// withoutGarbage is the verdict that follows if deleting frees nothing.
func (c *controller) withoutGarbage() policy.Verdict {
	f := c.facts()
	f.Disk.Garbage = policy.Exhausted
	return policy.Decide(f)
}

// facts are those of the pass in progress. A paused controller still plans and reports, so they leave out the pause.
func (c *controller) facts() policy.Facts {
	d := c.pass.record.Decision
	noVictim := policy.Reason(d.NoVictim)
	spaceIsAwaited := d.AwaitedBytes > 0 || noVictim == policy.Releasing
	evictionFrees := slices.ContainsFunc(c.evictions.leaving, Leaving.freesInTime)
	disk := policy.Disk{
		Level:      levelOf(d),
		ShortFor:   c.metFor(d.Threshold),
		Garbage:    c.pass.garbage,
		Evicting:   len(c.evictions.leaving) > 0,
		Releasing:  spaceIsAwaited || evictionFrees,
		Unmeasured: c.pass.incomplete != "",
		NoVictim:   noVictim,
	}
	if d.Victim != nil {
		disk.Victim = &policy.Victim{Urgent: !d.Victim.InPass, NeedsPressure: d.Victim.WithPressure, Deferred: d.Victim.Deferred}
	}
	return policy.Facts{MayEvict: c.mayEvict(), DeletesOnlyToEvict: c.settings.Passive, Disk: disk, Kubelet: c.pass.kubelet, Pulls: c.pass.pulls}
}

func levelOf(d engine.Decision) policy.Level {
	switch d.Outcome {
	case engine.Pressure:
		return policy.Short
	case engine.Foreseen:
		return policy.Nearing
	default:
		return policy.Ample
	}
}

// metFor is how long a threshold has been met; 0 if it is not.
func (c *controller) metFor(t engine.Threshold) time.Duration {
	for _, m := range c.engine.Met {
		if m.Threshold.Same(t) {
			return c.now.Sub(m.Since)
		}
	}
	return 0
}

// noteCalls takes the state of the kubelet's calls from an observation.
func (c *controller) noteCalls(e Observed) {
	kubelet := policy.Kubelet{Waiting: e.KubeletWaits, Misled: c.relief.misled}
	if e.Wait != nil {
		kubelet.CanWait = !e.Wait.spent
		kubelet.ReportsAfterEviction = e.Wait.reportsAfterEviction(c.relief)
	}
	c.pass.kubelet = kubelet
	c.pass.pulls = policy.PullsIgnored
	if e.PullsStopping {
		c.pass.pulls = policy.PullsStopping
	}
}
