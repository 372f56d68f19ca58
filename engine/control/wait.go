package control

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/cleave-cri/cleave/engine"
)

const (
	// WaitLimit is how long the kubelet waits for one shortage at most.
	WaitLimit = 15 * time.Second
	// noticeLimit is how long it waits for an idle controller's next step. One that takes longer hangs.
	noticeLimit = 3 * time.Second
	// staleFor is how long after a shortage a pass of the kubelet may still have its figures.
	staleFor = 2 * time.Second
	// dropLimit is how long one shortage after the other may cost the kubelet all its passes, which also enforce
	// pods' own limits.
	dropLimit = time.Minute
)

// Relief is what a controller does about the shortages for which the kubelet would evict. The zero value is that of
// a controller that does nothing.
type Relief struct {
	// lines are the kubelet's hard thresholds, and the soft ones whose grace has ended.
	lines []engine.Threshold
	// shortAt is when the last pass that found one of them met began or ended, stepAt the controller's last step.
	shortAt, stepAt time.Time
	// working says that space is being freed, stuck that a shortage was found that the controller can't end.
	working, stuck bool
	// correction is set under [engine.Config.KubeletLag].
	correction *correction
}

// correction is what it takes to let a pass of the kubelet go on after cleave has evicted in its place.
type correction struct {
	// evictedAt is when the last eviction began.
	evictedAt time.Time
	// thresholds are all of the kubelet's. It takes a second look at them after its own deletions (REC-6), unless
	// blind says that it has none for a short disk (REC-8).
	thresholds []engine.Threshold
	blind      bool
	// ahead is what may be written until that look.
	ahead map[engine.Signal]int64
}

// settles says that a pod was evicted during a wait, and that the kubelet's second look will find nothing more to do.
func (c *correction) settles(since time.Time, seen engine.Observations) bool {
	return c != nil && !c.evictedAt.Before(since) && !c.blind && !slices.ContainsFunc(c.thresholds, func(t engine.Threshold) bool {
		o, ok := seen[t.Signal]
		o.Available -= c.ahead[t.Signal]
		return ok && t.StaysMet(o)
	})
}

// noteCorrection follows the end of a pass.
func (c *controller) noteCorrection() {
	r, pass := &c.relief, c.pass.record
	if c.config.KubeletLag == 0 {
		r.correction = nil
		return
	}
	if r.correction = cmp.Or(r.correction, &correction{}); len(pass.Evicted) == 0 {
		return
	}
	next := correction{evictedAt: c.now, thresholds: c.config.Thresholds, ahead: map[engine.Signal]int64{}}
	for _, a := range pass.Decision.Disks {
		next.ahead[a.Threshold.Signal] = a.Rate * int64(staleFor/time.Second)
		next.blind = next.blind || a.Short() && len(engine.ReclaimFor(a.Threshold.Signal, pass.Next.Layout.Layout())) == 0
	}
	r.correction = &next
}

// Relief says what the controller is doing about shortages.
func (s State) Relief() Relief {
	r := s.relief
	r.working = r.working || s.collection.active
	if s.paused || s.settings.DryRun {
		r.stuck, r.correction = true, nil
	}
	return r
}

// Short says that the kubelet would evict for these figures.
func (r Relief) Short(seen engine.Observations) bool {
	return slices.ContainsFunc(r.lines, func(t engine.Threshold) bool {
		o, ok := seen[t.Signal]
		return ok && t.Met(o)
	})
}

// passIsShort says that the pass in progress has found such figures.
func (c *controller) passIsShort() bool {
	summary := c.pass.record.Input.Summary
	return summary != nil && c.relief.Short(summary.Observe())
}

// beginRelief follows a pass's decision. A shortage that the last pass could not end stays such until this one ends.
func (c *controller) beginRelief() {
	r := &c.relief
	r.lines = slices.DeleteFunc(slices.Clone(c.config.Thresholds), func(t engine.Threshold) bool {
		// containerfs is one of the other two, or a disk that the kubelet does not see.
		return t.Signal == engine.ContainerFSAvailable || t.Signal == engine.ContainerFSInodesFree ||
			!t.Hard() && !slices.ContainsFunc(c.engine.Met, func(m engine.MetThreshold) bool { return m.Acting && m.Threshold.Same(t) })
	})
	short := c.passIsShort()
	if r.working, r.stuck = true, r.stuck && short && r.correction == nil; short {
		r.shortAt = c.now
	}
}

// endRelief concludes from a pass whether its shortage is being ended.
func (c *controller) endRelief() {
	p, r := c.pass, &c.relief
	c.noteCorrection()
	if r.working, r.stuck = false, false; !c.passIsShort() {
		return
	}
	frees := func(l Leaving) bool {
		return !l.Eviction.LeavesData() && float64(l.Eviction.GraceSeconds) < WaitLimit.Seconds()
	}
	d := p.record.Decision
	deleting := p.again || p.record.Verdict != nil && p.record.Verdict.Resolved || errors.Is(p.reclaim.err, ErrOthersRemove) ||
		p.reclaim.err != nil && c.reclaims.failures > 0 && c.reclaims.failures <= retries
	soon := d.NoVictim == engine.Measuring || p.early && d.Victim != nil && p.incomplete == ""
	evicting := slices.ContainsFunc(c.evictions.leaving, frees) || soon && c.mayEvict() && p.held == ""
	r.working = deleting || evicting || d.NoVictim == "AwaitFreed" || d.AwaitedBytes > 0
	r.stuck, r.shortAt = !r.working, c.now
}

// Wait decides about the call with which each eviction pass of the kubelet begins, ImageFsInfo. The kubelet has
// read the available space before that call. So the call waits while a shortage is being ended, and fails once it
// has been: the kubelet then drops the pass, and begins the next one 10 s later.
//
// Once a call has passed during a shortage, no other waits or fails for it. The kubelet may be deleting then, and
// evicts if the call after that fails (REC-5).
//
// Under [engine.Config.KubeletLag] each call may wait, since each pass may pick the wrong pod. After an eviction it
// passes if that is safe, so that the node has DiskPressure as after one of the kubelet. The zero Wait is ready to use.
type Wait struct {
	// since is when the first call of this shortage came; passed says that one was let through.
	since  time.Time
	passed bool
	// dropping is since when all calls have failed.
	dropping time.Time
}

// Call is a call of the kubelet, and the node at this moment.
type Call struct {
	// Seen is what is available; nil if that is unknown.
	Seen engine.Observations
	// Waiting says that the call has been answered with [Waits].
	Waiting bool
	// Urgent says that the kubelet must not wait: it is starting, or memory or process IDs may be running out.
	Urgent bool
}

// Answer says what becomes of a [Call]. With any but Waits and Relieved it is passed on.
type Answer string

// The answers.
const (
	// NotShort is for a call that has no shortage to wait for.
	NotShort Answer = "not short"
	// Waits wants to be asked again in a moment.
	Waits Answer = "waits"
	// Relieved fails the call.
	Relieved Answer = "relieved"
	// Corrected passes it after an eviction in the kubelet's place.
	Corrected Answer = "corrected"
	// Unable, Urgent and TimedOut leave the shortage to the kubelet.
	Unable   Answer = "unable"
	Urgent   Answer = "urgent"
	TimedOut Answer = "timeout"
)

// Ask answers a call, and returns the Wait for the next question.
func (w Wait) Ask(now time.Time, r Relief, call Call) (Wait, Answer) {
	known := call.Seen != nil && r.lines != nil
	urgent := call.Urgent || !call.Waiting && !w.dropping.IsZero() && now.Sub(w.dropping) >= dropLimit
	if known && !r.Short(call.Seen) {
		if call.Waiting && r.correction.settles(w.since, call.Seen) {
			return Wait{passed: true}, Corrected
		}
		stale := now.Sub(r.shortAt) < staleFor
		if call.Waiting || stale && !w.passed && !r.stuck && !urgent {
			return Wait{passed: w.passed, dropping: cmp.Or(w.dropping, now)}, Relieved
		}
		return Wait{passed: stale}, NotShort
	}
	if w.since.IsZero() {
		w.since = now
	}
	// The kubelet's last eviction may have changed the ranking since the pass that found nothing to correct.
	stuck := r.stuck && (r.correction == nil || r.shortAt.After(w.since))
	switch waited := now.Sub(w.since); {
	case urgent:
		return Wait{passed: true}, Urgent
	case !known, w.passed && r.correction == nil, stuck, !r.working && min(waited, now.Sub(r.stepAt)) >= noticeLimit:
		return Wait{passed: true}, Unable
	case waited >= WaitLimit:
		return Wait{passed: true}, TimedOut
	}
	return w, Waits
}
