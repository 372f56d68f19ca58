package control

import (
	"errors"
	"testing"
	"time"

	"github.com/cleave-cri/cleave/engine"
)

// kubelet calls through a world's cleave.
type kubelet struct {
	*world
	wait   Wait
	urgent bool
	// calling says that a call waits.
	calling bool
}

// calls makes a call, and checks its answer and how many whole seconds it has waited. each runs while it waits.
func (k *kubelet) calls(want Answer, wantSeconds int, each func(waited time.Duration)) {
	k.t.Helper()
	k.calling = true
	defer func() { k.calling = false }()
	for began := k.now; ; each(k.now.Sub(began)) {
		var got Answer
		if k.wait, got = k.wait.Ask(k.now, k.state.Relief(), Call{Seen: k.summary().Observe(), Waiting: k.now.After(began), Urgent: k.urgent}); got != Waits {
			if waited := k.now.Sub(began); got != want || int(waited.Seconds()) != wantSeconds {
				k.t.Errorf("%q after %s, want %q after %d s", got, waited, want, wantSeconds)
			}
			return
		}
	}
}

func (k *kubelet) runs(time.Duration) { k.run(PollPeriod) }

// afterFallocate is a node on which a pod has just crossed the line, unnoticed so far.
func afterFallocate(t *testing.T, w world) *kubelet {
	t.Helper()
	w.available, w.pods = short+gib, sizes{"idle": 0, "writer": 0}
	k := &kubelet{world: begin(t, w)}
	k.run(time.Minute)
	k.calls(NotShort, 0, k.runs)
	k.available, k.pods["writer"] = short-gib, 2*gib
	return k
}

// throughCleave lets the controller know of the kubelet's calls.
func (k *kubelet) throughCleave() *kubelet {
	change := k.observed
	k.observed = func(o *Observed) {
		if o.KubeletWaits, o.Wait = k.calling, new(k.wait); change != nil {
			change(o)
		}
	}
	return k
}

func TestAPodGoesOnlyWhileAPassWaitsIfOneCan(t *testing.T) {
	t.Parallel()
	k := afterFallocate(t, world{}).throughCleave()
	k.run(9 * time.Second)
	k.did()
	k.calls(Relieved, 0, k.runs)
	k.did("pod writer")

	k = afterFallocate(t, world{})
	k.run(14 * time.Second) // the kubelet may never see this shortage
	k.did()
	k.run(3 * time.Second)
	k.did("pod writer")

	goesOnWriting := func(seconds int) {
		for range seconds {
			k.available -= 100 << 20
			k.pods["writer"] += 100 << 20
			k.run(time.Second)
		}
	}
	k = afterFallocate(t, world{})
	goesOnWriting(14) // the kubelet picks the writer too, and could pick the idle pod during an eviction
	k.did()
	goesOnWriting(3)
	k.did("pod writer")

	k = afterFallocate(t, world{})
	delete(k.pods, "idle")
	goesOnWriting(7)
	k.did("pod writer")
}

func TestASpikeDuringAPassCostsNoPod(t *testing.T) {
	t.Parallel()
	for lasts, want := range map[int][]string{4: nil, 6: {"pod writer"}} {
		k := afterFallocate(t, world{}).throughCleave()
		k.calls(Relieved, min(lasts, 5), func(waited time.Duration) {
			if int(waited.Seconds()) == lasts {
				k.available, k.pods["writer"] = short+gib, 0
			}
			k.run(PollPeriod)
		})
		k.did(want...)
	}
}

func withOwners(o *Observed) {
	for i := range o.Input.Pods {
		o.Input.Pods[i].Owner = "ReplicaSet " + o.Input.Pods[i].Name
	}
}

// forTheSecondTime is afterFallocate if the writer's owner has lost a pod before.
func forTheSecondTime(t *testing.T, w world) *kubelet {
	t.Helper()
	k := afterFallocate(t, w)
	for _, owner := range []string{"ReplicaSet writer", "ReplicaSet next"} {
		k.state.engine = k.state.engine.Evicted(engine.Eviction{UID: "earlier", Owner: owner}, k.now.Add(-30*time.Minute))
	}
	return k
}

func TestTheKubeletSeesAShortageThatHasReturned(t *testing.T) {
	t.Parallel()
	t.Run("in its first look only", func(t *testing.T) {
		t.Parallel()
		k := forTheSecondTime(t, world{observed: withOwners}).throughCleave()
		k.calls(Corrected, 5, k.runs)
		k.calls(NotShort, 0, k.runs)
		k.did("pod writer")
	})
	t.Run("and evicts if it takes no second look", func(t *testing.T) {
		t.Parallel()
		k := forTheSecondTime(t, world{observed: withOwners, imageFS: new(50 * gib)}).throughCleave()
		k.calls(Reported, 5, k.runs)
		k.run(3 * time.Second)
		k.did()
		k.calls(Relieved, 1, k.runs) // it has picked another pod
		k.did("pod writer")
	})
	t.Run("or after a pass that had to be dropped", func(t *testing.T) {
		t.Parallel()
		k := forTheSecondTime(t, world{observed: func(o *Observed) {
			withOwners(o)
			o.Config.Thresholds[0].MinReclaim = new(threshold("", 5*gib).Value)
		}}).throughCleave()
		k.calls(Relieved, 5, k.runs)
		k.run(time.Minute)
		k.calls(NotShort, 0, k.runs)
		k.available, k.pods["next"] = short-gib, 2*gib
		k.calls(Reported, 5, k.runs)
		k.calls(Unable, 0, k.runs) // the kubelet evicts for its second look, so cleave must not
		k.run(3 * time.Second)
		k.did("pod writer")
	})
	t.Run("also if it can't be made to wait", func(t *testing.T) {
		t.Parallel()
		k := forTheSecondTime(t, world{observed: withOwners})
		k.run(12 * time.Second)
		k.did()
		k.run(5 * time.Second)
		k.did("pod writer")
	})
}

func TestTheKubeletWaitsOnlyWhileTheShortageIsBeingEnded(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		world
		// then happens after 2 s.
		then    func(*kubelet)
		want    Answer
		seconds int
	}{
		"images are enough":     {world: world{images: sizes{"a": 5 * gib}}, want: Relieved},
		"the writer ends":       {world{holds: true}, func(k *kubelet) { k.holds = false }, Relieved, 2},
		"it does not end":       {world: world{holds: true}, want: TimedOut, seconds: 15},
		"its eviction fails":    {world{holds: true}, func(k *kubelet) { k.endEviction(errors.New("not allowed to")) }, Unable, 2},
		"memory runs short":     {world{holds: true}, func(k *kubelet) { k.urgent = true }, Urgent, 2},
		"cleave is paused":      {world{holds: true}, func(k *kubelet) { k.handle(Pause{On: true}) }, Unable, 2},
		"cleave only observes":  {world: world{dryRun: true}, want: Unable},
		"the writer is static":  {world: world{observed: func(o *Observed) { o.Input.Pods[1].Static = true }}, want: Unable},
		"usage is not measured": {world: world{observed: func(o *Observed) { o.Incomplete = "not yet" }}, want: Unable},
		"the runtime is away":   {world: world{planError: ErrUnknown}, want: Unable},
		"a soft threshold":      {world: world{observed: func(o *Observed) { o.Config.Thresholds[0].Grace = time.Minute }}, want: NotShort},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			k := afterFallocate(t, tc.world).throughCleave()
			if tc.images == nil {
				k.run(6 * time.Second)
			}
			k.calls(tc.want, tc.seconds, func(waited time.Duration) {
				if tc.then != nil && waited == 2*time.Second {
					tc.then(k)
				}
				k.run(PollPeriod)
			})
		})
	}
}

// A victim's million files take longer to delete than a call may wait. The kubelet would go on to a bystander.
func TestAPassIsDroppedWhileSpaceComesFree(t *testing.T) {
	t.Parallel()
	slowly := func(perPoll int64) (*kubelet, func(time.Duration)) {
		k := afterFallocate(t, world{holds: true}).throughCleave()
		k.run(6 * time.Second)
		return k, func(time.Duration) { k.available += perPoll; k.run(PollPeriod) }
	}
	k, frees := slowly(1 << 20)
	k.calls(Deferred, 14, frees)
	k.run(10 * time.Second)
	k.holds = false
	k.calls(Relieved, 0, k.runs)
	k.did("pod writer")

	k, fills := slowly(-1 << 20)
	k.calls(TimedOut, 15, fills)
}

func TestAControllerThatHangsDoesNotKeepTheKubelet(t *testing.T) {
	t.Parallel()
	k := afterFallocate(t, world{})
	k.calls(Unable, 3, func(time.Duration) { k.now = k.now.Add(PollPeriod) })
}

// The controller is held up in a reclaim, as by a runtime that answers slowly, while a pod goes on writing.
func TestASlowReclaimDoesNotKeepTheKubeletUntilTheDiskIsFull(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		perSecond int64
		// victimIsKnown says that the shortage is old enough for the pass to end with an eviction.
		victimIsKnown bool
		want          Answer
		seconds       int
	}{
		"the disk is full in 18 s":         {gib / 2, false, Unable, 8},
		"in 9 s":                           {gib, false, Unable, 3},
		"in 9 s, and a pod is about to go": {gib, true, Unable, 6},
		"in 90 s":                          {gib / 10, false, TimedOut, 15},
		"it has stopped filling":           {0, false, TimedOut, 15},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			k := afterFallocate(t, world{}).throughCleave()
			if tc.victimIsKnown {
				k.run(6 * time.Second)
			}
			k.calling = true
			k.now = k.now.Add(time.Second)
			k.state, _ = Step(k.state, k.now, Polled{k.summary().Observe()})
			k.state, _ = Step(k.state, k.now, k.observe()) // its plan is never answered
			k.calls(tc.want, tc.seconds, func(time.Duration) {
				k.now = k.now.Add(time.Second / 2)
				k.available -= tc.perSecond / 2
			})
		})
	}
}

// The space comes back, and the controller sees that, between a waiting call's measurement and its question.
func TestAControllerThatIsDoneDoesNotCountAsHung(t *testing.T) {
	t.Parallel()
	k := afterFallocate(t, world{holds: true})
	measured := k.summary().Observe()
	k.wait, _ = k.wait.Ask(k.now, k.state.Relief(), Call{Seen: measured})
	k.run(noticeLimit)
	k.available += 2 * gib
	k.run(2 * time.Second)
	if _, got := k.wait.Ask(k.now, k.state.Relief(), Call{Seen: measured, Waiting: true}); got != Waits || k.state.Relief().busy {
		t.Errorf("%q with %+v: the kubelet's pass goes on with its old figures", got, k.state.Relief())
	}
}

// The line is crossed during a slow pass, and the call asks between that pass and the next.
func TestAControllerBetweenTwoPassesDoesNotCountAsHung(t *testing.T) {
	t.Parallel()
	k := afterFallocate(t, world{holds: true})
	measured := k.summary().Observe()
	k.wait, _ = k.wait.Ask(k.now, k.state.Relief(), Call{Seen: measured})
	k.available, k.pods["writer"] = short+gib, 0 // the figures with which that pass began
	k.now = k.now.Add(noticeLimit)
	k.run(PollPeriod)
	if _, got := k.wait.Ask(k.now, k.state.Relief(), Call{Seen: measured, Waiting: true}); got != Waits {
		t.Errorf("%q with %+v, although the controller has just taken a step", got, k.state.Relief())
	}
}

// The kubelet evicts if the call after its own deletions fails.
func TestREC5_NoCallFailsAfterOneHasPassed(t *testing.T) {
	t.Parallel()
	k := afterFallocate(t, world{holds: true})
	k.calls(TimedOut, 15, k.runs)
	k.calls(Unable, 0, k.runs)
	k.available += 2 * gib
	k.calls(NotShort, 0, k.runs)
	k.run(10 * time.Second)
	k.calls(NotShort, 0, k.runs)
	k.available -= 2 * gib
	k.calls(TimedOut, 15, k.runs) // a new shortage
}

// The kubelet reads the available space before it calls.
func TestACallJustAfterAShortageFails(t *testing.T) {
	t.Parallel()
	for after, want := range map[time.Duration]Answer{time.Second: Relieved, 3 * time.Second: NotShort} {
		k := afterFallocate(t, world{images: sizes{"a": 5 * gib}})
		k.run(after)
		k.calls(want, 0, k.runs)
	}
}

func TestShortagesInARowDontCostAllPasses(t *testing.T) {
	t.Parallel()
	k := afterFallocate(t, world{})
	for range 6 {
		k.images = sizes{"a": 2 * gib}
		k.calls(Relieved, 0, k.runs)
		k.run(10 * time.Second)
		k.available = short - gib
	}
	k.calls(Urgent, 0, k.runs)
}
