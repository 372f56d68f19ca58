package node

import (
	"net"
	"os"
	"path/filepath"
	"testing"

	"github.com/cleave-cri/cleave/config/kubelet"
	"github.com/cleave-cri/cleave/snapshot/ondisk"
)

// On a k3s node that also has Docker, the system's containerd is not the kubelet's.
func TestSocketOf(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	distribution := func(name string) Distribution {
		return Distribution{Socket: filepath.Join(dir, name+".sock"), Root: filepath.Join(dir, name)}
	}
	absent, stopped, running := distribution("absent"), distribution("stopped"), distribution("running")
	l, err := (&net.ListenConfig{}).Listen(t.Context(), "unix", running.Socket)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close() //nolint:errcheck // nothing was accepted
	if err := os.MkdirAll(filepath.Join(stopped.Root, ondisk.Database), 0o700); err != nil {
		t.Fatal(err)
	}
	using := func(socket string) *kubelet.Settings {
		return &kubelet.Settings{PID: os.Getpid(), RuntimeEndpoint: kubelet.Setting[string]{Value: "unix://" + socket}}
	}
	own := filepath.Join(dir, "cleave.sock")
	for _, tc := range []struct {
		name    string
		kubelet *kubelet.Settings
		known   []Distribution
		want    string
	}{
		{"the kubelet's, wherever it is", using("/run/elsewhere.sock"), []Distribution{running}, "/run/elsewhere.sock"},
		{"not that of a cleave that is down", using(own), []Distribution{absent, running}, running.Socket},
		{"a stopped distribution before the system's", nil, []Distribution{absent, stopped, running}, stopped.Socket},
		{"none", nil, []Distribution{absent}, "/run/containerd/containerd.sock"},
	} {
		if got := socketOf(tc.kubelet, []string{own}, tc.known); got != tc.want {
			t.Errorf("%s: %s, want %s", tc.name, got, tc.want)
		}
	}
}
