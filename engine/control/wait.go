package control

import (
	"cmp"
	"time"

	"github.com/cleave-cri/cleave/engine"
)

const (
	// WaitLimit is how long a call of the kubelet waits at most. After that no other waits for the same shortage.
	WaitLimit = 15 * time.Second
	// slowFreeing is after how long a call fails if an evicted pod's files are still being deleted.
	slowFreeing = WaitLimit - time.Second
	// noticeLimit is how long it waits for an idle controller's next step. One that takes longer hangs.
	noticeLimit = 3 * time.Second
	// staleFor is how long after a shortage a pass of the kubelet may still have its figures.
	staleFor = 2 * time.Second
	// dropLimit is how long one shortage after the other may cost the kubelet all its passes, which also enforce
	// pods' own limits.
	dropLimit = time.Minute
)

// Wait decides about the call with which each eviction pass of the kubelet begins, ImageFsInfo. The kubelet has
// read the available space before that call. So the call waits while a shortage is being ended, and fails once it
// has been: the kubelet then drops the pass, and begins the next one 10 s later.
//
// A kubelet that has seen a shortage reports DiskPressure, deletes garbage, and calls again for a second look. It evicts
// if that call fails (REC-5). So that call does not wait. Later ones may, and then pass if that is safe: calls can be mistaken
// for each other.
//
// For [engine.Eviction.WithPressure] the kubelet has to see the shortage in its first look, and not in its second. So the pod
// goes during the first call, which then passes. Where that is not safe, one pass is left to the kubelet.
//
// For [engine.Eviction.Deferred] and [Call.Completing] the call fails although the disk is short. So it does while space
// keeps coming free: deleting a million files takes longer than a call may wait, and the kubelet would give its own victim 30 s.
//
// The zero Wait is ready to use.
type Wait struct {
	// since is when the waiting call came.
	since time.Time
	// found is what it found available of the signal that was short.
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
}

// endsInPressure says that the node will report DiskPressure although a pod is evicted during the present call.
func (w Wait) endsInPressure(r Relief) bool {
	return w.passed || !r.looksOnce && r.shortAt.Sub(w.unreported) > time.Hour
}

// mayDefer says that a call is no second look, and that enough of dropLimit is left for an eviction.
func (w Wait) mayDefer(now time.Time) bool {
	return !w.passed && (w.dropping.IsZero() || now.Sub(w.dropping) < dropLimit/2)
}

// Call is a call of the kubelet, and the node at this moment.
type Call struct {
	// Seen is what is available; nil if that is unknown.
	Seen engine.Observations
	// Waiting says that the call has been answered with [Waits].
	Waiting bool
	// Urgent says that the kubelet must not wait: it is starting, or memory or process IDs may be running out.
	Urgent bool
	// Completing says that a pod has just done its work, and that the kubelet would evict it before it notices that.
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
	// Deferred fails it during a shortage that may yet end by itself, while a pod completes, or while its files are deleted.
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
	known := call.Seen != nil && r.lines != nil
	call.Urgent = call.Urgent || !call.Waiting && !w.dropping.IsZero() && now.Sub(w.dropping) >= dropLimit
	if known && !r.Short(call.Seen) {
		return w.afterShortage(now, r, call)
	}
	if w.since.IsZero() {
		w.since = now
		w.signal, w.found = r.shortage(call.Seen)
	}
	// Each pass of a lagging kubelet may pick the wrong pod, and its last eviction may have changed the ranking.
	spent, stuck := w.spent && !r.lagging, r.stuck && (!r.lagging || r.shortAt.After(w.since))
	switch waited := now.Sub(w.since); {
	case call.Urgent:
		return Wait{passed: true, spent: true}, Urgent
	case spent, !known, !r.working && min(waited, now.Sub(r.stepAt)) >= noticeLimit:
		return Wait{passed: true, spent: true}, Unable
	case now.Before(w.secondLook): // it has read its figures, and evicts whatever cleave does now
		return Wait{passed: true}, Unable
	case call.Completing && !r.lagging && r.roomy && (w.mayDefer(now) || w.dropping.IsZero()):
		return Wait{passed: w.passed, unreported: w.unreported, dropping: cmp.Or(w.dropping, now)}, Deferred
	case stuck:
		return leftToKubelet(now, r), Unable
	case r.defers && w.mayDefer(now):
		return Wait{unreported: w.unreported, dropping: cmp.Or(w.dropping, now)}, Deferred
	case waited >= slowFreeing && r.freeing && !r.lagging && call.Seen[w.signal].Available > w.found && w.mayDefer(now):
		if !r.pressureAt.Before(w.since) {
			w.unreported = now
		}
		return Wait{unreported: w.unreported, dropping: cmp.Or(w.dropping, now)}, Deferred
	case waited >= WaitLimit:
		return Wait{passed: true, spent: true}, TimedOut
	case r.wantsPressure && !r.lagging && !w.endsInPressure(r):
		return leftToKubelet(now, r), Reported
	}
	return w, Waits
}

// leftToKubelet is the Wait after a pass has gone on during a shortage.
func leftToKubelet(now time.Time, r Relief) Wait {
	if r.looksOnce || r.lagging {
		return Wait{passed: true}
	}
	return Wait{passed: true, secondLook: now.Add(engine.LongestRest)}
}

// afterShortage answers a call while no disk is short.
func (w Wait) afterShortage(now time.Time, r Relief, call Call) (Wait, Answer) {
	reports := call.Waiting && !w.since.IsZero() && !r.pressureAt.Before(w.since)
	if call.Waiting && w.passed && r.settled(call.Seen, nil) || reports && r.settled(call.Seen, r.ahead) {
		return Wait{passed: true}, Corrected
	}
	stale := now.Sub(r.shortAt) < staleFor
	if call.Waiting || stale && !w.passed && !r.stuck && !call.Urgent {
		if reports {
			w.unreported = now
		}
		return Wait{passed: w.passed, unreported: w.unreported, dropping: cmp.Or(w.dropping, now)}, Relieved
	}
	return Wait{passed: stale, unreported: w.unreported}, NotShort
}
