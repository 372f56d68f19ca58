package control

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/garbage"
	"github.com/cleave-cri/cleave/engine/record"
	"github.com/cleave-cri/cleave/internal/policy"
)

// shortestLead and longestLead bound how long before a threshold is met a reclaim begins, once the
// duration of deletions is known; it is remembered for leadFor. The first deletion on a disk that has
// just begun to fill up takes longest.
const (
	shortestLead, longestLead = 500 * time.Millisecond, 10 * time.Second
	leadFor                   = 30 * time.Second
)

// lateLead is the lead while deleted space comes back late. Only a deletion of lateBytes or more can show that.
const lateLead, lateBytes = 30 * time.Second, 16 << 20

// source is a kind of reclaim for a signal.
type source struct {
	signal engine.Signal
	kind   engine.Reclaim
}

// reclaims is what earlier reclaims have shown.
type reclaims struct {
	// failures counts the passes in a row whose reclaim has failed.
	failures int
	// empty is when each source last had nothing to delete; a deletion or the end of a pod clears it.
	empty map[source]time.Time
	// took estimates the duration of one deletion; measured is when it was last updated.
	took     time.Duration
	measured time.Time
	// late says that most of the last large deletion's space had not come back when it ended.
	late bool
	// spared says that a signal's last plan of images has left out some that no container uses.
	spared map[engine.Signal]bool
}

// foundNothing says that a source had nothing to delete a moment ago.
func (r reclaims) foundNothing(s source, now time.Time) bool {
	last, ok := r.empty[s]
	return ok && now.Sub(last) < CollectPeriod
}

// withHorizon sets c's forecast horizon to the time a deletion takes here, if that is known.
func (r reclaims) withHorizon(c engine.Config, now time.Time) engine.Config {
	switch {
	case c.Horizon == 0:
	case r.late:
		c.Horizon = lateLead
	case now.Sub(r.measured) < leadFor:
		c.Horizon = min(max(r.took, shortestLead), longestLead)
	}
	return c
}

// noteDelay notes whether the space of a deletion has come back in time. Others' writes can hide that it has.
func (r *reclaims) noteDelay(step record.Step) {
	switch expected := promised([]record.Step{step}); {
	case expected < lateBytes:
	case step.FreedBytes() >= expected/2:
		r.late = false
	case comingFrom(step) > expected/2:
		r.late = true
	}
}

// reclaim is the reclaim of one decision: its kinds in order, until the needed space has come free.
type reclaim struct {
	// record has the decision, and the steps so far.
	record record.Record
	// kinds are those that were not begun yet; target is the present one, since began.
	kinds  []engine.Reclaim
	target Target
	began  time.Time
	// exhaustive says that an eviction may follow, so that every kind is tried. Otherwise, with passes
	// a second apart, a kind that found nothing is retried only as often as the kubelet does (REC-9).
	exhaustive bool
	// err has the errors so far. What came free despite them counts.
	err error
	// left is what only the kubelet may delete; nil if there is nothing.
	left *LeftToKubeletError
	// step is the present plan for inodes, of which tried items were requested. counting says that the node is
	// being observed after them.
	step     record.Step
	tried    int
	counting bool
}

func (r reclaim) acted() bool {
	return slices.ContainsFunc(r.record.Steps, func(s record.Step) bool { return s.Deleted() > 0 })
}

// kubeletSuffices says that the kubelet will delete what only it may, and then evict no pod. It goes by all thresholds of the
// filesystem, each with its minimum reclaim (REC-6). Without one it lets the disk fill up.
func (p pass) kubeletSuffices(r record.Record) bool {
	if p.reclaim.left == nil {
		return false
	}
	short, seen := r.Decision.Threshold, cmp.Or(r.After, r.Input.Summary).Observe()
	watched := slices.DeleteFunc(slices.Clone(p.record.Config.Thresholds), func(t engine.Threshold) bool {
		return t.Inert || t.Signal.Resource() != short.Signal.Resource() || !p.record.Next.Layout.WithThirdDisk().Together(t.Signal, short.Signal)
	})
	return len(watched) > 0 && !slices.ContainsFunc(append(watched, short), func(t engine.Threshold) bool {
		o, ok := seen[t.Signal]
		o.Available += min(p.reclaim.left.Frees, o.Capacity)
		return ok && t.StaysMet(o)
	})
}

func (c *controller) beginReclaim(s stage, r record.Record) {
	d := r.Decision
	target := Target{Signal: d.Threshold.Signal, Urgency: Forecast}
	if slices.ContainsFunc(c.engine.Met, func(m engine.MetThreshold) bool { return m.Threshold.Signal == target.Signal }) {
		target.Urgency = Pressure
	}
	evictionFollows := s == reclaiming && c.withoutGarbage().Action == policy.Evict
	c.pass.stage = s
	c.pass.reclaim = reclaim{record: r, kinds: withReleased(c.settings.Kinds(d.Reclaim)), target: target, exhaustive: evictionFollows}
	c.reclaimNext()
}

// Kinds lists what is deleted for the Reclaim of a decision or an assessment, in order.
func (s Settings) Kinds(reclaim []engine.Reclaim) []engine.Reclaim {
	all := slices.Clone(reclaim)
	if s.Orphans {
		all = append(all, engine.Orphans)
	}
	if s.HostFiles {
		all = append(all, engine.HostFiles)
	}
	if slices.Contains(all, engine.UnusedImages) {
		all = append(all, engine.RemainingImages)
	}
	return engine.InOrder(all...)
}

// withReleased repeats the images after the dead containers, which may have been their last users.
func withReleased(kinds []engine.Reclaim) []engine.Reclaim {
	if at := slices.Index(kinds, engine.DeadContainers); at >= 0 && slices.Contains(kinds, engine.UnusedImages) {
		return slices.Insert(kinds, at+1, engine.UnusedImages)
	}
	return kinds
}

func losesData(step engine.Reclaim) bool {
	return slices.ContainsFunc(engine.GarbageKinds(), func(k engine.GarbageKind) bool { return k.Step == step && k.Loss == engine.LosesData })
}

// worthPlanning says whether a kind may have items that earlier plans did not have. before is the kind before it.
func (c *controller) worthPlanning(kind, before engine.Reclaim) bool {
	r := c.pass.reclaim
	switch {
	case kind == engine.UnusedImages && before == engine.DeadContainers:
		return slices.ContainsFunc(r.record.Steps, func(s record.Step) bool { return s.Kind == before && s.Deleted() > 0 })
	case kind == engine.RemainingImages && (!c.reclaims.spared[r.target.Signal] || r.err != nil && c.reclaims.failures < retries):
		return false // what has failed may be enough when it is retried
	}
	if kind == engine.RemainingImages && c.dryRun() && slices.ContainsFunc(r.record.Steps, func(s record.Step) bool { return s.Images != nil && len(s.Items) > 0 }) {
		return false // it would list the same images again
	}
	return r.exhaustive || !c.reclaims.foundNothing(source{r.target.Signal, kind}, c.now)
}

// reclaimNext requests the plan for the next kind, or ends the reclaim.
func (c *controller) reclaimNext() {
	r := &c.pass.reclaim
	var freed, coming int64
	for _, step := range r.record.Steps {
		freed, coming = freed+step.FreedBytes(), coming+comingFrom(step)
	}
	if r.target.NeedBytes = garbage.Everything; r.record.Decision.NeedBytes != nil {
		r.target.NeedBytes = *r.record.Decision.NeedBytes - freed
	}
	for len(r.kinds) > 0 && r.target.NeedBytes > 0 {
		before := r.target.Kind
		r.target.Kind, r.kinds = r.kinds[0], r.kinds[1:]
		if need := r.record.Decision.NeedBytes; need != nil && losesData(r.target.Kind) {
			if r.target.NeedBytes = *need - freed - coming; r.target.NeedBytes <= 0 { // no data is lost for space that is on its way
				break
			}
			if r.left != nil && r.left.Sure >= r.target.NeedBytes && r.left.Sure < garbage.Everything && c.pass.kubeletSuffices(r.record) {
				break // nor where the kubelet would end the shortage with images
			}
		}
		if c.worthPlanning(r.target.Kind, before) {
			c.do(Plan{r.target})
			return
		}
	}
	if signal := r.target.Signal; coming > 0 && signal.Resource() == engine.EphemeralStorage {
		c.engine = c.engine.Freeing(signal, coming, r.record.Input.Summary.Observe()[signal].Available+freed, c.now)
	}
	c.reclaimed()
}

func (c *controller) reclaimPlanned(e Planned) {
	r := &c.pass.reclaim
	if r.target.Kind == engine.UnusedImages {
		c.reclaims.spared = with(c.reclaims.spared, r.target.Signal, e.Step.Images != nil && len(e.Step.Images.Kept) > 0)
	}
	switch left, isLeft := errors.AsType[LeftToKubeletError](e.Err); {
	case isLeft:
		r.left = &left
		c.stepEnded(record.Step{Kind: r.target.Kind, Error: left.Error()}, nil)
	case e.Err != nil:
		c.stepEnded(record.Step{Kind: r.target.Kind, Error: e.Err.Error()}, fmt.Errorf("plan to reclaim %s: %w", r.target.Kind, e.Err))
	case c.dryRun() || len(e.Step.Items) == 0:
		c.stepEnded(e.Step, nil)
	case r.target.Signal.Resource() == engine.Inodes && c.config.Options.StopAtTarget:
		r.step, r.tried = e.Step, 0
		c.deleteForInodes()
	default:
		r.began = c.now
		c.do(Delete{r.target, e.Step})
	}
}

func (c *controller) reclaimDeleted(e Deleted) {
	if n := e.Step.Deleted(); n > 0 {
		c.reclaims.took = max(c.now.Sub(c.pass.reclaim.began)/time.Duration(n), c.reclaims.took/2)
		c.reclaims.measured, c.reclaims.empty = c.now, nil
	}
	if c.pass.reclaim.step.Kind != "" {
		c.deletedForInodes(e)
		return
	}
	c.stepEnded(e.Step, e.Err)
}

// stepEnded records the outcome of one kind of reclaim, and continues with the next.
func (c *controller) stepEnded(step record.Step, err error) {
	r, past := &c.pass.reclaim, &c.reclaims
	key := source{r.target.Signal, r.target.Kind}
	if past.empty = without(past.empty, key); err == nil && step.Error == "" && len(step.Items) == 0 {
		past.empty = with(past.empty, key, c.now)
	}
	r.err = errors.Join(r.err, err)
	if step.Kind != "" {
		r.record.Steps = append(slices.Clip(r.record.Steps), step)
	}
	c.reclaimNext()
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
