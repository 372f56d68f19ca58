package control

import (
	"cmp"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/internal/policy"
)

const (
	// WaitLimit is how long a call of the kubelet waits at most. After that no other waits for the same shortage.
	WaitLimit = 15 * time.Second
	// slowRelease is after how long a call fails if an evicted pod's files are still being deleted.
	slowRelease = WaitLimit - time.Second
	// noticeLimit is how long a call waits for an idle controller's next step. A controller that takes longer hangs.
	noticeLimit = 3 * time.Second
	// kubeletLead is how long the kubelet may take to delete garbage, look again, and stop a writer.
	kubeletLead = 2 * engine.EvictionLead
	// staleFor is how long after a shortage a pass of the kubelet may still have its figures.
	staleFor = 2 * time.Second
	// dropLimit is how long one shortage after the other may cost the kubelet all its passes, which also enforce
	// pods' own limits.
	dropLimit = time.Minute
)

// Wait carries out the policy's verdict on the call with which each eviction pass of the kubelet begins, ImageFsInfo.
// It decides nothing about the disk. It knows how long the kubelet may wait, and how a call has to end:
//
//   - The kubelet reads the free space before the call. So once a shortage has ended the call fails: the kubelet
//     drops the pass with its old figures, and begins the next one 10 s later.
//   - A kubelet that has seen a shortage reports DiskPressure, deletes garbage, and calls again for a second look. It
//     evicts if that call fails (REC-5), so that call does not wait.
//   - For [engine.Eviction.WithPressure] the kubelet has to see the shortage in its first look, and not in its second. So
//     the pod goes during the first call, which then passes.
//
// The zero Wait is ready to use.
type Wait struct {
	// since is when the waiting call came.
	since time.Time
	// found is what that call found available of the signal that was short.
	signal engine.Signal
	found  int64
	// passed says that a call was let through in this shortage, and spent that no other may wait for it.
	passed, spent bool
	// secondLook is until when the next call is taken for the kubelet's second look at a shortage.
	secondLook time.Time
	// unreported is when a pass that should have reported pressure had to be dropped.
	unreported time.Time
	// dropping is since when all calls have failed.
	dropping time.Time
	// reason is [Wait.Reason].
	reason policy.Reason
}

// Call is a call of the kubelet, and the node at this moment.
type Call struct {
	// Seen is what is available; nil if that is unknown.
	Seen engine.Observations
	// Waiting says that the call has been answered with [Waits].
	Waiting bool
	// Urgent says that the kubelet must not wait: it is starting, or memory or process IDs may be running out.
	Urgent bool
	// Completing is ignored.
	//
	// Deprecated: no pass is dropped for a pod that completes.
	Completing bool
}

// Answer says what becomes of a [Call]. It is passed on unless it waits or fails.
type Answer string

// Fails says that the call gets an error, for which the kubelet drops its pass.
func (a Answer) Fails() bool { return a == Relieved || a == Deferred }

// The answers.
const (
	// NotShort is for a call that has no shortage to wait for.
	NotShort Answer = "not short"
	// Waits wants to be asked again in a moment.
	Waits Answer = "waits"
	// Relieved fails the call.
	Relieved Answer = "relieved"
	// Deferred fails it while the files of an evicted pod are still being deleted.
	Deferred Answer = "deferred"
	// Corrected passes it after the end of a shortage that the kubelet has seen.
	Corrected Answer = "corrected"
	// Reported passes it during a shortage, so that the node reports DiskPressure.
	Reported Answer = "reported"
	// Unable, Urgent and TimedOut leave the shortage to the kubelet.
	Unable   Answer = "unable"
	Urgent   Answer = "urgent"
	TimedOut Answer = "timeout"
)

// Ask answers a call, and returns the Wait for the next question.
func (w Wait) Ask(now time.Time, r Relief, call Call) (Wait, Answer) {
	if !call.Waiting && w.droppedFor(now) >= dropLimit {
		call.Urgent = true
	}
	known := call.Seen != nil && r.acting != nil
	if known && !r.Short(call.Seen) {
		return w.afterShortage(now, r, call)
	}
	if w.since.IsZero() {
		w.since = now
		w.signal, w.found = r.shortage(call.Seen)
	}

	// Each pass of a misled kubelet may pick the wrong pod, so each may wait anew.
	spent := w.spent && !r.misled
	switch {
	case call.Urgent:
		return Wait{passed: true, spent: true}, Urgent
	case spent, !known, w.controllerHangs(now, r):
		return Wait{passed: true, spent: true}, Unable
	case now.Before(w.secondLook): // the kubelet has read its figures, and evicts whatever cleave does now
		return Wait{passed: true}, Unable
	}

	verdict := policy.Decide(w.facts(r))
	switch {
	case verdict.Action == policy.LeaveToKubelet:
		return leave(now, r, verdict.Reason)
	case verdict.Reason == policy.Releasing && w.outlastsCall(now, r, call):
		if !w.evictedWithPressure(r) {
			return w.dropped(now, w.unreported), Deferred
		}
		return w.dropped(now, now), Deferred
	case verdict.Reason != policy.Releasing && w.fillsDuringSlowPass(now, r, call):
		return Wait{passed: true, spent: true, reason: policy.SlowDeletion}, Unable
	case now.Sub(w.since) >= WaitLimit:
		return Wait{passed: true, spent: true}, TimedOut
	}
	return w, Waits
}

// Reason says why the policy has left the last call to the kubelet: a [engine.Decision.NoVictim], or else a clause for
// people. It is empty if the call ended otherwise.
func (w Wait) Reason() string { return string(w.reason) }

// facts are the controller's, for a call that waits and has found a shortage.
func (w Wait) facts(r Relief) policy.Facts {
	f := policy.Facts{Disk: policy.Disk{Level: policy.Short}} // until the controller has seen the shortage
	if w.isNoticed(r) {
		f = *r.facts
	}
	f.Paused = r.paused
	f.Kubelet = policy.Kubelet{CanWait: true, Waiting: true, ReportsAfterEviction: w.reportsAfterEviction(r), Misled: r.misled}
	if r.pullsStopping {
		f.Pulls = policy.PullsStopping
	}
	return f
}

// isNoticed reports whether the controller has facts about the call's shortage. Those from before the call don't count
// for a misled kubelet: its last eviction may have changed the ranking.
func (w Wait) isNoticed(r Relief) bool {
	if r.misled && !r.factsAt.After(w.since) {
		return false
	}
	return r.facts != nil
}

// reportsAfterEviction is [policy.Kubelet.ReportsAfterEviction]. The kubelet has seen the shortage already, or the call can
// pass once the pod has gone. The latter is not relied on for an hour after it has gone wrong.
func (w Wait) reportsAfterEviction(r Relief) bool {
	if w.passed {
		return true
	}
	return !r.looksOnce && r.shortAt.Sub(w.unreported) > time.Hour
}

// controllerHangs reports whether the controller should have noticed the shortage by now, and has not.
func (w Wait) controllerHangs(now time.Time, r Relief) bool {
	if r.busy || w.isNoticed(r) || r.pullsStopping {
		return false
	}
	return now.Sub(w.since) >= noticeLimit && now.Sub(r.stepAt) >= noticeLimit
}

// fillsDuringSlowPass reports whether the disk is about to be full, by what it has lost during the call, while the controller
// is held up in a pass. The controller evicts nothing until that pass ends.
func (w Wait) fillsDuringSlowPass(now time.Time, r Relief, call Call) bool {
	slowAfter := noticeLimit
	if r.aboutToEvict {
		slowAfter *= 2 // the kubelet would evict a pod of its own choice beside that one
	}
	isSlow := !r.busySince.IsZero() && now.Sub(r.busySince) >= slowAfter
	waited := now.Sub(w.since)
	if !isSlow || waited < time.Second {
		return false
	}
	available := call.Seen[w.signal].Available
	rate := float64(w.found-available) / waited.Seconds()
	return rate > 0 && float64(available) < rate*kubeletLead.Seconds()
}

// outlastsCall reports whether space keeps coming free for longer than the call may wait, and the pass can be dropped
// instead. Deleting a million files takes that long, and the kubelet would give its own victim 30 s.
func (w Wait) outlastsCall(now time.Time, r Relief, call Call) bool {
	if now.Sub(w.since) < slowRelease || r.misled {
		return false
	}
	mayBeSecondLook := w.passed
	comesFree := call.Seen[w.signal].Available > w.found
	return comesFree && !mayBeSecondLook && w.droppedFor(now) < dropLimit/2
}

// evictedWithPressure reports whether an eviction with [engine.Eviction.WithPressure] has begun during the call.
func (w Wait) evictedWithPressure(r Relief) bool {
	return !w.since.IsZero() && !r.pressureAt.Before(w.since)
}

// droppedFor is for how long all calls have failed.
func (w Wait) droppedFor(now time.Time) time.Duration {
	if w.dropping.IsZero() {
		return 0
	}
	return now.Sub(w.dropping)
}

// dropped is the Wait after a call has failed.
func (w Wait) dropped(now, unreported time.Time) Wait {
	return Wait{passed: w.passed, unreported: unreported, dropping: cmp.Or(w.dropping, now)}
}

// leave lets a call pass during a shortage.
func leave(now time.Time, r Relief, reason policy.Reason) (Wait, Answer) {
	next := Wait{passed: true, reason: reason}
	if !r.looksOnce && !r.misled {
		next.secondLook = now.Add(engine.LongestRest)
	}
	if reason == policy.PressureNeeded {
		return next, Reported
	}
	return next, Unable
}

// afterShortage answers a call while no disk is short.
func (w Wait) afterShortage(now time.Time, r Relief, call Call) (Wait, Answer) {
	if call.Waiting {
		return w.endWait(now, r, call)
	}
	mayHaveOldFigures := now.Sub(r.shortAt) < staleFor
	mayFail := !w.passed && !call.Urgent
	if mayHaveOldFigures && mayFail && !w.leftToKubelet(r) {
		return w.dropped(now, w.unreported), Relieved
	}
	return Wait{passed: mayHaveOldFigures, unreported: w.unreported}, NotShort
}

// leftToKubelet reports whether the last pass of the controller could not end its shortage.
func (w Wait) leftToKubelet(r Relief) bool {
	verdict := policy.Decide(w.facts(r))
	return verdict.Action == policy.LeaveToKubelet && verdict.Reason != policy.PressureNeeded
}

// endWait answers a call that has waited until the shortage ended.
func (w Wait) endWait(now time.Time, r Relief, call Call) (Wait, Answer) {
	if w.passed && r.secondLookIsCalm(call.Seen, nil) {
		return Wait{passed: true}, Corrected
	}
	if !w.evictedWithPressure(r) {
		return w.dropped(now, w.unreported), Relieved
	}
	if r.secondLookIsCalm(call.Seen, r.othersWrite) {
		return Wait{passed: true}, Corrected
	}
	return w.dropped(now, now), Relieved
}
