package reclaiming

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/internal/assessment"
	"github.com/cleave-cri/cleave/internal/evict"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/internal/view/lastusage"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/kube/report"
)

// messenger sends events to the cluster, in the words of package view. It implements [evict.Messenger].
type messenger struct {
	node          node.Live
	lastUsage     *lastusage.Memory
	note          func(explain.Event)
	imagesDeleted func()

	// reporter is nil while no API server is known; events are dropped then.
	reporter atomic.Pointer[evict.Reporter]
	// passes is used only for the reports of passes, which come one after the other.
	passes assessment.Events
}

func (m *messenger) send(events ...report.Event) {
	for _, e := range events {
		m.reporter.Load().Send(e)
	}
}

// news reports which images were deleted.
func (m *messenger) news(r record.Record) {
	for _, step := range r.Steps {
		if e := view.RemovedEvent(step); e != nil && step.Kind == engine.UnusedImages {
			m.send(*e)
			m.imagesDeleted()
		}
	}
}

func (m *messenger) describe(signal engine.Signal, available int64, acts bool) (text, largest string) {
	return view.StatusOf(m.node.State()).Shortage(signal, available, acts)
}

func (m *messenger) Evicting(ctx context.Context, e engine.Eviction) (reason string) {
	s, signal, usage := view.StatusOf(m.node.State()), engine.Signal(e.Cause), ""
	if f, err := m.node.Filesystem(signal); err == nil {
		if i := slices.IndexFunc(s.Holders, func(h node.Holder) bool { return h.UID == e.UID && h.Device == f.Device.String() }); i >= 0 {
			holder := s.Holders[i]
			if !e.LeavesData() {
				holder = view.Evictable(holder)
			}
			usage = m.lastUsage.Evicting(ctx, holder, signal.Resource() == engine.Inodes)
		}
	}
	return s.EvictionNote(e, usage)
}

func (m *messenger) Evicted(pod *kube.Pod, e engine.Eviction, reason string) {
	m.send(report.Event{Reason: report.Evicting, Warning: true, On: report.Pod(e.Namespace, e.Name, e.UID), Note: reason})
	if usage := m.lastUsage.Text(e.UID); usage != "" {
		m.note(view.HeldEvent(time.Now(), pod.String(), e.UID, usage))
	}
	if client := m.node.Client(); client != nil {
		m.send(view.EvictedEvents(pod, engine.Signal(e.Cause).Resource(), client.Node(), reason)...)
	}
}

func (m *messenger) Refused(e engine.Eviction, why error) {
	m.lastUsage.Forget(e.UID) // it goes on writing
	m.send(report.Event{Reason: report.EvictionRefused, Warning: true, On: report.Pod(e.Namespace, e.Name, e.UID), Note: why.Error()})
}

func (m *messenger) TurnedAway(pod *kube.Pod, reason string) {
	m.send(report.Event{Reason: report.TurnedAway, On: report.Pod(pod.Namespace, pod.Name, pod.UID), Note: reason})
}
