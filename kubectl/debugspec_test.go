package kubectl

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
)

// TestThePodRequestsWhatItMayUse: the kubelet evicts pods for memory that no request accounts for.
func TestThePodRequestsWhatItMayUse(t *testing.T) {
	t.Parallel()
	for name, spec := range map[string]debugSpec{
		"status": {program: []byte("cleave")}, "view": {forPage: true}, "prune": {prune: &PruneOptions{}}, "critical": {critical: true},
		"on-node": {command: []string{"doctor"}}, "overcommit": {overcommit: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			spec.node = &corev1.Node{}
			r, want := spec.pod().Containers[0].Resources, "192Mi"
			if spec.overcommit {
				want = "0"
			}
			if request, ok := r.Requests[corev1.ResourceMemory]; !ok || request.String() != want || r.Limits.Memory().String() != "192Mi" {
				t.Errorf("got %v, want an explicit request of %s and a limit of 192Mi", r, want)
			}
		})
	}
}

func TestThePodOutlivesItsAnswer(t *testing.T) {
	t.Parallel()
	spec := debugSpec{node: &corev1.Node{}, limit: 3 * time.Hour}
	if life := time.Duration(*spec.job().Spec.ActiveDeadlineSeconds) * time.Second; life <= pullWithin+spec.limit {
		t.Errorf("it lives for %s", life)
	}
}
