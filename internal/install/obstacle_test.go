package install

import (
	"os"
	"strings"
	"testing"
)

// A read-only host needs mounts, and is in package integration/guest.
func TestObstacle(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name, directory, socket, want string
	}{
		{"systemd and containerd", bootedMark, "/run/containerd/containerd.sock", ""},
		{"no systemd", "/run", "/run/containerd/containerd.sock", "systemd"},
		{"CRI-O", bootedMark, "/run/crio/crio.sock", "not containerd"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			host := t.TempDir()
			if err := os.MkdirAll(host+tc.directory, 0o755); err != nil {
				t.Fatal(err)
			}
			if got := Obstacle(host, tc.socket); !strings.Contains(got, tc.want) || (got == "") != (tc.want == "") {
				t.Errorf("got %q, want %q", got, tc.want)
			}
		})
	}
}
