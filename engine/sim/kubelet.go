package sim

import (
	"slices"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/record"
)

// kubeletModel is the kubelet's eviction manager and garbage collection.
type kubeletModel struct {
	*decider
	nextPass, nextImages int64
	// resume continues a pass when its wait or its deletions have ended.
	resume func()
	// calling says that it waits for cleave.
	calling bool
	// waiting are evicted pods whose end it awaits, at most until waitUntil (SYN-37).
	waiting   []*pod
	waitUntil int64
}

func (n *node) restartKubelet() {
	*n.kubelet = kubeletModel{decider: n.kubelet.decider, nextPass: n.now, nextImages: n.now}
	n.restart(n.kubelet.decider)
}

// runKubelet does what is due in this tick.
func (n *node) runKubelet() {
	k := n.kubelet
	if k.nextImages <= n.now {
		n.collectImages()
	}
	switch resume := k.resume; {
	case k.nextPass > n.now:
	case resume != nil:
		k.resume = nil
		resume()
	case n.now < k.waitUntil && slices.ContainsFunc(k.waiting, func(p *pod) bool { return p.endsAt > n.now }):
		k.nextPass = n.now + ticks(time.Second)
	default:
		k.waiting = nil
		n.kubeletAsks(n.observe(k.decider), n.kubeletPass)
	}
}

// callsCleave says that the kubelet's calls can be made to wait.
func (n *node) callsCleave() bool {
	return n.cleave != nil && !n.cleaveAway() && n.world.Cleave.LastResort == nil
}

// kubeletAsks is the call through cleave after it has read its figures. then gets them, and whether the
// call has succeeded.
func (n *node) kubeletAsks(in engine.Input, then func(in engine.Input, ok bool)) {
	k, c, answer := n.kubelet, n.cleave, control.NotShort
	waited := n.time().Sub(in.Now)
	if n.callsCleave() {
		call := control.Call{Seen: n.poll(), Waiting: waited > 0, Urgent: k.began.Equal(in.Now)}
		c.wait, answer = c.wait.Ask(n.time(), c.control.Relief(), call)
	}
	if k.calling = answer == control.Waits; k.calling {
		k.resume, k.nextPass = func() { n.kubeletAsks(in, then) }, n.now+1
		return
	}
	if waited > 0 || answer == control.Deferred {
		n.event(Event{By: c.name, What: KubeletWaited, Rule: string(answer), Detail: waited.String()})
	}
	in.Now = n.time()
	then(in, !answer.Fails())
}

// kubeletPass reclaims all that it can, and evicts a pod if that was not enough.
func (n *node) kubeletPass(in engine.Input, ok bool) {
	k := n.kubelet
	if !ok {
		k.nextPass = n.now + ticks(engine.LongestRest)
		return
	}
	r := record.Record{Format: record.Format, Engine: engine.Version, Decider: k.name, Config: k.config, State: k.state, Input: in}
	r.Next, r.Decision = k.config.Sync(k.state, r.Input)
	k.state, k.busy = r.Next, 0
	d := r.Decision
	n.reportChanges(k.decider, r.Input, d)
	for _, kind := range d.Reclaim {
		step := n.plan(k.decider, control.Target{Kind: kind, NeedBytes: garbage.Everything, Urgency: control.Pressure})
		n.remove(k.decider, step, n.diskOf(k.decider, d.Threshold.Signal))
		r.Steps = append(r.Steps, step)
	}
	if k.busy > 0 {
		k.resume, k.nextPass = func() { n.kubeletLooksAgain(r) }, n.now+k.busy
		return
	}
	n.kubeletLooksAgain(r)
}

// kubeletLooksAgain finds out whether a pass's reclaim was enough, if it had one.
func (n *node) kubeletLooksAgain(r record.Record) {
	k := n.kubelet
	if len(r.Decision.Reclaim) == 0 {
		n.kubeletEvicts(r)
		return
	}
	n.kubeletAsks(n.observe(k.decider), func(in engine.Input, ok bool) {
		if r.Verdict = (&record.Verdict{}); ok {
			r.After = in.Summary
		}
		r.Verdict.Resolved, r.Verdict.Still = k.config.Resolved(k.state, r.Decision, r.After)
		n.reportSpared(k.decider, r)
		n.kubeletEvicts(r)
	})
}

// kubeletEvicts ends a pass.
func (n *node) kubeletEvicts(r record.Record) {
	k, d := n.kubelet, r.Decision
	victims := d.Limits
	if d.Victim != nil && (r.Verdict == nil || !r.Verdict.Resolved) {
		victims = []engine.Eviction{*d.Victim}
	}
	k.nextPass = n.now + ticks(engine.LongestRest)
	for _, e := range victims {
		p := n.find(e.UID)
		if p == nil || p.evicted {
			continue
		}
		n.evict(k.decider, p, e, d.Rule, func(int64) {})
		done := record.Evicted{UID: e.UID, At: n.time()}
		if d.Threshold.Signal.Resource() == engine.EphemeralStorage {
			done.ExpectedBytes = d.UsageOf(e.UID)
		}
		r.Evicted, k.waiting = append(r.Evicted, done), append(k.waiting, p)
		k.waitUntil, k.nextPass = n.now+ticks(30*time.Second), n.now+ticks(time.Second)
	}
	n.note(k.decider, r)
}

// collectImages is the kubelet's periodic collection of images.
func (n *node) collectImages() {
	k, d := n.kubelet.decider, n.imagefs()
	if n.kubelet.nextImages = n.now + ticks(imageGCPeriod); n.kubelet.resume == nil {
		k.busy = 0
	}
	inUse := n.look(k, n.time())
	need, err := k.policy.Need(new(uint64(d.free())), new(uint64(d.spec.CapacityBytes)))
	if err != nil || !k.policy.Runs() || n.faulty(MissingStats, "") {
		return
	}
	old, _ := k.policy.TooOld(k.images.Unused(inUse), n.time(), k.began)
	items := make([]record.Item, 0, len(old))
	for _, image := range old {
		items = append(items, record.Item{ID: image.Key(), Rule: "IGC-11"})
	}
	if n.removeImages(k, items, d); need.Over {
		n.removeImages(k, n.imageChoice(k, need.Bytes).Items(), d)
	}
}

// removeOldContainers is the kubelet's periodic collection of containers.
func (n *node) removeOldContainers() {
	if len(n.dead) == 0 {
		return
	}
	if n.kubelet.resume == nil {
		n.kubelet.busy = 0
	}
	choice := n.containerChoice(n.kubelet.decider, false)
	n.removeContainers(n.kubelet.decider, choice.Items(), n.nodefs())
}
