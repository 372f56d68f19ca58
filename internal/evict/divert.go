package evict

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/internal/policy"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/proxy/admission"
)

// How long an eviction waits for the node's taint, and one that is urgent.
const taintWait, urgentTaintWait = 2 * time.Second, 500 * time.Millisecond

// forgetAfter is longer than any replacement is expected.
const forgetAfter = 5 * time.Minute

// Pressure reports DiskPressure for the node; [diskpressure.Announcer] implements it.
type Pressure interface {
	Announce(ctx context.Context, why string, limit time.Duration) (inForce func() bool, end func(after time.Duration))
}

// diverter carries out [engine.Eviction.Divert]. Each status of the kubelet clears the taint for a moment. So that the result
// does not depend on that, one replacement that arrives despite the pressure is sent back.
type diverter struct {
	pressure Pressure
	// slipped has the pods that the [Mover] sends back.
	slipped chan *kube.Pod

	mu sync.Mutex
	// expected is by owner; guarded by mu.
	expected map[string]replacement
}

// replacement is a pod that is not among those that the node had.
type replacement struct {
	// had are the node's pods at since.
	since time.Time
	had   kube.View
	// isExpected says whether the scheduler is being kept away for its sake.
	isExpected func() bool
}

// divert is called before an eviction, and ended after it. The eviction goes on even if no taint comes.
func (d *diverter) divert(ctx context.Context, e engine.Eviction, pod *kube.Pod, pods kube.View) (ended func()) {
	limit := urgentTaintWait
	if e.InPass && e.Available > e.Limit.Value()/2 {
		limit = taintWait
	}
	lasts := controllerOf(pod).ReplacedWithin()
	inForce, end := d.pressure.Announce(ctx, "a pod is evicted for "+string(e.Cause)+", and its replacement is kept away", limit)
	if pod.ReplacedForFree() {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.expected[pod.Owner] = replacement{since: time.Now(), had: pods, isExpected: inForce}
	}
	return func() { end(lasts) }
}

// expects reports whether a replacement may slip in.
func (d *diverter) expects() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	maps.DeleteFunc(d.expected, func(_ string, r replacement) bool { return time.Since(r.since) > forgetAfter })
	for _, r := range d.expected {
		if r.isExpected() {
			return true
		}
	}
	return false
}

// catch has a pod sent back that is about to start, if it is an expected replacement, and returns it; else nil.
func (d *diverter) catch(view kube.View, starting admission.Pod) *kube.Pod {
	pod := divertible(view, starting)
	if pod == nil || pod.Started {
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	expected, ok := d.expected[pod.Owner]
	if !ok || !expected.isExpected() || has(expected.had, pod) {
		return nil
	}
	select {
	case d.slipped <- pod:
		delete(d.expected, pod.Owner)
		return pod
	default:
		return nil
	}
}

// offerAgain has a held pod sent back once it has waited for [policy.HeldBeforeMove], and expects its replacement.
func (d *diverter) offerAgain(view kube.View, held admission.Pod) {
	pod := divertible(view, held)
	if pod == nil || pod.WaitedForNodeSince.IsZero() || time.Since(pod.WaitedForNodeSince) < policy.HeldBeforeMove {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	select {
	case d.slipped <- pod:
		until := time.Now().Add(sendBackTimeout + controllerOf(pod).ReplacedWithin())
		d.expected[pod.Owner] = replacement{since: time.Now(), had: view, isExpected: func() bool { return time.Now().Before(until) }}
	default: // the kubelet's next try
	}
}

// divertible returns a pending pod whose replacement DiskPressure would keep away; else nil.
func divertible(view kube.View, starting admission.Pod) *kube.Pod {
	pod := pending(view, starting, time.Now())
	if pod == nil || pod.ToleratesDiskPressure {
		return nil
	}
	return pod
}

func has(view kube.View, pod *kube.Pod) bool {
	_, ok := view.Pod(pod.UID, pod.Namespace, pod.Name)
	return ok
}

func slippedReason(pod *kube.Pod) string {
	return "an earlier pod of " + pod.Owner + " was evicted from this node"
}
