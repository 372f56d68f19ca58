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
	"github.com/cleave-cri/cleave/internal/lib/termtext"
	"github.com/cleave-cri/cleave/internal/policy"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/proxy/admission"
)

const (
	// retryAfter tells the kubelet's retry of a pull from the pull for a pod's next container.
	retryAfter = 5 * time.Second
	// sendBackTimeout bounds the wait for the taint, and the call to the API server.
	sendBackTimeout = 5 * time.Second
)

// Mover carries out [policy.Move]: it sends a pending pod whose image does not fit back to the scheduler, while the node
// reports DiskPressure. It also sends back the replacements that the diverter has caught. The kubelet tries again to start a pod that is not moved.
type Mover struct {
	pods func() kube.View
	// pinned says whether a pod may be unable to run on another node.
	pinned   func(uid string) bool
	mayAct   func() error
	pressure Pressure
	sendBack func(ctx context.Context, pod *kube.Pod, why string) (gone bool)
	stopped  chan pullroom.Refusal
	slipped  <-chan *kube.Pod

	// These belong to Run. moves are by image, the newest last. firstStop is by the UID of a pod.
	moves     map[string][]move
	firstStop map[string]time.Time
}

// move is when a pod was moved, and which pods were on the node then.
type move struct {
	at   time.Time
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
			pod, ok := loop.observedPod(uid)
			return !ok || pod.Pinned
		},
		sendBack: func(ctx context.Context, pod *kube.Pod, why string) bool { return pods.sendBack(ctx, loop, pod, why) },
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
	m.moves = map[string][]move{}
	m.firstStop = map[string]time.Time{}
	for {
		select {
		case <-ctx.Done():
			return
		case r := <-m.stopped:
			m.forgetOld()
			m.consider(ctx, r)
		case pod := <-m.slipped:
			if !m.pinned(pod.UID) {
				m.move(ctx, pod, "the replacement of an evicted pod is kept away", slippedReason(pod), controllerOf(pod).ReplacedWithin())
			}
		}
	}
}

func (m *Mover) forgetOld() {
	for image, moves := range m.moves {
		m.moves[image] = slices.DeleteFunc(moves, func(old move) bool { return time.Since(old.at) >= policy.MovesCountFor })
		if len(m.moves[image]) == 0 {
			delete(m.moves, image)
		}
	}
	maps.DeleteFunc(m.firstStop, func(_ string, at time.Time) bool { return time.Since(at) > control.PullRememberedFor })
}

// consider moves the pod of a stopped pull, if the policy wants that.
func (m *Mover) consider(ctx context.Context, r pullroom.Refusal) {
	namespace, name, _ := strings.Cut(r.Pod, "/")
	pod := m.waiting(r.UID, namespace, name)
	if pod == nil {
		return
	}
	moves := m.moves[r.Image]
	facts := policy.RefusedPod{Controller: controllerOf(pod), HasClaim: len(pod.Claims) > 0, Moves: len(moves)}
	facts.TooLarge = m.isRetry(pod) && r.Need > r.Room
	if len(moves) > 0 {
		last := moves[len(moves)-1]
		facts.WasHere = has(last.pods, pod) && time.Since(last.at) < policy.SameMoveWithin
	}
	pressure, ok := policy.Move(facts)
	if !ok || m.pinned(pod.UID) {
		return
	}
	this := move{at: time.Now(), pods: m.pods()}
	forNode := "the image " + termtext.Name(r.Image) + " does not fit, and its pod goes back to the scheduler"
	gone := m.move(ctx, pod, forNode, "its image does not fit on this node", pressure)
	if gone && !facts.WasHere {
		m.moves[r.Image] = append(moves, this)
	}
}

// isRetry notes that a pod's pull was stopped, and reports whether an earlier try was stopped too.
func (m *Mover) isRetry(pod *kube.Pod) bool {
	first, ok := m.firstStop[pod.UID]
	if !ok {
		m.firstStop[pod.UID] = time.Now()
		return false
	}
	return time.Since(first) >= retryAfter
}

// move sends a pod back once the node is tainted. If the pod has gone, the pressure lasts for some time more. forNode
// and forPod say why, in the node's condition and in the pod's event.
func (m *Mover) move(ctx context.Context, pod *kube.Pod, forNode, forPod string, pressure time.Duration) (gone bool) {
	if m.mayAct() != nil {
		return false
	}
	inForce, end := m.pressure.Announce(ctx, forNode, sendBackTimeout)
	stillWaits := m.waiting(pod.UID, pod.Namespace, pod.Name) != nil
	if inForce() && stillWaits {
		gone = m.sendBack(ctx, pod, forPod+", which now reports DiskPressure")
	}
	if !gone {
		pressure = 0
	}
	end(pressure)
	return gone
}

// waiting returns a pod that is still pending, and that DiskPressure would keep away; else nil. Its init containers may have run.
func (m *Mover) waiting(uid, namespace, name string) *kube.Pod {
	return divertible(m.pods(), admission.Pod{UID: uid, Namespace: namespace, Name: name})
}

// candidate returns a pod that waits and is not pinned; else nil. m may be nil.
func (m *Mover) candidate(p engine.Pod) *kube.Pod {
	if m == nil || p.Pinned {
		return nil
	}
	return m.waiting(p.UID, p.Namespace, p.Name)
}

func controllerOf(pod *kube.Pod) policy.Controller {
	if len(pod.Controllers) == 0 {
		return policy.OtherController
	}
	switch c := pod.Controllers[0]; {
	case c.APIVersion == "batch/v1":
		return policy.Job
	case !pod.ReplacedForFree():
		return policy.OtherController
	case c.Kind == "StatefulSet":
		return policy.StatefulSet
	default:
		return policy.ReplicaSet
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
