package engine

import "testing"

// A new pod of priority 10 pulls beside one that uses 900 bytes.
func TestHeldAhead(t *testing.T) {
	t.Parallel()
	for name, tc := range map[string]struct {
		request, owner string
		priority       int32
		held           int64
		images         bool
	}{
		"a lower priority":                {request: "0", held: 900, images: true},
		"a lower one within its request":  {request: "999"},
		"the same priority":               {request: "0", priority: 10, held: 900},
		"the same within its request":     {request: "999", priority: 10},
		"a higher one above its request":  {request: "1", priority: 20},
		"a higher one within its request": {request: "999", priority: 20},
		"critical":                        {request: "0", priority: SystemCritical},
		"the pod that it replaces":        {request: "999", priority: 10, owner: "ReplicaSet shop/web-1", images: true},
		"another Deployment":              {request: "999", priority: 10, owner: "ReplicaSet shop/web-cache-1"},
	} {
		other := request("other", tc.request)
		other.Priority, other.Owner = &tc.priority, tc.owner
		in := Input{
			Layout: &Detected{}, Summary: &Summary{Pods: []PodStats{usage("other", 900)}},
			Pods: []Pod{other, {UID: "new", Priority: new(int32(10)), Owner: "ReplicaSet shop/web-2"}},
		}
		if held, outranked, ok := HeldAhead(in, ImageFSAvailable, "new"); !ok || held != tc.held || (outranked != nil) != tc.images {
			t.Errorf("%s: %d, %v, %t", name, held, outranked, ok)
		}
		in.Pods[1].Containers = request("new", "1").Containers
		if held, _, _ := HeldAhead(in, ImageFSAvailable, "new"); tc.request == "1" && held != 900 {
			t.Errorf("%s: a pod within its request may take only %d", name, held)
		}
		if _, _, ok := HeldAhead(in, ImageFSAvailable, "unknown"); ok {
			t.Errorf("%s: an unknown pod has a rank", name)
		}
	}
}
