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
	// creationSlack allows for a pod's time of creation, which has whole seconds and is by another clock.
	creationSlack = 2 * time.Second
)

// awaitHolds delays a sandbox that comes in cleave's first moments, so that a restart lifts no hold.
func (a *Admission) awaitHolds(admission.Pod) (refusal string) {
	tick := time.NewTicker(startLag / 100)
	defer tick.Stop()
	for time.Since(a.startedAt) < startLag && !a.knowsHolds() {
		<-tick.C
	}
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
	observed, _ := a.loop.observedPod(pod.UID)
	bar := barred(s.Config, s.Engine, view, pod, observed.Pinned, now)
	if bar == nil {
		return ""
	}
	if !observed.Pinned {
		a.pods.diverter.offerAgain(view, pod)
	}
	return a.holdReason(*bar)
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
func viewWith(pod admission.Pod, current func() kube.View) kube.View {
	tick := time.NewTicker(watchLag / 50)
	defer tick.Stop()
	for began := time.Now(); ; <-tick.C {
		view := current()
		_, ok := view.Pod(pod.UID, pod.Namespace, pod.Name)
		if ok || view.StaticName(pod.Namespace, pod.Name) || time.Since(began) >= watchLag {
			return view
		}
	}
}

// barred finds the time before which a pod may not start; nil if it may, also if that is uncertain. hasNoOtherNode says
// that more than its specification ties the pod to this node, such as a local volume.
func barred(by engine.Config, state engine.State, view kube.View, pod admission.Pod, hasNoOtherNode bool, now time.Time) *engine.Bar {
	known := pending(view, pod, now)
	if known == nil {
		return nil
	}
	hold := by.TurnedAway(state, known.Owner, now)
	if hold == nil {
		return nil
	}
	// The scheduler does not know of a hold, so a pod that another node might take is not held.
	evictedAt := hold.Until.Add(-min(by.TransitionPeriod, time.Hour))
	if hasNoOtherNode || known.Pinned || foundNoOtherNode(known, evictedAt) {
		return hold
	}
	return nil
}

// foundNoOtherNode reports whether a pod has come after an eviction, and has waited for a node. Another node may still turn up,
// so this counts only for a pod that can go back to the scheduler at no cost.
func foundNoOtherNode(pod *kube.Pod, evictedAt time.Time) bool {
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
