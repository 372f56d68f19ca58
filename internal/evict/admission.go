package evict

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/evict/pressure"
	"github.com/cleave-cri/cleave/internal/node/cluster"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/proxy"
	"github.com/cleave-cri/cleave/proxy/admission"
)

// admissionMaxAge is how old a pass may be for containers to be refused by it: passes are at most
// 10 s apart.
const admissionMaxAge = time.Minute

// Admission keeps pods and containers from starting, where that is configured: new pods of owners whose
// pods were evicted, containers of a pod that is being evicted, and containers while a disk is full. In
// mode crio the kubelet sees full disks and refuses pods itself.
type Admission struct {
	cfg  config.Config
	loop *Loop
	pods *PodEvictor
	// waiting has the pods whose last sandbox or container was refused, each as a key of type refusal.
	waiting sync.Map
	// held is told when a pod begins to wait. It must not block.
	held func(pod admission.Pod, why string)
	// startedAt is when the process began to serve.
	startedAt time.Time
	// where says where the commands for this cleave are run.
	where string
	// pressure is the result of the last pass, nil before the first.
	pressure atomic.Pointer[pressure.State]
}

// NewAdmission returns an Admission that goes by the decisions of a loop.
func NewAdmission(cfg config.Config, loop *Loop, pods *PodEvictor, held func(pod admission.Pod, why string)) *Admission {
	return &Admission{cfg: cfg, loop: loop, pods: pods, held: held, startedAt: time.Now(), where: "on the node"}
}

// Configure has the proxy hold the calls that start pods and containers.
func (a *Admission) Configure(c *proxy.Config) {
	var holds []map[string]admission.Hold
	if evictsByAPI(a.cfg) {
		holds = append(holds, admission.Pods(a.awaitHolds), admission.Pods(a.noting(true, a.refusesPod)), admission.Pods(a.sendsBack))
		holds = append(holds, admission.Containers(a.pods.runtime.refusesRestart))
	}
	if a.cfg.Kube.Admission && a.cfg.Mode == config.ModeCRI {
		holds = append(holds, admission.Containers(a.noting(false, a.refusesContainer)))
	}
	for _, more := range holds {
		for method, hold := range more {
			c.Holds[method] = proxy.ChainHolds(c.Holds[method], hold)
		}
	}
}

// ByContainers is Configure without the proxy, where only containers can be refused: a pod is held at its first one. It
// returns the check for each, or nil if none would be refused.
func (a *Admission) ByContainers() func(context.Context, admission.Pod) string {
	a.where = "in cleave's pod on the node"
	evicts, guards := evictsByAPI(a.cfg), a.cfg.Kube.Admission && a.cfg.Mode == config.ModeCRI
	if !evicts && !guards {
		return nil
	}
	refusesPod, refusesContainer := a.noting(true, a.refusesPod), a.noting(false, a.refusesContainer)
	return func(ctx context.Context, pod admission.Pod) string {
		why := a.pods.runtime.refusesRestart(pod)
		if why == "" && evicts && (a.holdsAny() || a.pods.diverter.expects()) && a.pods.runtime.hasNone(ctx, pod.UID) {
			why = cmp.Or(refusesPod(pod), a.sendsBack(pod))
		}
		if why == "" && guards {
			why = refusesContainer(pod)
		}
		return why
	}
}

// refusal is a pod that was refused a sandbox, or else a container.
type refusal struct {
	pod     admission.Pod
	sandbox bool
}

// noting remembers the pods that a check refuses, and reports each hold once.
func (a *Admission) noting(sandbox bool, refuses func(admission.Pod) string) func(admission.Pod) string {
	return func(pod admission.Pod) string {
		why, key := refuses(pod), refusal{pod, sandbox}
		if why == "" {
			a.waiting.Delete(key)
		} else if _, waits := a.waiting.Load(key); !waits {
			a.Holds() // forgets the pods that are gone
			a.waiting.Store(key, nil)
			a.held(pod, why)
		}
		return why
	}
}

// Holds are the pods that were refused and would be refused again, by name.
func (a *Admission) Holds() (out []assessment.Hold) {
	s, now, pods := a.loop.Status(), time.Now(), sync.OnceValue(a.pods.kubernetes.Pods)
	for key := range a.waiting.Range {
		r := key.(refusal) //nolint:errcheck // there are no other keys
		h := assessment.Hold{Pod: assessment.Pod{Namespace: r.pod.Namespace, Name: r.pod.Name, UID: r.pod.UID}}
		if p := a.pressure.Load(); !r.sandbox {
			if h.Why = noContainer(*p, pods(), r.pod, now); h.Why != "" {
				h.Until = p.Hard()[0].HardUntil
			}
		} else if _, hold := ownersHold(s.Config, s.Engine, pods(), r.pod, now); hold != nil && a.loop.MayAct() == nil {
			h.Until, h.Why = hold.Until, a.holdReason(*hold)
		}
		if h.Why == "" {
			a.waiting.Delete(key)
		} else {
			out = append(out, h)
		}
	}
	slices.SortFunc(out, func(a, b assessment.Hold) int { return cmp.Compare(a.Pod.String()+a.Pod.UID, b.Pod.String()+b.Pod.UID) })
	return slices.CompactFunc(out, func(a, b assessment.Hold) bool { return a.Pod == b.Pod })
}

// Update sets the present state of the filesystems.
func (a *Admission) Update(p pressure.State) { a.pressure.Store(&p) }

// refusesContainer says why a pod may not create containers now, "" if it may.
func (a *Admission) refusesContainer(pod admission.Pod) string {
	p := a.pressure.Load()
	if p == nil || len(p.Hard()) == 0 {
		return ""
	}
	return noContainer(*p, a.pods.kubernetes.Pods(), pod, time.Now())
}

// noContainer says why a pod may not create containers, empty if it may, also if it is not certain
// that this pod may be refused.
func noContainer(p pressure.State, view kube.View, pod admission.Pod, now time.Time) string {
	hard := p.Hard()
	if len(hard) == 0 || now.Sub(p.At) > admissionMaxAge {
		return ""
	}
	known, ok := view.Pod(pod.UID, pod.Namespace, pod.Name)
	if !ok || known.Age(now) > cluster.PodsMaxAge || known.Pod.Protected() != "" || known.Pod.ToleratesDiskPressure || view.StaticName(pod.Namespace, pod.Name) {
		return ""
	}
	return fmt.Sprintf("%s is full, so no container is made for pod %s/%s until %s at least, unless it tolerates %s: %s",
		hard[0].Role, pod.Namespace, pod.Name, hard[0].HardUntil.UTC().Format(time.RFC3339), kube.DiskPressure, hard[0].Text)
}

// HoldKind is the kind of the event for a pod that cleave keeps from starting.
const HoldKind = "held back"

// HoldEvent is the event for the beginning of a hold.
func HoldEvent(at time.Time, pod, uid, why string) explain.Event {
	return explain.Event{At: at, What: HoldKind, Pod: pod, UID: uid, Text: "by cleave: " + why}
}
