package kubectl

import (
	"encoding/json"
	"fmt"
	"testing"

	"github.com/cleave-cri/cleave/internal/assessment/podusage"
)

// A critical pod that overlooks what devices add to the others' requests has the kubelet evict one of them.
func TestRequestsWithDevices(t *testing.T) {
	t.Parallel()
	const (
		app    = `"containers": [{"name": "app", "resources": {"requests": {"memory": "1Gi"}}}]`
		device = `"extraNodeAllocatableResources": [{"containerName": "app", "requests": {"memory": "1Gi"}}, {"containerName": "", "requests": {"memory": "2Gi"}}]`
		inPod  = `"allocatedResources": {"memory": "3Gi"}, "resources": {"requests": {"memory": "3Gi"}}`
	)
	for _, tc := range []struct{ name, spec, status, want string }{
		{"no device", app, "", "1Gi"},
		{"a device", app, device, "3Gi"},
		{"the status includes it", app, device + "," + inPod, "3Gi"},
		{"a request at pod level includes it", app + `, "resources": {"requests": {"memory": "4Gi"}}`, device, "4Gi"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			var pod podusage.Object
			if err := json.Unmarshal(fmt.Appendf(nil, `{"spec": {%s}, "status": {%s}}`, tc.spec, tc.status), &pod); err != nil {
				t.Fatal(err)
			}
			if got := requestsOf(&pod)["memory"]; got.String() != tc.want {
				t.Errorf("%s, want %s", &got, tc.want)
			}
		})
	}
}
