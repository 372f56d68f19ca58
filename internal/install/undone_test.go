package install

import (
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/config/kubelet"
)

func TestBypasses(t *testing.T) {
	t.Parallel()
	const cleave = "unix:///run/cleave/cleave.sock"
	for _, tc := range []struct{ runtime, images, want string }{
		{cleave, "", ""},
		{"/var/run/cleave/cleave.sock", cleave, ""},
		{"unix:///run/containerd/containerd.sock", "", "instead of " + cleave},
		{cleave, "unix:///run/soci-snapshotter-grpc/soci-snapshotter-grpc.sock", "FastImagePull"},
	} {
		var k kubelet.Settings
		k.RuntimeEndpoint.Value, k.ImageEndpoint.Value = tc.runtime, tc.images
		if got := bypasses(k, cleave); (got == "") != (tc.want == "") || !strings.Contains(got, tc.want) {
			t.Errorf("%+v: got %q", tc, got)
		}
	}
}
