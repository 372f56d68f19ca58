package prune

import (
	"testing"
	"testing/fstest"
)

func TestUnitOf(t *testing.T) {
	t.Parallel()
	const k3s = "/run/k3s/containerd/containerd.sock"
	for _, tc := range []struct {
		want, socket string
		units        fstest.MapFS
	}{
		{"containerd", "/run/containerd/containerd.sock", fstest.MapFS{"k3s.service": {}}},
		{"k3s-agent", "/var" + k3s, fstest.MapFS{"k3s-agent.service": {}, "containerd.service": {}}},
		{"rke2-agent", k3s, fstest.MapFS{"rke2-server.service": {}, "multi-user.target.wants/rke2-agent.service": {}}},
		{"k0scontroller", "/run/k0s/containerd.sock", fstest.MapFS{"k0scontroller.service": {}}},
		{"snap.microk8s.daemon-containerd", "/var/snap/microk8s/common/run/containerd.sock", nil},
	} {
		if got := unitOf(tc.socket, tc.units); got != tc.want {
			t.Errorf("the unit of %s is %s, want %s", tc.socket, got, tc.want)
		}
	}
}
