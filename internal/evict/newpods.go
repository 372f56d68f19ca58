package evict

import (
	"fmt"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/internal/node/cluster"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/proxy/admission"
)

const (
	// watchLag is how long a new pod's sandbox waits for the pod to become known: the kubelet's watch may be ahead of ours.
	watchLag = time.Second
	// startLag is how long after cleave's start a sandbox waits for the saved holds to become known.
	startLag = 5 * time.Second
	// pollInterval is the pause between two looks during these waits.
	pollInterval = 20 * time.Millisecond
	// creationSlack allows for a pod's time of creation, which has whole seconds and is by another clock.
	creationSlack = 2 * time.Second
)

// awaitHolds delays a sandbox that comes in cleave's first moments, so that a restart lifts no hold.
func (a *Admission) awaitHolds(admission.Pod) (refusal string) {
	poll(startLag-time.Since(a.startedAt), a.knowsHolds)
	return ""
}

// knowsHolds reports whether the saved holds are read, and, if there are any, whether a pause has lifted them.
func (a *Admission) knowsHolds() bool {
	s := a.loop.Status()
	if s.Pass == nil {
		return false
	}
	return len(s.Config.Holds(s.Engine, time.Now())) == 0 || !a.loop.Pause.State().Starting
}

// holdsAny says whether the new pods of some owner have to wait.
func (a *Admission) holdsAny() bool {
	s := a.loop.Status()
	return a.pods.kubernetes.Client() != nil && len(s.Config.Holds(s.Engine, time.Now())) > 0 && a.loop.MayAct() == nil
}

// refusesPod says why a pod may not have a sandbox now, "" if it may.
func (a *Admission) refusesPod(pod admission.Pod) string {
	if !a.holdsAny() {
		return ""
	}
	view := viewWith(pod, a.pods.kubernetes.Pods)
	s, now := a.loop.Status(), time.Now()
	known, hold := ownersHold(s.Config, s.Engine, view, pod, now)
	if hold == nil {
		return ""
	}
	observed, _ := a.loop.observedPod(pod.UID)
	if !hasNoOtherNode(known, observed, startOfHold(s.Config, *hold)) {
		return ""
	}
	if !observed.Pinned {
		a.pods.diverter.offerAgain(view, pod)
	}
	return a.holdReason(*hold)
}

// sendsBack says why a pod goes back to the scheduler instead of starting, "" if it does not.
func (a *Admission) sendsBack(pod admission.Pod) string {
	if !a.pods.diverter.expects() || a.loop.MayAct() != nil {
		return ""
	}
	if known := a.pods.diverter.catch(viewWith(pod, a.pods.kubernetes.Pods), pod); known != nil {
		return slippedReason(known) + ", so this one goes back to the scheduler"
	}
	return ""
}

// holdReason says why a pod may not start, until when, and how to lift the hold.
func (a *Admission) holdReason(bar engine.Bar) string {
	why := fmt.Sprintf("an earlier pod of %s was evicted from this node for disk pressure; this pod cannot start here before %s", bar.Owner, bar.Until.UTC().Format(time.RFC3339))
	return why + ". To lift the hold, run `cleave pause` " + a.where + ", and `cleave resume` once the pod runs"
}

// viewWith returns the first view that has the pod, or the one after watchLag.
func viewWith(pod admission.Pod, current func() kube.View) (view kube.View) {
	poll(watchLag, func() bool {
		view = current()
		_, isKnown := view.Pod(pod.UID, pod.Namespace, pod.Name)
		return isKnown || view.StaticName(pod.Namespace, pod.Name)
	})
	return view
}

// poll returns when done is true, or when limit has passed. It asks at least once.
func poll(limit time.Duration, done func() bool) {
	deadline := time.Now().Add(limit)
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	for !done() && time.Now().Before(deadline) {
		<-tick.C
	}
}

// ownersHold returns a pending pod and the hold on its owner. The hold is nil if there is none, or if that is uncertain.
func ownersHold(by engine.Config, state engine.State, view kube.View, pod admission.Pod, now time.Time) (*kube.Pod, *engine.Bar) {
	known := pending(view, pod, now)
	if known == nil {
		return nil, nil
	}
	return known, by.TurnedAway(state, known.Owner, now)
}

// startOfHold returns the time of the eviction with which a hold began.
func startOfHold(by engine.Config, hold engine.Bar) time.Time {
	return hold.Until.Add(-min(by.TransitionPeriod, time.Hour))
}

// hasNoOtherNode reports whether a pod is pinned, or has come after an eviction and has waited for a node. Only such a pod is held,
// since the scheduler does not know of holds. Another node may still turn up, so a wait counts only for a pod that can go back at no cost.
func hasNoOtherNode(pod *kube.Pod, observed engine.Pod, evictedAt time.Time) bool {
	// Only the controller's observation shows a local volume.
	if pod.Pinned || observed.Pinned {
		return true
	}
	mayGoBack := pod.ReplacedForFree() && !pod.ToleratesDiskPressure
	return mayGoBack && pod.WaitedForNodeSince.After(evictedAt.Add(-creationSlack))
}

// observedPod returns a pod as the controller sees it.
func (l *Loop) observedPod(uid string) (_ engine.Pod, ok bool) {
	pods := l.Node.Observe().Input.Pods
	i := slices.IndexFunc(pods, func(p engine.Pod) bool { return p.UID == uid })
	if i < 0 {
		return engine.Pod{}, false
	}
	return pods[i], true
}

// pending returns a pod that may be kept from starting; nil if it may not, also if that is uncertain. A toleration does
// not help, as with the kubelet (ADM-3).
func pending(view kube.View, pod admission.Pod, now time.Time) *kube.Pod {
	known, ok := view.Pod(pod.UID, pod.Namespace, pod.Name)
	if !ok || known.Age(now) > cluster.PodsMaxAge {
		return nil
	}
	if p := known.Pod; p.Phase == "Pending" && !p.Terminating && p.Owner != "" && p.Protected() == "" && len(p.Faults) == 0 {
		return p
	}
	return nil
}
