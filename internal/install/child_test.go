package install

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/cleave-cri/cleave/internal/lib/process"
)

// running returns the program of a process whose argv[0] names its executable.
func running(args []string) process.Program {
	if len(args) == 0 {
		return process.Program{}
	}
	return process.Program{Name: filepath.Base(strings.TrimSpace(args[0])), Args: args}
}

// TestHasAddressFlag: k3s, k0s and microk8s start containerd with its socket on the command line;
// containerd's own systemd unit does not, so that one may be moved by configuration.
func TestHasAddressFlag(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name string
		args []string
		want bool
	}{
		{"k3s and rke2", []string{"containerd", "-c", "/var/lib/rancher/k3s/agent/etc/containerd/config.toml", "-a", "/run/k3s/containerd/containerd.sock", "--state", "/run/k3s/containerd"}, true},
		{"k0s", []string{"/var/lib/k0s/bin/containerd", "--root=/var/lib/k0s/containerd", "--state=/run/k0s/containerd", "--address=/run/k0s/containerd.sock"}, true},
		{"microk8s", []string{"/snap/microk8s/1/bin/containerd", "--config", "/var/snap/microk8s/1/args/containerd.toml", "--address", "/var/snap/microk8s/common/run/containerd.sock"}, true},
		{"its own unit", []string{"/usr/bin/containerd"}, false},
		{"a configuration", []string{"/usr/bin/containerd", "--config", "/etc/containerd/config.toml"}, false},
		{"another program", []string{"/usr/bin/crio", "--address", "/run/crio.sock"}, false},
		{"one that has ended", nil, false},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			if got := hasAddressFlag(running(tc.args)); got != tc.want {
				t.Errorf("got %v, want %v", got, tc.want)
			}
		})
	}
}

// On a distribution's own socket any containerd is that distribution's, whatever its arguments say.
func TestADistributionFixesItsSocket(t *testing.T) {
	t.Parallel()
	k3s, other := distributions()[0], distribution{Socket: "/run/other.sock"}
	for _, args := range [][]string{{"containerd "}, {"containerd", "-c", "/var/lib/rancher/rke2/agent/etc/containerd/config.toml"}} {
		if program := running(args); !k3s.fixes(program) || other.fixes(program) {
			t.Errorf("%q: on k3s's socket %t, on another %t", args, k3s.fixes(program), other.fixes(program))
		}
	}
	if k3s.fixes(running([]string{"/usr/bin/cleave", "serve"})) {
		t.Error("cleave in its place is taken for containerd")
	}
}

// TestParentOf: the parent of this process has a name, and PID 0 has none.
func TestParentOf(t *testing.T) {
	t.Parallel()
	if got := parentOf(os.Getpid()); got == "" {
		t.Error("this process has no parent")
	}
	if got := parentOf(0); got != "" {
		t.Errorf("process 0 has the parent %q", got)
	}
}
