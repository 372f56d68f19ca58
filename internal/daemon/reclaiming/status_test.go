package reclaiming

import (
	"testing"
	"time"

	"github.com/cleave-cri/cleave/internal/evict/pullroom"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/kube"
)

// "An image does not fit" lasts while a pod waits for that image, and no longer.
func TestARefusalEndsWithItsPod(t *testing.T) {
	t.Parallel()
	now := time.Now()
	for _, tc := range []struct {
		name   string
		change func(*node.State, *pullroom.Refusal, *kube.Pod)
		want   bool
	}{
		{"the pod waits", func(*node.State, *pullroom.Refusal, *kube.Pod) {}, false},
		{"its specification is unknown", func(_ *node.State, _ *pullroom.Refusal, p *kube.Pod) { p.UID = "other" }, false},
		{"it is deleted", func(s *node.State, _ *pullroom.Refusal, _ *kube.Pod) { s.Workloads.Sandboxes = nil }, true},
		{"it has stopped", func(s *node.State, _ *pullroom.Refusal, _ *kube.Pod) { s.Workloads.Sandboxes[0].Ready = false }, true},
		{"it has another image", func(_ *node.State, _ *pullroom.Refusal, p *kube.Pod) { p.Images = []string{"small"} }, true},
		{"it is newer than the survey", func(s *node.State, _ *pullroom.Refusal, _ *kube.Pod) {
			s.Workloads.Sandboxes, s.Cost = nil, time.Minute
		}, false},
		{"a pull without a pod", func(_ *node.State, r *pullroom.Refusal, _ *kube.Pod) { r.UID = "" }, false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			s := &node.State{Listed: true, MeasuredAt: now, Workloads: node.Workloads{Sandboxes: []node.Sandbox{{Namespace: "shop", Name: "web", UID: "u", Ready: true}}}}
			r, pod := pullroom.Refusal{At: now.Add(-time.Second), Image: "large:latest", UID: "u"}, &kube.Pod{Namespace: "shop", Name: "web", UID: "u", Images: []string{"large"}}
			tc.change(s, &r, pod)
			s.KubePods = kube.Merge(kube.Snapshot{Source: kube.SourceAPIServer, AsOf: now, Pods: []*kube.Pod{pod}})
			if got := abandoned(r, s); got != tc.want {
				t.Errorf("abandoned: %t", got)
			}
		})
	}
}
