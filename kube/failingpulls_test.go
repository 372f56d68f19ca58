package kube

import (
	"encoding/json"
	"fmt"
	"testing"
)

func TestOnlyARegistryThatDoesNotAnswerMakesAFailingPull(t *testing.T) {
	t.Parallel()
	for message, want := range map[string]int{
		`failed to do request: Head "https://registry.example/v2/app/manifests/2": dial tcp 10.0.0.1:443: connect: connection refused`: 1,
		`unexpected status from HEAD request to https://registry.example/v2/app/manifests/2: 503 Service Unavailable`:                  1,
		`failed to resolve reference "registry.example/app:2": registry.example/app:2: not found`:                                      0,
		`failed to copy: write /var/lib/containerd/ingest/data: no space left on device`:                                               0,
	} {
		var s wireStatus
		text := fmt.Sprintf(`{"containerStatuses": [{"image": "registry.example/app:2", "state": {"waiting": {"reason": "ErrImagePull", "message": %q}}}]}`, message)
		if err := json.Unmarshal([]byte(text), &s); err != nil || len(s.failingPulls()) != want {
			t.Errorf("%s: %v, %v", message, s.failingPulls(), err)
		}
	}
}
