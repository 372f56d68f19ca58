package loop

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/record"
)

// elsewhere reclaims on other short filesystems than the one that a pass was about, by the present
// figures. It evicts no pod: that waits until the first filesystem is no longer short, or less so.
func (k *Loop) elsewhere(ctx context.Context, first record.Record) {
	c, state, ok := first.Config.Elsewhere(first.State, first.Decision) // the state before the pass, for which the same figures are new
	if !ok || ctx.Err() != nil {
		return
	}
	in, err := k.parts.Look(ctx)
	if err != nil {
		return // the next pass reports it
	}
	in.Pods, state.Freed = nil, k.state.Freed
	r := record.Record{Format: record.Format, Engine: engine.Version, Decider: k.parts.Decider, Config: c, State: state, Input: in}
	r.Next, r.Decision = c.Sync(state, in)
	if r.Decision.Outcome != engine.Pressure {
		return
	}
	acted, _ := k.reclaim(ctx, &r) //nolint:errcheck // it delays no eviction, and was logged
	k.besides(r, acted)
}

// postponed is [record.Record.Postponed] with this node's reclaimers. A kind that has just failed
// or found nothing does not count.
func (k *Loop) postponed(ctx context.Context, r record.Record) record.Record {
	return r.Postponed(func(kind engine.Reclaim, needBytes int64) []record.Item {
		this, reclaimer := errand{r.Decision.Threshold.Signal, kind}, k.parts.Reclaimers[kind]
		if reclaimer == nil || k.undone[this] != "" || k.foundNothing(this) {
			return nil
		}
		step, err := reclaimer.Plan(ctx, Want{Signal: this.signal, NeedBytes: needBytes, Pressure: true})
		if err != nil {
			return nil // the reclaim reports it
		}
		if len(step.Items) == 0 {
			k.empty[this] = time.Now()
		}
		return step.Items
	})
}

// foundNothing says that a kind of reclaim found nothing a moment ago.
func (k *Loop) foundNothing(e errand) bool {
	last, ok := k.empty[e]
	return ok && time.Since(last) < collectPeriod
}

// enough looks again after a reclaim and says whether no eviction is needed.
func (k *Loop) enough(ctx context.Context, c engine.Config, r *record.Record) bool {
	after, err := k.parts.Look(ctx)
	if err == nil {
		r.After = after.Summary
	}
	r.Verdict = &record.Verdict{Freed: k.state.Freed}
	r.Verdict.Resolved, r.Verdict.Still = c.Resolved(k.state, r.Decision, r.After)
	return r.Verdict.Resolved
}

// reclaim carries out the kinds of reclaim of a decision in order, until the needed space has come
// free. Its error says that a plan failed; what came free until then counts.
func (k *Loop) reclaim(ctx context.Context, r *record.Record) (acted bool, _ error) {
	d := r.Decision
	var freed, coming int64
	available := int64(-1)
	if r.Input.Summary != nil {
		if o, ok := r.Input.Summary.Observe()[d.Threshold.Signal]; ok {
			available = o.Available
		}
	}
	var failed error
	// Before an eviction everything is tried. Otherwise, with passes a second apart, a kind that
	// found nothing is retried only as often as the kubelet does it (REC-9).
	noneGoes := d.Victim == nil || k.observes() || k.parts.Evictor == nil || len(k.leaving) > 0 || time.Now().Before(k.notBefore)
	forecast := !slices.ContainsFunc(k.state.Met, func(m engine.MetThreshold) bool { return m.Threshold.Signal == d.Threshold.Signal })
	for _, kind := range d.Reclaim {
		this := errand{d.Threshold.Signal, kind}
		if noneGoes && k.foundNothing(this) {
			continue
		}
		want := Want{Signal: d.Threshold.Signal, NeedBytes: garbage.Everything, Pressure: true, Forecast: forecast}
		if d.NeedBytes != nil {
			if want.NeedBytes = *d.NeedBytes - freed; want.NeedBytes <= 0 {
				break
			}
		}
		step, did, err := k.step(ctx, kind, want)
		acted = acted || did
		if delete(k.empty, this); err == nil && len(step.Items) == 0 {
			k.empty[this] = time.Now()
		}
		if did {
			clear(k.empty)
		}
		if step.Kind != "" {
			r.Steps = append(r.Steps, step)
		}
		freed += freedBy(step)
		coming += comingFrom(step)
		if err == nil {
			delete(k.undone, this)
			continue
		}
		failed = errors.Join(failed, err)
		if text := err.Error(); text != k.undone[this] { // passes are a second apart, and the log is on a full disk
			k.undone[this] = text
			k.parts.Log.Warn("reclaim failed", zap.String("kind", string(kind)), zap.Error(err))
		}
	}
	if coming > 0 && available >= 0 && d.Threshold.Signal.Resource() == engine.EphemeralStorage {
		k.state = k.state.Freeing(d.Threshold.Signal, coming, available+freed, time.Now())
	}
	return acted, failed
}

// step plans and carries out one kind of reclaim.
func (k *Loop) step(ctx context.Context, kind engine.Reclaim, want Want) (_ record.Step, acted bool, _ error) {
	reclaimer := k.parts.Reclaimers[kind]
	if reclaimer == nil {
		return record.Step{}, false, fmt.Errorf("reclaim %s: not supported", kind)
	}
	step, err := reclaimer.Plan(ctx, want)
	if err != nil {
		return record.Step{Kind: kind}, false, fmt.Errorf("plan to reclaim %s: %w", kind, err)
	}
	if k.observes() || len(step.Items) == 0 {
		return step, false, nil
	}
	began := time.Now()
	act, end := k.parts.Pause.during(ctx)
	defer end()
	step, err = reclaimer.Run(act, want, step)
	if n := deleted(step); n > 0 {
		k.lasted, k.measured = max(time.Since(began)/time.Duration(n), k.lasted/2), time.Now()
	}
	return step, gone(step), err
}

func deleted(step record.Step) (n int) {
	for _, i := range step.Items {
		if i.ActualBytes != nil {
			n++
		}
	}
	return n
}

// gone says whether anything of a step was deleted.
func gone(step record.Step) bool { return deleted(step) > 0 }

func freedBy(step record.Step) (bytes int64) {
	for _, i := range step.Items {
		if i.ActualBytes != nil {
			bytes += max(0, *i.ActualBytes)
		}
	}
	return bytes
}

// comingFrom is the space that a step has freed but that had not come back when it ended, and may
// still do so. Space that others used meanwhile does not count.
func comingFrom(step record.Step) (bytes int64) {
	for _, i := range step.Items {
		if i.ActualBytes != nil && i.ExpectedBytes != nil && !i.OthersWrote {
			bytes += max(0, *i.ExpectedBytes-max(0, *i.ActualBytes))
		}
	}
	return bytes
}

// promised is how much the deleted items were expected to free.
func promised(steps []record.Step) (bytes int64) {
	for _, step := range steps {
		for _, i := range step.Items {
			if i.ActualBytes != nil && i.ExpectedBytes != nil {
				bytes += *i.ExpectedBytes
			}
		}
	}
	return bytes
}
