package endpoint_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/systemd/install/endpoint"
)

func TestFindOffline(t *testing.T) {
	t.Parallel()
	const dropIn = "/etc/systemd/system/kubelet.service.d/99-cleave.conf"
	for _, tc := range []struct {
		name       string
		files      map[string]string
		changes    string // empty if it is refused
		configured bool
	}{
		{"kubeadm before the join", map[string]string{unit: withFile}, dropIn, false},
		{"EKS before nodeadm", map[string]string{unit: "[Service]\nEnvironmentFile=/etc/eks/kubelet/environment\nExecStart=/usr/bin/kubelet $NODEADM_KUBELET_ARGS\n"}, dropIn, false},
		{"a kubelet with its file", map[string]string{unit: withFile, file: "containerRuntimeEndpoint: " + old + "\n"}, "/" + file, true},
		{"a file that can't be changed", map[string]string{unit: withFile, file: "imageServiceEndpoint: " + old + "\n"}, "", true},
		{"another image service", map[string]string{unit: "[Service]\nExecStart=/usr/bin/kubelet --config /etc/kubelet.yaml --image-service-endpoint=" + old + "\n"}, "", false},
		{"a wrapper script", map[string]string{unit: "[Service]\nExecStart=/opt/start-kubelet.sh\n"}, "", false},
		{"no kubelet", nil, "", true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			root := tree(t, tc.files)
			if got := endpoint.Configured(root); got != tc.configured {
				t.Errorf("configured: %v", got)
			}
			f, err := endpoint.FindOffline(root)
			if tc.changes == "" || err != nil {
				if tc.changes != "" || !errors.Is(err, endpoint.ErrUnknown) {
					t.Errorf("found %+v, %v", f, err)
				}
				return
			}
			changes, err := f.Set(wanted)
			if err != nil || len(changes) != 1 || changes[0].Path != tc.changes || !strings.Contains(changes[0].After, wanted) {
				t.Errorf("changes %+v, %v", changes, err)
			}
		})
	}
}
