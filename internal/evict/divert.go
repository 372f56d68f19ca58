package evict

import (
	"context"
	"maps"
	"sync"
	"time"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/kube"
	"github.com/cleave-cri/cleave/proxy/admission"
)

// How long an eviction waits for the node's taint, and one that is urgent.
const taintWait, urgentTaintWait = 2 * time.Second, 500 * time.Millisecond

// Pressure reports DiskPressure for the node; [diskpressure.Announcer] implements it.
type Pressure interface {
	Announce(ctx context.Context, limit time.Duration) (tainted bool, end func(after time.Duration))
}

// replacedWithin is how soon after its eviction a pod's replacement is taken to be scheduled. A StatefulSet waits until
// the pod is gone, and a Job 10 s more after its first failure.
func replacedWithin(pod *kube.Pod) time.Duration {
	if pod.ReplacedForFree() {
		return 10 * time.Second
	}
	return 20 * time.Second
}

// diverter carries out [engine.Eviction.Divert]. The taint is gone for a moment with each status of the kubelet, which tends
// to come just with its eviction pass. So for each eviction, one replacement that slips in is sent back.
type diverter struct {
	pressure Pressure
	// slipped is read by the [Mover].
	slipped chan *kube.Pod

	mu sync.Mutex
	// expected is by owner; guarded by mu.
	expected map[string]replacement
}

// replacement is a pod that comes before some time, and that is not among those that the node had.
type replacement struct {
	before time.Time
	had    kube.View
}

// divert is called before an eviction, and ended after it. The eviction goes on even if no taint comes.
func (d *diverter) divert(ctx context.Context, e engine.Eviction, pod *kube.Pod, pods kube.View) (ended func()) {
	limit := urgentTaintWait
	if e.InPass && e.Available > e.Limit.Value()/2 {
		limit = taintWait
	}
	tainted, end := d.pressure.Announce(ctx, limit)
	if tainted && pod.ReplacedForFree() && !e.HoldReplacement {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.expected[pod.Owner] = replacement{time.Now().Add(replacedWithin(pod)), pods}
	}
	return func() { end(replacedWithin(pod)) }
}

// expects says that a replacement may slip in.
func (d *diverter) expects() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	maps.DeleteFunc(d.expected, func(_ string, r replacement) bool { return time.Now().After(r.before) })
	return len(d.expected) > 0
}

// catch has a pod sent back that is about to start, if it is an expected replacement, and returns it; else nil.
func (d *diverter) catch(view kube.View, starting admission.Pod) *kube.Pod {
	pod := divertible(view, starting)
	if pod == nil {
		return nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if r := d.expected[pod.Owner]; !time.Now().Before(r.before) || has(r.had, pod) {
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

func slippedReason(pod *kube.Pod) string {
	return "an earlier pod of " + pod.Owner + " has just been evicted from this node"
}
