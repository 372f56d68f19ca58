package evict

import (
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/internal/evict/pullroom"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/proxy/admission"
)

const (
	// roundsKeptFor is how long a round makes the next one longer.
	roundsKeptFor = time.Hour
	// retryAfter tells the kubelet's retry of a pull from the pull for a pod's next container.
	retryAfter = 5 * time.Second
	// sendBackTimeout bounds the wait for the taint, and the call to the API server.
	sendBackTimeout = 5 * time.Second
)

// Mover sends pending pods back to the scheduler, while the node reports DiskPressure: those whose images don't fit, and
// replacements that have slipped past the taint. The kubelet tries again to start one that is not moved.
type Mover struct {
	pods func() kube.View
	// pinned says whether a pod may be unable to run on another node.
	pinned func(uid string) bool
	// transition is for how long the kubelet reports pressure after a shortage.
	transition func() time.Duration
	mayAct     func() error
	pressure   Pressure
	sendBack   func(ctx context.Context, pod *kube.Pod, why string) (gone bool)
	stopped    chan pullroom.Refusal
	slipped    <-chan *kube.Pod

	// These belong to Run. rounds is by owner, and firstStop is when the first pull of a Job's pod was stopped.
	rounds    map[string]round
	firstStop map[string]time.Time
}

// round is the latest report of DiskPressure for an owner's pods. One that slips in while it lasts waits for its end: the
// image may fit on no other node.
type round struct {
	began time.Time
	lasts time.Duration
	// pods were on the node then. They are no replacements, and need not wait.
	pods kube.View
}

// NewMover returns nil unless pods are evicted through the API server.
func NewMover(cfg config.Config, loop *Loop, pods *PodEvictor) *Mover {
	if !evictsByAPI(cfg) {
		return nil
	}
	return &Mover{
		pods: pods.kubernetes.Pods, mayAct: loop.MayAct, pressure: pods.diverter.pressure, slipped: pods.diverter.slipped, stopped: make(chan pullroom.Refusal, 64),
		pinned: func(uid string) bool {
			return !slices.ContainsFunc(loop.Node.Observe().Input.Pods, func(p engine.Pod) bool { return p.UID == uid && !p.Pinned })
		},
		transition: func() time.Duration { return loop.Status().Config.TransitionPeriod },
		sendBack:   func(ctx context.Context, pod *kube.Pod, why string) bool { return pods.sendBack(ctx, loop, pod, why) },
	}
}

// Move is told of each pull that is stopped. It does not block, and m may be nil.
func (m *Mover) Move(r pullroom.Refusal) {
	if m == nil {
		return
	}
	select {
	case m.stopped <- r:
	default: // the pull's next retry
	}
}

// Run moves pods until ctx ends. m may be nil.
func (m *Mover) Run(ctx context.Context) {
	if m == nil {
		return
	}
	m.rounds, m.firstStop = map[string]round{}, map[string]time.Time{}
	for {
		select {
		case <-ctx.Done():
			return
		case r := <-m.stopped:
			namespace, name, _ := strings.Cut(r.Pod, "/")
			pod := m.waiting(r.UID, namespace, name)
			if pod != nil && (pod.ReplacedForFree() || m.worthAnAttempt(pod, r)) && !m.pinned(r.UID) {
				m.moveInRound(ctx, pod, r)
			}
		case pod := <-m.slipped:
			if !m.pinned(pod.UID) {
				m.move(ctx, pod, slippedReason(pod), replacedWithin(pod))
			}
		}
	}
}

// move sends a pod back, and if it has gone keeps up the pressure for some time.
func (m *Mover) move(ctx context.Context, pod *kube.Pod, why string, lasts time.Duration) (gone bool) {
	if m.mayAct() != nil {
		return false
	}
	tainted, end := m.pressure.Announce(ctx, sendBackTimeout)
	if !tainted || m.waiting(pod.UID, pod.Namespace, pod.Name) == nil || !m.sendBack(ctx, pod, why+", which now reports DiskPressure") {
		end(0)
		return false
	}
	end(lasts)
	return true
}

func (m *Mover) waiting(uid, namespace, name string) *kube.Pod {
	return divertible(m.pods(), admission.Pod{UID: uid, Namespace: namespace, Name: name})
}

// divertible returns a pod that has not started, and whose replacement DiskPressure would keep away; else nil.
func divertible(view kube.View, pod admission.Pod) *kube.Pod {
	if known := pending(view, pod, time.Now()); known != nil && !known.Started && !known.ToleratesDiskPressure {
		return known
	}
	return nil
}

// candidate returns a pod that waits and is not pinned; else nil. m may be nil.
func (m *Mover) candidate(p engine.Pod) *kube.Pod {
	if m == nil || p.Pinned {
		return nil
	}
	return m.waiting(p.UID, p.Namespace, p.Name)
}

func ofJob(pod *kube.Pod) bool {
	return len(pod.Controllers) > 0 && pod.Controllers[0].APIVersion == "batch/v1"
}

// worthAnAttempt says that a pod is a Job's whose image does not fit, and that the kubelet would have evicted it by now.
// Outside of a pass only a retry shows that: the room may have been taken only for a moment.
func (m *Mover) worthAnAttempt(pod *kube.Pod, r pullroom.Refusal) bool {
	if !ofJob(pod) {
		return false
	}
	maps.DeleteFunc(m.firstStop, func(_ string, at time.Time) bool { return time.Since(at) > control.PullRememberedFor })
	first, again := m.firstStop[pod.UID]
	if !again {
		m.firstStop[pod.UID] = time.Now()
	}
	return r.Need > r.Room && (r.InPass || again && time.Since(first) >= retryAfter)
}

// moveInRound moves a pod in its owner's last round or begins the next one, unless the pod has to wait for that. Rounds double
// up to the pressure that follows an eviction by the kubelet. A Job's begin there, since each move costs an attempt.
func (m *Mover) moveInRound(ctx context.Context, pod *kube.Pod, r pullroom.Refusal) {
	maps.DeleteFunc(m.rounds, func(_ string, old round) bool { return time.Since(old.began) > old.lasts+roundsKeptFor })
	this := m.rounds[pod.Owner]
	if !has(this.pods, pod) {
		if time.Since(this.began) < this.lasts {
			return
		}
		lasts := m.transition()
		if pod.ReplacedForFree() {
			lasts = min(lasts, 2*this.lasts)
		}
		this = round{time.Now(), max(lasts, replacedWithin(pod)), m.pods()}
	}
	pressure := this.lasts
	if r.NoThreshold { // the kubelet would never close the node for this pull
		pressure = replacedWithin(pod)
	}
	if m.move(ctx, pod, "its image does not fit on this node", pressure) {
		m.rounds[pod.Owner] = this
	}
}

// sendBack evicts a pod before it has started, records that, and says whether it has succeeded.
func (p *PodEvictor) sendBack(ctx context.Context, loop *Loop, pod *kube.Pod, why string) bool {
	client := p.kubernetes.Client()
	if client == nil || loop.MayAct() != nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, sendBackTimeout)
	defer cancel()
	gone := record.Departure{UID: pod.UID, Namespace: pod.Namespace, Name: pod.Name, Cause: engine.CameBack, Told: time.Now()}
	if err := client.EvictPod(ctx, pod.Namespace, pod.Name, pod.APIUID, 1); err != nil {
		gone.Error = err.Error()
		p.log.Warn("evicting a new pod before its start failed, it waits here", zap.String("pod", pod.String()), zap.Error(err))
	} else {
		p.log.Info("new pod evicted before its start", zap.String("pod", pod.String()), zap.String("reason", why))
		p.messenger.TurnedAway(pod, why)
	}
	r := loop.newRecord()
	r.Departure = &gone
	loop.Report(control.Report{Record: r, Acted: true, News: true})
	return gone.Error == ""
}

func has(view kube.View, pod *kube.Pod) bool {
	_, ok := view.Pod(pod.UID, pod.Namespace, pod.Name)
	return ok
}
