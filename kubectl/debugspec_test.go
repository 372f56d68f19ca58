package kubectl

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/cleave-cri/cleave/config"
)

// TestThePodHasAMemoryLimitAndRequestsNothing: the limit keeps the inode cache of its walks small, and with any request a full node would
// refuse the pod, or evict another one for it.
func TestThePodHasAMemoryLimitAndRequestsNothing(t *testing.T) {
	t.Parallel()
	const program, database, most = 64 << 20, 128 << 20, 512 << 20
	least := config.Default().Memory.LimitBytes + program + database
	for name, spec := range map[string]debugSpec{
		"status": {program: []byte("cleave")}, "view": {forPage: true}, "prune": {prune: &PruneOptions{}}, "critical": {critical: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			spec.node = &corev1.Node{}
			r := spec.pod().Containers[0].Resources
			if limit := r.Limits.Memory(); limit.Value() < least || limit.Value() > most {
				t.Errorf("the limit is %s, want %d to %d MiB", limit, least>>20, most>>20)
			}
			if request, ok := r.Requests[corev1.ResourceMemory]; !ok || !request.IsZero() {
				t.Errorf("the requests are %v, want an explicit 0 for memory", r.Requests)
			}
		})
	}
}
