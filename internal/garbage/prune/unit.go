package prune

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/cleave-cri/cleave/internal/evict/admission"
	"github.com/cleave-cri/cleave/internal/node/runtimes"
)

// Down adds the next step to the reason for which the containerd at a socket does not answer.
func Down(why error, socket string) error {
	if runtimes.At(socket) != runtimes.Containerd() {
		return fmt.Errorf("%w. Start it, then run `cleave prune` again", why)
	}
	return fmt.Errorf("%w. Images can't be deleted without it. If it has stopped, run `systemctl start %s`, then `cleave prune` again. "+
		"Free what you can before any start or restart, which may take the kubelet along: %s", why, unitOf(socket, os.DirFS("/etc/systemd/system")), admission.Risk)
}

// unitOf names the systemd unit that runs the containerd at a socket. units is the folder /etc/systemd/system. Of a
// distribution's units it prefers one that is enabled, and then one that is installed.
func unitOf(socket string, units fs.FS) string {
	names := []string{"containerd"}
	switch folder := strings.TrimPrefix(filepath.Dir(socket), "/var"); folder {
	case "/run/k3s/containerd":
		names = []string{"k3s", "k3s-agent", "rke2-server", "rke2-agent"}
	case "/run/k0s":
		names = []string{"k0sworker", "k0scontroller"}
	case "/snap/microk8s/common/run":
		names = []string{"snap.microk8s.daemon-containerd"}
	}
	for _, folder := range []string{"multi-user.target.wants/", ""} {
		for _, name := range names {
			if _, err := fs.Lstat(units, folder+name+".service"); err == nil {
				return name
			}
		}
	}
	return names[0]
}
