package needpull

import (
	"context"
	"testing"

	"google.golang.org/protobuf/proto"
	runtimeapi "k8s.io/cri-api/pkg/apis/runtime/v1"
)

// TestNeedPullIsAbsentUntilPulled: an image that can't be unpacked is absent to the
// kubelet, and present as soon as it was pulled.
func TestNeedPullIsAbsentUntilPulled(t *testing.T) {
	t.Parallel()
	n := &Images{images: map[string][]string{"sha256:a": {"example.org/a:1"}, "sha256:b": nil}}
	encode := func(m proto.Message) []byte {
		data, err := proto.Marshal(m)
		if err != nil {
			t.Fatal(err)
		}
		return data
	}
	absent := func(id string) bool {
		t.Helper()
		answer, err := n.status(t.Context(), encode(&runtimeapi.ImageStatusResponse{Image: &runtimeapi.Image{Id: id, Size: 7}, Info: map[string]string{"x": "y"}}))
		if err != nil {
			t.Fatal(err)
		}
		return answer != nil && len(answer) == 0
	}
	if !absent("sha256:a") || !absent("sha256:b") || absent("sha256:c") {
		t.Errorf("absent: %t %t, another %t", absent("sha256:a"), absent("sha256:b"), absent("sha256:c"))
	}
	if answer, err := n.pulled(t.Context(), encode(&runtimeapi.PullImageResponse{ImageRef: "sha256:a"})); answer != nil || err != nil {
		t.Errorf("the answer to a pull is changed: %q, %v", answer, err)
	}
	if absent("sha256:a") || !absent("sha256:b") {
		t.Error("not just the one that was pulled is present")
	}
	if answer, err := n.status(t.Context(), []byte{0xff}); answer != nil || err == nil {
		t.Errorf("of nonsense: %q, %v", answer, err)
	}
	// b is imported again; the list was begun before a was pulled.
	n.find = func(context.Context) (map[string][]string, error) { return map[string][]string{"sha256:a": nil}, nil }
	n.forgetRestored(t.Context())
	if absent("sha256:a") || absent("sha256:b") {
		t.Errorf("after an import these are absent: %v", n.images)
	}
}
