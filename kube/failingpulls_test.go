package kube

import (
	"encoding/json"
	"fmt"
	"testing"
)

func TestCausesOfFailingPulls(t *testing.T) {
	t.Parallel()
	for message, want := range map[string][2]int{
		`pull access denied, repository does not exist or may require authorization`:                                                   {0, 1},
		`Back-off pulling image "registry.example/app:2"`:                                                                              {0, 1},
		`failed to do request: Head "https://registry.example/v2/app/manifests/2": dial tcp 10.0.0.1:443: connect: connection refused`: {1, 0},
		`unexpected status from HEAD request to https://registry.example/v2/app/manifests/2: 503 Service Unavailable`:                  {1, 0},
		`failed to resolve reference "registry.example/app:2": registry.example/app:2: not found`:                                      {0, 1},
		`failed to copy: write /var/lib/containerd/ingest/data: no space left on device`:                                               {},
	} {
		var s wireStatus
		text := fmt.Sprintf(`{"containerStatuses": [{"image": "registry.example/app:2", "state": {"waiting": {"reason": "ErrImagePull", "message": %q}}}]}`, message)
		if err := json.Unmarshal([]byte(text), &s); err != nil || [2]int{len(s.failingPulls(noRegistry)), len(s.failingPulls(noImage))} != want {
			t.Errorf("%s: %v and %v, %v", message, s.failingPulls(noRegistry), s.failingPulls(noImage), err)
		}
	}
}
