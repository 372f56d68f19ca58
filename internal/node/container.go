package node

import (
	"os"
	"slices"

	"github.com/cleave-cri/cleave/fsstats"
)

// SeesOnlyPart says that the node is a container, as with kind and k3d, and has only some folders of a filesystem.
func (h Host) SeesOnlyPart(device string) bool {
	whole := func(m fsstats.Mount) bool { return m.Device.String() == device && m.Root == "/" && m.Type != "overlay" }
	marks := func(file string) bool { _, err := os.Lstat(h.Root + file); return err == nil }
	return !slices.ContainsFunc(h.Mounts, whole) && slices.ContainsFunc([]string{"/.dockerenv", "/run/.containerenv", "/run/systemd/container"}, marks)
}
