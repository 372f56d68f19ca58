package install

import (
	"os"

	"github.com/cleave-cri/cleave/internal/node/runtimes"
	"github.com/cleave-cri/cleave/systemd"
)

// Obstacle returns why an install should not be advised on a node, or "". host leads to the node's root directory, and
// socket is that of its runtime.
func Obstacle(host, socket string) string {
	if _, err := os.Stat(host + bootedMark); err != nil {
		return "this node does not run systemd"
	}
	if runtimes.At(socket) != runtimes.Containerd() {
		return "this node's runtime is not containerd"
	}
	root, _ := lookAt(host + "/") //nolint:errcheck // then it counts as a disk
	for _, path := range []string{systemd.AdminDir, systemd.Executable} {
		f, _ := lookAt(host + path) //nolint:errcheck // then the install says what is wrong
		if unfit(path, f, root, "") != nil {
			return "this node's operating system does not keep " + path
		}
	}
	return ""
}
