package sim

import (
	"strings"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/internal/policy"
)

// spare is what cleave does to send pods to another node.
type spare struct {
	// pressureUntil is the tick until which cleave reports DiskPressure.
	pressureUntil int64
	// lastMove is the tick at which a pod of each owner was last moved for its image.
	lastMove map[string]int64
}

// goesElsewhere reports whether the scheduler gives a new pod to the spare node. The pod then runs there to its end.
func (n *node) goesElsewhere(spec engine.Pod) bool {
	if !n.world.SpareNode || spec.Pinned || spec.Critical() {
		return false
	}
	return n.kubelet.state.Reports(engine.DiskPressure) || n.now < n.spare.pressureUntil
}

// notePressure adds those of the next ticks to the result in which the node reports DiskPressure.
func (n *node) notePressure(many int64) {
	if !n.kubelet.state.Reports(engine.DiskPressure) {
		many = min(many, max(0, n.spare.pressureUntil-n.now))
	}
	n.result.DiskPressure += time.Duration(many) * Tick
}

// divert has cleave report DiskPressure until some time after a pod has ended.
func (n *node) divert(p *pod, lasts time.Duration) {
	n.spare.pressureUntil = max(n.spare.pressureUntil, p.endsAt+ticks(lasts))
}

// move carries out [policy.Move] for a pod whose pull is refused.
func (n *node) move(p *pod, tooLarge bool) {
	if !n.world.SpareNode || p.engine.Pinned || p.spec.Anew == nil {
		return
	}
	owner := p.engine.Owner
	facts := policy.RefusedPod{Controller: controllerOf(p), TooLarge: tooLarge && p.refused, SinceMove: -1}
	p.refused = true
	if last, ok := n.spare.lastMove[owner]; ok {
		facts.SinceMove = time.Duration(n.now-last) * Tick
		facts.WasHere = p.arrived <= last
	}
	pressure, ok := policy.Move(facts)
	if !ok {
		return
	}
	if !facts.WasHere {
		n.spare.lastMove[owner] = n.now
	}
	p.evicted = true
	p.endsAt = n.now + 1
	n.divert(p, pressure)
	n.event(Event{By: n.cleave.name, What: PodMoved, Subject: p.engine.Name})
}

func controllerOf(p *pod) policy.Controller {
	switch kind, _, _ := strings.Cut(p.engine.Owner, " "); kind {
	case "ReplicaSet":
		return policy.ReplicaSet
	case "StatefulSet":
		return policy.StatefulSet
	case "Job":
		return policy.Job
	default:
		return policy.OtherController
	}
}
