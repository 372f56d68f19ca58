package evict

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/internal/diskpressure"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/node/cluster"
	"github.com/cleave-cri/cleave/internal/page"
	"github.com/cleave-cri/cleave/internal/wait"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/proxy/admission"
)

const (
	// watchLag is how long a new pod's sandbox waits for the pod to become known: the kubelet's
	// watch may be ahead of ours.
	watchLag = time.Second
	// pressureEvery is how often the node's condition is read while a pod waits to be sent back.
	pressureEvery = time.Second
	// evictNewTimeout bounds one call to the API server.
	evictNewTimeout = 10 * time.Second
)

// refusedPods sends back the pods that have come between an eviction and the DiskPressure that follows it. A moment
// later the kubelet would have rejected them.
type refusedPods struct {
	mu sync.Mutex
	// answered has, by owner, the time of the last eviction after which a new pod was sent back to
	// the scheduler; guarded by mu.
	answered map[string]time.Time
	// due are the pods to evict.
	due chan newPod
}

// newPod is a new pod that is to be evicted, and why.
type newPod struct {
	pod kube.Pod
	why string
	// until is the end of its hold.
	until time.Time
}

func newRefusedPods() refusedPods {
	return refusedPods{answered: map[string]time.Time{}, due: make(chan newPod, 16)}
}

// shouldReschedule says whether a refused pod is evicted, so that the scheduler may place its replacement
// elsewhere: only if its owner counts no failure for that, and once for each eviction with pressure since this
// process began.
func (r *refusedPods) shouldReschedule(p *kube.Pod, gone []engine.Departure, began time.Time) bool {
	if !p.ReplacedForFree() && !slices.ContainsFunc(p.Controllers, func(c kube.Controller) bool { return c.APIVersion == "apps/v1" }) {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	last := map[string]time.Time{}
	for _, d := range gone {
		if d.WithPressure && d.At.After(began) && d.At.After(last[d.Owner]) {
			last[d.Owner] = d.At
		}
	}
	maps.DeleteFunc(r.answered, func(owner string, _ time.Time) bool { return last[owner].IsZero() })
	if !last[p.Owner].After(r.answered[p.Owner]) {
		return false
	}
	r.answered[p.Owner] = last[p.Owner]
	return true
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
	known, bar := barred(s.Config, s.Engine, view, pod, now)
	if bar == nil {
		return ""
	}
	why := a.holdReason(*bar)
	if a.refused.shouldReschedule(known, s.Engine.Gone, a.started) {
		select {
		case a.refused.due <- newPod{*known, "an earlier pod of " + bar.Owner + " was evicted from this node, which now reports DiskPressure", bar.Until}:
		default: // it waits here
		}
	}
	return why
}

// holdReason says why a pod may not start, until when, and how to lift the hold.
func (a *Admission) holdReason(bar engine.Bar) string {
	why := fmt.Sprintf("an earlier pod of %s was evicted from this node for disk pressure; this pod cannot start here before %s", bar.Owner, bar.Until.UTC().Format(time.RFC3339))
	if bar.Why == engine.NoRoom {
		amount := page.Count(bar.RetryAt, "inode")
		if bar.Signal.Resource() != engine.Inodes {
			amount = page.Bytes(uint64(max(bar.RetryAt, 0)))
		}
		why += fmt.Sprintf(", unless %s has %s free", node.RoleOf(bar.Signal), amount)
	}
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

// barred finds the pod and the time before which it may not start; nil if it may, also if that is
// uncertain.
func barred(by engine.Config, state engine.State, view kube.View, pod admission.Pod, now time.Time) (*kube.Pod, *engine.Bar) {
	known, ok := view.Pod(pod.UID, pod.Namespace, pod.Name)
	if !ok || known.Age(now) > cluster.PodsMaxAge || view.StaticName(pod.Namespace, pod.Name) || !mayWait(known.Pod) {
		return nil, nil
	}
	return known.Pod, by.TurnedAway(state, known.Pod.Owner, now)
}

// mayWait says whether a pod may be kept from starting. A toleration does not help, as with the
// kubelet (ADM-3).
func mayWait(p *kube.Pod) bool {
	return p.Phase == "Pending" && !p.Terminating && p.Owner != "" && p.Protected() == "" && len(p.Faults) == 0
}

// Run evicts the refused pods that refusesPod has queued for rescheduling, until ctx ends.
func (a *Admission) Run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case n := <-a.refused.due:
			if a.awaitPressure(ctx, n.until) {
				a.evictNewPod(ctx, n)
			}
		}
	}
}

// awaitPressure says whether the API server shows DiskPressure for the node before some time.
func (a *Admission) awaitPressure(ctx context.Context, until time.Time) bool {
	ctx, cancel := context.WithDeadline(ctx, until)
	defer cancel()
	for ok := true; ok; ok = wait.For(ctx, pressureEvery, nil) {
		if client := a.pods.kubernetes.Client(); client != nil {
			if since, err := diskpressure.Since(ctx, client); err == nil && since != nil {
				return true
			}
		}
	}
	return false
}

func (a *Admission) evictNewPod(ctx context.Context, n newPod) {
	client, pod := a.pods.kubernetes.Client(), n.pod
	if client == nil || a.loop.MayAct() != nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, evictNewTimeout)
	defer cancel()
	gone := record.Departure{UID: pod.UID, Namespace: pod.Namespace, Name: pod.Name, Cause: engine.CameBack, Told: time.Now()}
	if err := client.EvictPod(ctx, pod.Namespace, pod.Name, pod.APIUID, 1); err != nil {
		gone.Error = err.Error()
		a.pods.log.Warn("evicting a new pod before its start failed, it waits here", zap.String("pod", pod.String()), zap.Error(err))
	} else {
		a.pods.log.Info("new pod evicted before its start", zap.String("pod", pod.String()), zap.String("reason", n.why))
		a.pods.messenger.TurnedAway(&pod, n.why)
	}
	r := a.loop.newRecord()
	r.Departure = &gone
	a.loop.Report(control.Report{Record: r, Acted: true, News: true})
}
