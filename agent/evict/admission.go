package evict

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/cleave-cri/cleave/agent/evict/pressure"
	"github.com/cleave-cri/cleave/agent/node"
	"github.com/cleave-cri/cleave/config"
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
	// started is when this process started.
	started time.Time
	refused refusedPods
	// pressure is the result of the last pass, nil before the first.
	pressure atomic.Pointer[pressure.State]
}

// NewAdmission returns an Admission that goes by the decisions of a loop.
func NewAdmission(cfg config.Config, loop *Loop, pods *PodEvictor, started time.Time) *Admission {
	return &Admission{cfg: cfg, loop: loop, pods: pods, started: started, refused: newRefusedPods()}
}

// Configure has the proxy hold the calls that start pods and containers.
func (a *Admission) Configure(c *proxy.Config) {
	var holds []map[string]admission.Hold
	if evictsByAPI(a.cfg) {
		holds = append(holds, admission.Pods(a.refusesPod), admission.Containers(a.pods.runtime.refusesRestart))
	}
	if a.cfg.Kube.Admission && a.cfg.Mode == config.ModeCRI {
		holds = append(holds, admission.Containers(a.refusesContainer))
	}
	for _, more := range holds {
		for method, hold := range more {
			c.Holds[method] = proxy.ChainHolds(c.Holds[method], hold)
		}
	}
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
	if !ok || known.Age(now) > node.PodsMaxAge || known.Pod.Protected() != "" || known.Pod.ToleratesDiskPressure || view.StaticName(pod.Namespace, pod.Name) {
		return ""
	}
	return fmt.Sprintf("%s is full, so no container is made for pod %s/%s, which does not tolerate %s: %s", hard[0].Role, pod.Namespace, pod.Name, kube.DiskPressure, hard[0].Text)
}
