package sim

import (
	"cmp"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/engine/garbage"
)

const (
	// patience is how long a deletion by cleave waits for its space.
	patience = 5 * time.Second
	// busyPatience is that for each container on a disk to which others write more than busyRate bytes a second.
	// Other items are not waited for there.
	busyPatience, busyRate = time.Second, 1 << 20
	// settles is how long after the files of an evicted pod are gone cleave takes its space to be back.
	settles = 2 * time.Second
)

// cleave is `cleave serve` on the simulated node: it carries out the controller's actions, and makes no
// decision itself.
type cleave struct {
	*decider
	control control.State
	wait    control.Wait
	// since is from when the node is watched.
	since time.Time
	// answer is that to a request that takes time, and is due at answerAt.
	answer   control.Event
	answerAt int64
	// inbox has the events that come by themselves, in no order.
	inbox []timedEvent
	// away is since when it does not run; < 0 while it does.
	away int64
	// spares says that it evicts no pod from now on.
	spares bool
}

type timedEvent struct {
	at    int64
	event control.Event
}

var errRefused = errors.New(refused)

// startCleave adds a cleave that has been running for a long time.
func (n *node) startCleave() {
	k := n.kubelet.decider
	n.cleave = &cleave{since: k.began, away: -1, decider: &decider{
		name: "cleave", policy: k.policy, images: n.knownImages(), whole: true, began: k.began,
		dead: garbage.ContainerPolicy{PerContainer: 1, Total: -1, NoneUnderPressure: true},
	}}
	n.cleave.policy.Options = garbage.Cleave()
	n.configureCleave(n.summary(n.cleave.decider).Observe())
	n.newController(control.Saved{})
}

// configureCleave derives cleave's configuration from the kubelet's, as on a real node, and applies what
// the world wants otherwise.
func (n *node) configureCleave(seen engine.Observations) {
	w, kubelet, layout := n.world.Cleave, n.kubelet.config, *n.detected(n.cleave.decider)
	kubelet.Thresholds, _ = engine.WithContainerFS(kubelet.Thresholds, layout.ThresholdLayout())
	c, _ := control.Configure(kubelet, layout, seen)
	if w.LastResort != nil {
		c.Thresholds, c.HoldFloor = n.kubelet.config.Thresholds, 0
		n.kubelet.config.Thresholds = w.LastResort
		theirs, _ := engine.WithContainerFS(w.LastResort, n.detected(n.kubelet.decider).Layout())
		for _, o := range engine.Overlaps(c.Thresholds, theirs, layout.WithThirdDisk(), seen) {
			n.event(Event{By: "cleave", What: Overlap, Subject: string(o.Ours.Signal), Detail: o.String()})
			c.Thresholds = slices.DeleteFunc(slices.Clone(c.Thresholds), o.Ours.Same)
		}
	}
	c.Options, c.OwnerPerHour, c.PerHour, c.HoldShare, c.HoldFloor = w.Options, w.OwnerPerHour, w.PerHour, w.HoldShare, cmp.Or(w.HoldFloor, c.HoldFloor)
	c.LimitIsolation = w.Options.WholeContainerLimit && kubelet.LimitIsolation
	n.cleave.config = c
}

// newController starts a process of cleave with what the last one has saved.
func (n *node) newController(saved control.Saved) {
	c := n.cleave
	c.control, c.answer = control.New(control.Settings{Decider: c.name, Evict: true}, n.time()), nil
	n.tell(control.Restore{Saved: saved})
}

func (n *node) restartCleave() {
	n.restart(n.cleave.decider)
	n.cleave.since, n.cleave.inbox = n.time(), nil
	n.newController(control.Saved{})
}

// cleaveAway says that cleave decides nothing now: one process has ended and the next does not act yet,
// or it does not find the kubelet.
func (n *node) cleaveAway() bool {
	for i := range n.world.Faults {
		if f := &n.world.Faults[i]; (f.Kind == CleaveRestart || f.Kind == CleaveHandover) && n.now >= ticks(f.From) && n.now < ticks(f.Until) {
			n.cleave.away = ticks(f.From)
			return true
		}
	}
	return n.world.Kubelet.Embedded
}

// runCleave passes the events of this tick to the controller.
func (n *node) runCleave() {
	c := n.cleave
	if c.away >= 0 {
		gap := time.Duration(n.now-c.away) * Tick
		if c.away = -1; gap > control.LongestGap || c.since.After(n.time().Add(-gap-Tick)) {
			c.since = n.time()
		}
		n.newController(c.control.Saved().After(gap))
	}
	if c.answer != nil && c.answerAt <= n.now {
		answer := c.answer
		c.answer = nil
		n.tell(answer)
	}
	for c.answer == nil {
		if i := slices.IndexFunc(c.inbox, func(e timedEvent) bool { return e.at <= n.now }); i >= 0 {
			e := c.inbox[i].event
			c.inbox = slices.Delete(c.inbox, i, i+1)
			n.tell(e)
		} else if !c.control.NextPoll().After(n.time()) && n.pollsQuiet(n.rates()) == 0 {
			n.tell(control.Polled{Seen: n.poll()})
		} else {
			return
		}
	}
}

// tell passes an event to the controller, and carries out its actions until it is idle or an answer
// takes time.
func (n *node) tell(e control.Event) {
	c := n.cleave
	for e != nil {
		var actions []control.Action
		c.control, actions = control.Step(c.control, n.time(), e)
		c.state, e = c.control.Engine(), nil
		for _, a := range actions {
			e = n.carryOut(a)
		}
	}
}

// carryOut takes an action, and returns its answer if it has one at once.
func (n *node) carryOut(a control.Action) control.Event {
	c := n.cleave
	switch a := a.(type) {
	case control.Observe:
		o := control.Observed{Input: n.observe(c.decider), Config: c.config, Images: c.policy, Since: c.since}
		if n.callsCleave() {
			o.KubeletWaits, o.Wait = n.kubelet.calling, new(c.wait)
		}
		return o
	case control.CheckPulls:
		pulling := slices.ContainsFunc(n.pods, func(p *pod) bool { return p.pulls != nil && !p.pulls.here })
		return control.PullsChecked{Fit: pulling && n.pullDisk().Fits(a.Signal)}
	case control.Plan:
		return control.Planned{Step: n.plan(c.decider, a.Target)}
	case control.Delete:
		return n.cleaveDeletes(a)
	case control.Evict:
		n.cleaveEvicts(a)
	case control.Decided:
		n.reportChanges(c.decider, a.Input, a.Decision)
	case control.Report:
		if a.Record.Pass() {
			n.reportSpared(c.decider, a.Record)
			n.note(c.decider, a.Record)
		}
	}
	return nil
}

// poll is what cleave's poll of the filesystems returns.
func (n *node) poll() engine.Observations {
	switch last := n.cleave.last; {
	case n.faulty(MissingStats, ""):
		return nil
	case n.faulty(StaleStats, "") && last != nil:
		return last.Observe()
	}
	now := n.time()
	return (&engine.Summary{NodeFS: n.nodefs().stats(now), ImageFS: n.imagefs().stats(now), ContainerFS: n.containerfs().stats(now)}).Observe()
}

// cleaveDeletes carries out a step. Like a real deletion it waits some seconds for the space.
func (n *node) cleaveDeletes(a control.Delete) control.Event {
	c, done := n.cleave, control.Deleted{Step: a.Step}
	on := n.diskOf(c.decider, a.Target.Signal)
	done.Step.Items, c.busy = slices.Clone(a.Step.Items), 0
	wait, busy := patience, n.rates()[slices.Index(n.disks, on)].bytes > busyRate
	if busy && a.Step.Kind == engine.DeadContainers {
		wait = min(wait, time.Duration(len(done.Step.Items))*busyPatience)
	} else if busy {
		wait = 0
	}
	if n.remove(c.decider, done.Step, on) > 0 {
		c.busy += ticks(min(on.spec.FreesAfter, wait))
	}
	for i := range done.Step.Items {
		if item := &done.Step.Items[i]; item.Error != "" {
			done.Err = errRefused
		} else if on.spec.FreesAfter > wait {
			item.ActualBytes, item.OthersWrote = new(int64), busy
		}
	}
	if c.busy == 0 {
		return done
	}
	c.answer, c.answerAt = done, n.now+c.busy
	return nil
}

func (n *node) cleaveEvicts(a control.Evict) {
	c, uid := n.cleave, a.Eviction.UID
	later := func(after time.Duration, e control.Event) {
		c.inbox = append(c.inbox, timedEvent{n.now + ticks(after), e})
	}
	switch p := n.find(uid); {
	case a.Resumed: // its end is in the inbox, or will be
	case p == nil:
		later(0, control.EvictionEnded{UID: uid, Err: control.ErrGone})
	case p.evicted: // by the kubelet
		later(time.Duration(p.endsAt-n.now)*Tick, control.EvictionEnded{UID: uid, Err: control.ErrGone})
	case c.spares:
		later(0, control.EvictionEnded{UID: uid, Err: errRefused})
	case p.spec.Budget && (!a.Hard || a.Eviction.LeavesData()):
		later(0, control.EvictionEnded{UID: uid, Err: control.ErrBudget})
	default:
		n.evict(c.decider, p, a.Eviction, a.Rule, func(freedBytes int64) {
			if later(0, control.EvictionEnded{UID: uid, GainedBytes: &freedBytes}); !n.faulty(ContainersStay, "") {
				later(n.diskOf(c.decider, a.Signal).spec.FreesAfter+settles, control.SpaceFreed{UID: uid})
			}
		})
		if a.Eviction.Divert {
			n.divert(p, controllerOf(p).ReplacedWithin())
		}
	}
}

// cleaveQuiet is the number of ticks in which cleave has nothing to do while the disks fill at these
// rates.
func (n *node) cleaveQuiet(rates []rate) int64 {
	c := n.cleave
	switch {
	case c == nil || n.cleaveAway():
		return math.MaxInt64
	case c.away >= 0:
		return 0
	case c.answer != nil:
		return c.answerAt - n.now
	}
	quiet := n.pollsQuiet(rates) - 2 // the disks are as the last tick has left them, and rates are rounded
	for _, e := range c.inbox {
		quiet = min(quiet, e.at-n.now)
	}
	return quiet
}

// pollsQuiet is the number of ticks in which the controller has no use for polls. They are left out, or
// a day would take a minute to play.
func (n *node) pollsQuiet(rates []rate) int64 {
	quiet, now := time.Duration(math.MaxInt64), n.time()
	for _, s := range diskSignals {
		on := n.diskOf(n.cleave.decider, s)
		r := rates[slices.Index(n.disks, on)]
		available, speed := on.free(), r.bytes
		if s.Resource() == engine.Inodes {
			available, speed = on.freeInodes(), r.inodes
		}
		quiet = min(quiet, n.cleave.control.Quiet(now, s, available, float64(speed)))
	}
	return int64(quiet / Tick)
}

var diskSignals = slices.DeleteFunc(engine.Signals(), func(s engine.Signal) bool { return s.Condition() != engine.DiskPressure })
