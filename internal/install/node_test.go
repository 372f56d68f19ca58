package install

import "testing"

// After an offline install and kubeadm join, an uninstall has to find the kubelet back on containerd.
func TestSameSocket(t *testing.T) {
	t.Parallel()
	const containerd = "unix:///run/containerd/containerd.sock"
	for _, tc := range []struct {
		name, a, b string
		want       bool
	}{
		{"as kubeadm writes it", "unix:///var/run/containerd/containerd.sock", containerd, true},
		{"a path", "/run/containerd/containerd.sock", containerd, true},
		{"still cleave's", "unix:///run/cleave/cleave.sock", containerd, false},
		{"two that are no sockets", "tcp://a", "tcp://b", false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			if got := sameSocket(tc.a, tc.b); got != tc.want {
				t.Errorf("%s and %s: got %t, want %t", tc.a, tc.b, got, tc.want)
			}
		})
	}
}
