package sim

import (
	"slices"
	"strings"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/internal/policy"
)

// spare is what cleave does to send pods to another node.
type spare struct {
	// pressureUntil is the tick until which cleave reports DiskPressure.
	pressureUntil int64
	// moves are the ticks at which pods were moved for each image.
	moves map[*image][]int64
}

// goesElsewhere reports whether the scheduler gives a new pod to the spare node. The pod then runs there to its end.
func (n *node) goesElsewhere(spec engine.Pod) bool {
	if !n.world.SpareNode || spec.Pinned || spec.Critical() {
		return false
	}
	return n.kubelet.state.Reports(engine.DiskPressure) || n.now < n.spare.pressureUntil
}

// isHeld reports whether cleave keeps a pod from starting.
func (n *node) isHeld(p *pod) bool {
	c := n.cleave
	if c == nil || n.cleaveAway() || p.engine.Critical() {
		return false
	}
	replacedForFree := controllerOf(p) == policy.ReplicaSet || controllerOf(p) == policy.StatefulSet
	hasNoOtherNode := p.engine.Pinned || p.waitedForNode && replacedForFree
	return hasNoOtherNode && c.config.TurnedAway(c.state, p.engine.Owner, n.time()) != nil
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
func (n *node) move(p *pod, img *image, tooLarge bool) {
	if !n.world.SpareNode || p.engine.Pinned || p.spec.Anew == nil {
		return
	}
	moves := slices.DeleteFunc(n.spare.moves[img], func(at int64) bool { return n.now-at >= ticks(policy.MovesCountFor) })
	n.spare.moves[img] = moves
	facts := policy.RefusedPod{Controller: controllerOf(p), TooLarge: tooLarge && p.refused, Moves: len(moves)}
	if len(moves) > 0 {
		last := moves[len(moves)-1]
		facts.WasHere = p.arrived <= last && n.now-last < ticks(policy.SameMoveWithin)
	}
	p.refused = true
	pressure, ok := policy.Move(facts)
	if !ok {
		return
	}
	if !facts.WasHere {
		n.spare.moves[img] = append(moves, n.now)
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
