package loop

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/record"
)

// departure is an eviction in progress.
type departure struct {
	Leaving
	// gained is the space that came back, as far as it was measured.
	gained *int64
	err    error
}

// expectedBytes is the space that the eviction should free; nil if it is unknown, or for inodes.
func (d departure) expectedBytes() *int64 {
	if d.Signal.Resource() != engine.EphemeralStorage {
		return nil
	}
	return d.HadBytes
}

// evict evicts a pod, in a goroutine of its own that Run waits for, and says whether it did. A pod
// that is already being evicted is not evicted again, and meanwhile no other pod is.
func (k *Loop) evict(ctx context.Context, r *record.Record, e engine.Eviction, running *sync.WaitGroup) bool {
	if k.observes() || k.parts.Evictor == nil || len(k.leaving) > 0 && !together(r.Decision, k.leaving, e.UID) {
		return false
	}
	hard := r.Decision.Outcome == engine.OverLimit || r.Decision.Threshold.Hard()
	if hard && k.softFailed { // what keeps a pod from a soft eviction does not keep it from a hard one
		k.softFailed, k.failures, k.notBefore = false, 0, time.Time{}
	}
	if _, ok := k.leaving[e.UID]; ok || time.Now().Before(k.notBefore) {
		return false
	}
	done := record.Evicted{UID: e.UID, At: time.Now()}
	d := departure{Leaving: Leaving{Eviction: e, Hard: hard, Told: done.At, Signal: r.Decision.Threshold.Signal, AvailableBytes: e.Available}}
	d.HadBytes = r.Decision.UsageOf(e.UID)
	done.ExpectedBytes = d.expectedBytes()
	r.Evicted = append(r.Evicted, done)
	k.leaving[e.UID] = d
	k.state = k.state.Evicted(e, done.At)
	k.parts.Log.Warn("evicting a pod", zap.String("pod", e.Namespace+"/"+e.Name), zap.String("uid", e.UID), zap.String("cause", string(e.Cause)))
	k.await(ctx, d, k.parts.Evictor.Evict, running)
	return true
}

// await evicts a pod, or waits for an eviction in progress, in a goroutine of its own that Run
// waits for.
func (k *Loop) await(ctx context.Context, d departure, ends func(context.Context, engine.Eviction, bool) (*int64, error), running *sync.WaitGroup) {
	e := d.Eviction
	running.Add(1)
	go func() { // ends with the eviction; Run waits for it
		defer running.Done()
		var remains Remains
		if k.parts.Remains != nil && d.HadBytes != nil {
			remains = k.parts.Remains(e)
		}
		act, end := k.parts.Pause.during(ctx)
		d.gained, d.err = ends(act, e, d.Hard)
		stopped := act.Err() != nil
		end()
		if stopped && ctx.Err() == nil { // by a pause: the pod's state shows whether it was evicted by then
			d.gained, d.err = k.parts.Evictor.Await(ctx, e, d.Hard)
		}
		if ctx.Err() != nil {
			return // the next loop finds out the outcome
		}
		select {
		case k.evicted <- d:
		case <-ctx.Done():
			return
		}
		if d.err != nil && !errors.Is(d.err, ErrGone) || remains == nil || !remains(ctx) {
			return
		}
		select {
		case k.arrived <- e.UID:
		case <-ctx.Done():
		}
	}()
}

// together says whether a pod is part of the same decision as the evictions in progress.
func together(d engine.Decision, leaving map[string]departure, uid string) bool {
	var group []string
	for _, e := range d.Limits {
		group = append(group, e.UID)
	}
	if d.Victim != nil {
		group = append(group, d.Victim.UID)
		for _, e := range d.Further {
			group = append(group, e.UID)
		}
	}
	for l := range leaving {
		if !slices.Contains(group, l) {
			return false
		}
	}
	return slices.Contains(group, uid)
}

// left records that a pod is gone, or that its eviction failed. A failed eviction does not count
// towards the limits of evictions: otherwise some failures would forbid all evictions of the next
// hour.
func (k *Loop) left(d departure) {
	uid := d.Eviction.UID
	delete(k.leaving, uid)
	clear(k.empty)
	if errors.Is(d.err, ErrNotTold) { // an earlier loop ended before it had evicted it
		k.state.Gone = withoutLast(k.state.Gone, uid)
		return
	}
	if k.parts.Record != nil {
		k.parts.Record(d.recorded(k.parts.Decider), true)
	}
	byItself := errors.Is(d.err, ErrGone)
	if d.err != nil {
		k.state.Gone = withoutLast(k.state.Gone, uid)
	}
	if k.softFailed = d.err != nil && !byItself && !d.Hard; d.err != nil && !byItself {
		pause := firstPause << min(k.failures, 6)
		k.failures++
		k.notBefore = time.Now().Add(min(pause, lastPause))
		k.parts.Log.Error("eviction failed, pod still running", zap.String("uid", uid), zap.Error(d.err))
		k.mu.Lock()
		defer k.mu.Unlock()
		k.status.Counts.EvictionsFailed++
		return
	}
	k.failures = 0
	if byItself { // the list of pods will show it in a moment
		k.notBefore = time.Now().Add(firstPause)
	}
	if d.HadBytes != nil && !slices.ContainsFunc(k.state.Freed, func(f engine.Freed) bool { return f.Of == uid }) {
		k.state = k.state.FreeingOf(uid, d.Signal, *d.HadBytes, d.AvailableBytes, time.Now())
	}
}

// withoutLast leaves out the last eviction of a pod. An earlier one has taken place: a list of pods
// that lags has the pod chosen again.
func withoutLast(gone []engine.Departure, uid string) []engine.Departure {
	for i, g := range slices.Backward(gone) {
		if g.UID == uid {
			return slices.Concat(gone[:i], gone[i+1:])
		}
	}
	return gone
}

// recorded is the record of an eviction's end.
func (d departure) recorded(decider string) record.Record {
	e := d.Eviction
	gone := record.Departure{UID: e.UID, Namespace: e.Namespace, Name: e.Name, Cause: e.Cause, Told: d.Told, ExpectedBytes: d.expectedBytes(), ActualBytes: d.gained}
	if d.err != nil && !errors.Is(d.err, ErrGone) {
		gone.Error = d.err.Error()
	}
	return record.Record{Format: record.Format, Engine: engine.Version, Decider: decider, Input: engine.Input{Now: time.Now()}, Departure: &gone}
}
