package evict

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/internal/wait"
	"github.com/cleave-cri/cleave/kube"
)

// Calls are the kubelet's calls that can be made to wait; kubeletwait.Gate implements it.
type Calls interface {
	Wait() *control.Wait
	Waiting() bool
}

// Mover is a [pullroom.Mover]. It evicts a pending pod only once the node reports DiskPressure, and
// tries that once for each pod. Otherwise the pod waits for its image.
type Mover struct {
	calls Calls
	pods  func() kube.View
	// short says whether the kubelet would evict now, and pinned whether a pod may be unable to run on another node.
	short         func() bool
	pinned        func(uid string) bool
	awaitPressure func(ctx context.Context, until time.Time) bool
	sendBack      func(context.Context, newPod)

	mu sync.Mutex
	// tried is when each pod's move began, and seenAt when a waiting call last had the figures for one; guarded by mu.
	tried  map[string]time.Time
	seenAt time.Time
}

// NewMover returns nil unless pods are evicted through the API server.
func NewMover(a *Admission, calls Calls) *Mover {
	if !a.cfg.Reclaim.Evict || !evictsByAPI(a.cfg) {
		return nil
	}
	return &Mover{
		calls: calls, pods: a.pods.kubernetes.Pods, awaitPressure: a.awaitPressure, sendBack: a.evictNewPod, tried: map[string]time.Time{},
		short: func() bool {
			s, err := a.loop.Node.Poll()
			return err == nil && a.loop.Relief().Short(s.Observe())
		},
		pinned: func(uid string) bool {
			return !slices.ContainsFunc(a.loop.Node.Observe().Input.Pods, func(p engine.Pod) bool { return p.UID == uid && !p.Pinned })
		},
	}
}

// movable returns a pending pod, and that its controller would replace on any node.
func (m *Mover) movable(pod *runtimeapi.PodSandboxConfig) (*kube.Pod, bool) {
	id := pod.GetMetadata()
	known, ok := m.pods().Pod(id.GetUid(), id.GetNamespace(), id.GetName())
	if !ok || !mayWait(known.Pod) || known.Pod.ToleratesDiskPressure || m.pinned(id.GetUid()) {
		return nil, false
	}
	return known.Pod, slices.ContainsFunc(known.Pod.Controllers, func(c kube.Controller) bool { return c.APIVersion == "apps/v1" || c.APIVersion == "batch/v1" })
}

// CanMove implements [pullroom.Mover]. Only for imagefs is the kubelet sure to take a second look before it evicts.
func (m *Mover) CanMove(pod *runtimeapi.PodSandboxConfig, on control.PullDisk) bool {
	m.mu.Lock()
	_, tried := m.tried[pod.GetMetadata().GetUid()]
	m.mu.Unlock()
	_, ok := m.movable(pod)
	return ok && !tried && on.Hard > 0 && on.Layout.Together(on.Signal, engine.ImageFSAvailable) && m.calls.Wait() != nil
}

// Move implements [pullroom.Mover].
func (m *Mover) Move(ctx context.Context, pod *runtimeapi.PodSandboxConfig, discard func() (gone bool)) {
	m.mu.Lock()
	maps.DeleteFunc(m.tried, func(_ string, at time.Time) bool { return time.Since(at) > control.PullRememberedFor })
	m.tried[pod.GetMetadata().GetUid()] = time.Now()
	m.mu.Unlock()

	next, cancel := context.WithTimeout(ctx, control.WaitLimit) // more than the time between two passes
	defer cancel()
	for ok := true; ok && !m.calls.Waiting() && m.short(); {
		ok = wait.For(next, control.PollPeriod, nil)
	}
	m.mu.Lock()
	m.seenAt = time.Now()
	m.mu.Unlock()
	if !discard() || !m.awaitPressure(ctx, time.Now().Add(control.WaitLimit)) {
		return
	}
	if known, ok := m.movable(pod); ok {
		m.sendBack(ctx, newPod{pod: *known, why: "its image does not fit on this node, which now reports DiskPressure"})
	}
}

// relief adds the latest move to r. m may be nil.
func (m *Mover) relief(r control.Relief) control.Relief {
	if m == nil {
		return r
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return r.WithPressure(m.seenAt)
}
