package evict

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"

	"github.com/cleave-cri/cleave/engine"
	"github.com/cleave-cri/cleave/engine/control"
	"github.com/cleave-cri/cleave/kube"
)

// oneCall waits from a time until the pull's data is discarded, and then ends with an answer.
type oneCall struct {
	comes, discarded time.Time
	answer           control.Answer
}

func (c *oneCall) Wait() *control.Wait { return &control.Wait{} }

func (c *oneCall) Waiting() bool { return !time.Now().Before(c.comes) && c.discarded.IsZero() }

func TestAPodIsMovedOnlyOnceTheNodeReportsPressure(t *testing.T) {
	t.Parallel()
	const pass = 7 * time.Second
	for name, tc := range map[string]struct {
		change func(*kube.Pod, *oneCall)
		// kept is how long its data stays; 0 if no move is tried.
		kept  time.Duration
		moved bool
	}{
		"the pass goes on":      {func(*kube.Pod, *oneCall) {}, pass, true},
		"it is dropped":         {func(_ *kube.Pod, c *oneCall) { c.answer = control.Relieved }, pass, false},
		"none comes":            {func(_ *kube.Pod, c *oneCall) { c.comes = c.comes.Add(time.Hour) }, control.WaitLimit, false},
		"its image stays":       {func(*kube.Pod, *oneCall) {}, pass, false},
		"pinned":                {change: func(p *kube.Pod, _ *oneCall) { p.Pinned = true }},
		"running":               {change: func(p *kube.Pod, _ *oneCall) { p.Phase = "Running" }},
		"tolerates the taint":   {change: func(p *kube.Pod, _ *oneCall) { p.ToleratesDiskPressure = true }},
		"an unknown controller": {change: func(p *kube.Pod, _ *oneCall) { p.Controllers[0].APIVersion = "example.org/v1" }},
	} {
		synctest.Test(t, func(t *testing.T) {
			began, moved := time.Now(), false
			pod := &kube.Pod{UID: "1", Namespace: "shop", Name: "web", Phase: "Pending", Owner: "ReplicaSet shop/web", Controllers: []kube.Controller{{APIVersion: "apps/v1"}}}
			call := &oneCall{comes: began.Add(pass), answer: control.Corrected}
			tc.change(pod, call)
			m := &Mover{
				calls: call, tried: map[string]time.Time{}, short: func() bool { return true }, pinned: func(string) bool { return pod.Pinned },
				pods: func() kube.View {
					return kube.Merge(kube.Snapshot{Source: "test", AsOf: began, Pods: []*kube.Pod{pod}})
				},
				awaitPressure: func(context.Context, time.Time) bool {
					return call.answer == control.Corrected && !call.discarded.Before(call.comes)
				},
				sendBack: func(context.Context, newPod) { moved = true },
			}
			sandbox := &runtimeapi.PodSandboxConfig{Metadata: &runtimeapi.PodSandboxMetadata{Uid: "1", Namespace: "shop", Name: "web"}}
			disk, kept := control.PullDisk{Signal: engine.ImageFSAvailable, Layout: engine.Single, Hard: 1}, time.Duration(0)
			if m.CanMove(sandbox, disk) {
				m.Move(t.Context(), sandbox, func() bool { call.discarded, kept = time.Now(), time.Since(began); return name != "its image stays" })
			}
			if again := m.CanMove(sandbox, disk); kept != tc.kept || moved != tc.moved || again {
				t.Errorf("%s: its data stayed for %s; moved %t, tried again %t", name, kept, moved, again)
			}
		})
	}
}
