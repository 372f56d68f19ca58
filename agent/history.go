package agent

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/agent/evict"
	"github.com/cleave-cri/cleave/agent/view"
	"github.com/cleave-cri/cleave/agent/view/history"
	"github.com/cleave-cri/cleave/agent/wait"
	"github.com/cleave-cri/cleave/explain"
)

const (
	// queuedEvents is how many events may wait for the history. More are dropped; the flight
	// recorder has them.
	queuedEvents = 256
	// firstFigures is how long after the start owners are left out of samples while some are not
	// measured: their bytes would count as having no owner.
	firstFigures = 5 * time.Minute
)

// historyBook is the agent's side of the history.
type historyBook struct {
	// events are deletions and evictions that are not written yet.
	events chan explain.Event
	// early asks for a sample before its time.
	early chan struct{}
	// last is the newest deletion or eviction, also from before the start; nil if none is known.
	last atomic.Pointer[view.LastAction]

	// Only keepHistory uses these.
	writer   *history.Writer
	measured bool
	// runtime is the runtime's process, runtimeStart when it started.
	runtime      int
	runtimeStart time.Time
}

func newHistoryBook() *historyBook {
	return &historyBook{events: make(chan explain.Event, queuedEvents), early: make(chan struct{}, 1)}
}

// note queues a deletion, an eviction, or a change of the pause. It does not block.
func (b *historyBook) note(e explain.Event) {
	if !e.Marked() && e.What != evict.EventPause {
		return
	}
	b.remember(e)
	select {
	case b.events <- e:
	default:
	}
	b.wake()
}

// remember makes an event the last action, unless a later one is known.
func (b *historyBook) remember(e explain.Event) {
	for action := view.ActionOf(e); action != nil; {
		if old := b.last.Load(); old != nil && old.At.After(e.At) || b.last.CompareAndSwap(old, action) {
			return
		}
	}
}

func (b *historyBook) wake() {
	select {
	case b.early <- struct{}{}:
	default:
	}
}

// keepHistory writes the history until ctx ends. A failure is logged and tried again.
func (a *agent) keepHistory(ctx context.Context) {
	b, said := a.history, ""
	for {
		err := a.addHistory(ctx)
		if err == nil {
			said = ""
		} else if err.Error() != said && !errors.Is(err, history.ErrLocked) {
			said = err.Error()
			a.log.Warn("history not written, calls are still served", zap.Error(err))
		}
		if errors.Is(err, history.ErrLocked) || err == nil && !b.measured {
			b.wake()
		}
		if !wait.For(ctx, time.Second, nil) || !wait.For(ctx, history.Step-time.Second, b.early) {
			break
		}
	}
	if b.writer != nil {
		if err := errors.Join(b.writeEvents(nil), b.writer.Close()); err != nil {
			a.log.Warn("the last events are not in the history", zap.Error(err))
		}
	}
}

// addHistory adds the present filesystems and the new events.
func (a *agent) addHistory(ctx context.Context) (err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("write the history: panic: %v; please report it with `cleave dump`", r)
		}
	}()
	b := a.history
	if b.writer == nil {
		var lost string
		if b.writer, lost, err = history.Open(a.cfg.StateDir); lost != "" {
			a.log.Warn("earlier history lost", zap.String("reason", lost))
		}
		if err != nil {
			return err
		}
		b.remember(b.writer.LastAction())
	}
	p := a.observer.State()
	s := view.Status{Mode: a.mode(), Filesystems: view.Filesystems(p), Stuck: view.StuckRoles(p), Kubelet: kubeletStatus(a.kubeletSettings(), p.Layout)}
	if b.measured = b.measured || p.Incomplete() == "" || time.Since(a.startedAt) > firstFigures; b.measured {
		s.Holders = a.observer.Holders()
	}
	if a.evictor != nil {
		s.Reclaim = a.evictor.Status()
	}
	// Only a new process is dialled: connections to a frozen one would pile up.
	if p.Listed && (b.runtimeStart.IsZero() || !startOf(b.runtime).Equal(b.runtimeStart)) {
		b.runtime = peerOf(ctx, a.cfg.Runtime.Endpoint.Path())
		b.runtimeStart = startOf(b.runtime)
	}
	return errors.Join(b.writer.Add(s.Samples(time.Now())), b.writeEvents(a.starts(b.runtime)))
}

// writeEvents writes these events and the queued ones.
func (b *historyBook) writeEvents(events []explain.Event) (err error) {
	for range len(b.events) {
		events = append(events, <-b.events)
	}
	for _, e := range events {
		if failed := b.writer.Note(e); failed != nil {
			err = failed
		}
	}
	return err
}
