// Package runtimes tells container runtimes apart by their sockets, so that one that does not answer is still called by
// its name.
package runtimes

import (
	"os"
	"path/filepath"
	"strings"
)

// Runtime is a kind of container runtime.
type Runtime struct {
	Name string
	// Unit is its systemd unit, and Socket its usual socket; both are empty for an unknown runtime.
	Unit, Socket string
	// Root is where its data usually is.
	Root string
}

// Containerd is the runtime that cleave knows beyond the CRI.
func Containerd() Runtime {
	return Runtime{"containerd", "containerd", "/run/containerd/containerd.sock", "/var/lib/containerd"}
}

// Others are the other well-known ones (CRI-O, pkg/config: CrioSocketPath; cri-dockerd, packaging/systemd).
func Others() []Runtime {
	return []Runtime{
		{"CRI-O", "crio", "/run/crio/crio.sock", "/var/lib/containers/storage"},
		{"cri-dockerd", "cri-docker", "/run/cri-dockerd.sock", "/var/lib/docker"},
	}
}

// At is the runtime that a socket belongs to.
func At(endpoint string) Runtime {
	socket := strings.TrimPrefix(endpoint, "unix://")
	for _, r := range Others() {
		if filepath.Base(socket) == filepath.Base(r.Socket) {
			return r
		}
	}
	// Whatever its socket is called, containerd has a second one for its shims.
	_, err := os.Lstat(socket + ".ttrpc")
	if err == nil || strings.Contains(socket, "containerd") || filepath.Base(socket) == "behind-cleave.sock" {
		return Containerd()
	}
	return Runtime{Name: "the container runtime", Root: "/var/lib"}
}

// Log names its log, as the subject of a sentence.
func (r Runtime) Log() string {
	if r.Unit == "" {
		return "its log"
	}
	return "`journalctl -u " + r.Unit + "`"
}
