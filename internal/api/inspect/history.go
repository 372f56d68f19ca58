package inspect

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/config"
	"github.com/cleave-cri/cleave/explain"
	"github.com/cleave-cri/cleave/internal/assessment/episode"
	"github.com/cleave-cri/cleave/internal/assessment/history"
	"github.com/cleave-cri/cleave/internal/assessment/history/archive"
	"github.com/cleave-cri/cleave/internal/lib/statefile"
	"github.com/cleave-cri/cleave/internal/lib/wait"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/view"
	"github.com/cleave-cri/cleave/proxy/unixsock"
)

const (
	// queuedEvents is how many events may wait for the history. More are dropped; the flight
	// recorder has them.
	queuedEvents = 256
	// firstFigures is how long after the start owners are left out of samples while some are not
	// measured: their bytes would count as having no owner.
	firstFigures = 5 * time.Minute
)

// historyKeeper has what the history is yet to write, and the part of it that answers need.
type historyKeeper struct {
	// events are deletions and evictions that are not written yet.
	events chan explain.Event
	// early asks for a sample before its time.
	early chan struct{}
	// last is the newest deletion or eviction, also from before the start; nil if none is known.
	last atomic.Pointer[view.LastAction]
	// episode is the kubelet's last one, as a verdict has found it.
	episode atomic.Pointer[view.LastAction]

	// Only KeepHistory uses these.
	writer              *archive.Writer
	measured, continued bool
	// runtime is the runtime's process, runtimeStart when it started.
	runtime      int
	runtimeStart time.Time
}

func newHistoryKeeper() *historyKeeper {
	return &historyKeeper{events: make(chan explain.Event, queuedEvents), early: make(chan struct{}, 1)}
}

// note queues an event that the history keeps. It does not block.
func (h *historyKeeper) note(e explain.Event) {
	if !view.InHistory(e) {
		return
	}
	h.remember(e)
	select {
	case h.events <- e:
	default:
	}
	h.wake()
}

// remember makes an event the last action, unless a later one is known.
func (h *historyKeeper) remember(e explain.Event) {
	for action := view.ActionOf(e); action != nil; {
		if old := h.last.Load(); old != nil && old.At.After(e.At) || h.last.CompareAndSwap(old, action) {
			return
		}
	}
}

// rememberEpisode keeps the last episode of some facts, which may reach less far back than earlier ones.
func (h *historyKeeper) rememberEpisode(f episode.Facts) {
	h.episode.Store(view.Later(h.episode.Load(), view.LastEpisode(f)))
}

func (h *historyKeeper) wake() {
	wait.Wake(h.early)
}

// KeepHistory writes the history until ctx ends. A failure is logged and tried again.
func (in *Inspector) KeepHistory(ctx context.Context) {
	h, said := in.history, ""
	for {
		err := in.addHistory(ctx)
		if err == nil {
			said = ""
		} else if err.Error() != said && !errors.Is(err, statefile.ErrLocked) {
			said = err.Error()
			in.log.Warn("history not written, calls are still served", zap.Error(err))
		}
		if errors.Is(err, statefile.ErrLocked) || err == nil && !h.measured {
			h.wake()
		}
		if next := time.Now().Add(time.Second); !wait.For(ctx, archive.Step, h.early) || !wait.For(ctx, time.Until(next), nil) {
			break
		}
	}
	if h.writer != nil {
		if err := errors.Join(h.writeEvents(nil), h.writer.Close()); err != nil {
			in.log.Warn("the last events are not in the history", zap.Error(err))
		}
	}
}

// addHistory adds the present filesystems and the new events.
func (in *Inspector) addHistory(ctx context.Context) (err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("write the history: panic: %v; please report it with `cleave dump`", r)
		}
	}()
	h := in.history
	state := in.node.State()
	var holders []node.Holder
	if h.measured = state.Incomplete() == "" && len(state.Restoring) == 0 || time.Since(in.startedAt) > firstFigures; h.measured {
		holders = state.Holders()
	}
	now := time.Now()
	samples := in.samples(state, holders, now)
	if !h.continued {
		earlier, _ := archive.Read(in.cfg.StateDir, now.Add(-history.TrendPeriod), now) //nolint:errcheck // then forecasts begin now
		in.observer.ContinueHistory(earlier.Samples)
		h.continued = true
	}
	if h.writer == nil {
		var lost string
		if h.writer, lost, err = archive.Open(in.cfg.StateDir); lost != "" {
			in.log.Warn("earlier history lost", zap.String("reason", lost))
		}
		if err != nil {
			return err
		}
		h.remember(h.writer.LastAction())
	}
	// Only a new process is dialled: connections to a frozen one would pile up.
	if state.Listed && (h.runtimeStart.IsZero() || !startOf(h.runtime).Equal(h.runtimeStart)) {
		h.runtime = unixsock.Listener(ctx, in.cfg.Runtime.Endpoint.Path())
		h.runtimeStart = startOf(h.runtime)
	}
	return errors.Join(h.writer.Add(samples), h.writeEvents(in.starts(h.runtime)))
}

// samples are those of the disks that answer, with their thresholds.
func (in *Inspector) samples(state *node.State, holders []node.Holder, now time.Time) (samples []history.Sample) {
	lines := in.lines(state)
	for _, d := range state.Disks() {
		if !d.Stuck {
			s := d.Sample(holders, now)
			s.Thresholds = lines.Thresholds(d.Device.String(), in.Reclaim != nil && in.cfg.Mode != config.ModeObserve)
			samples = append(samples, s)
		}
	}
	return samples
}

// writeEvents writes these events and the queued ones.
func (h *historyKeeper) writeEvents(events []explain.Event) (err error) {
	for range len(h.events) {
		events = append(events, <-h.events)
	}
	for _, e := range events {
		if failed := h.writer.Note(e); failed != nil {
			err = failed
		}
	}
	return err
}
