package reclaiming

import (
	"context"
	"sync/atomic"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/internal/evict"
	"github.com/cleave-cri/cleave/internal/evict/decisions"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/kube/report"
)

// Describer has the words for events about disks and pods.
type Describer interface {
	// Shortage is [decisions.Events.Describe].
	Shortage(signal engine.Signal, available int64, acts bool) (text, largest string)
	// Evicting says why a pod is evicted, and notes what it has. EvictionEnded says whether it has gone.
	Evicting(context.Context, engine.Eviction) (reason string)
	EvictionEnded(e engine.Eviction, evicted bool)
}

// messenger sends events to the cluster. It implements [evict.Messenger].
type messenger struct {
	Describer
	node          node.Live
	imagesDeleted func()

	// reporter is nil while no API server is known; events are dropped then.
	reporter atomic.Pointer[evict.Reporter]
	// passes is used only for the reports of passes, which come one after the other.
	passes decisions.Events
}

func (m *messenger) send(events ...report.Event) {
	for _, e := range events {
		m.reporter.Load().Send(e)
	}
}

// news reports which images were deleted.
func (m *messenger) news(r record.Record) {
	for _, step := range r.Steps {
		if e := decisions.RemovedEvent(step); e != nil && step.Kind == engine.UnusedImages {
			m.send(*e)
			m.imagesDeleted()
		}
	}
}

func (m *messenger) Evicted(pod *kube.Pod, e engine.Eviction, reason string) {
	m.send(report.Event{Reason: report.Evicting, Warning: true, On: report.Pod(e.Namespace, e.Name, e.UID), Note: reason})
	m.EvictionEnded(e, true)
	if client := m.node.Client(); client != nil {
		m.send(decisions.EvictedEvents(pod, engine.Signal(e.Cause).Resource(), client.Node(), reason)...)
	}
}

func (m *messenger) Refused(e engine.Eviction, why error) {
	m.EvictionEnded(e, false)
	m.send(report.Event{Reason: report.EvictionRefused, Warning: true, On: report.Pod(e.Namespace, e.Name, e.UID), Note: why.Error()})
}

func (m *messenger) TurnedAway(pod *kube.Pod, reason string) {
	m.send(report.Event{Reason: report.TurnedAway, On: report.Pod(pod.Namespace, pod.Name, pod.UID), Note: reason})
}
