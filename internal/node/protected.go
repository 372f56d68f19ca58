package node

import (
	"errors"
	"path/filepath"
	"slices"

	"github.com/cleave-cri/cleave/fsstats"
)

// Protected are the folders whose files are not the host's: those of the kubelet, of containerd, of
// snapshotters and of volumes. While one of them is unknown it returns the others with an error.
func (s *State) Protected() ([]fsstats.Spot, error) {
	switch {
	case s.Kubelet.Settings == nil, s.Folders.KubeletRoot == "":
		return slices.Clip(s.Host.owned), errors.New("the kubelet's folders are unknown")
	case !s.Listed, s.Folders.Runtime.Database == "", len(s.Host.Mounts) == 0:
		return slices.Clip(s.Host.owned), errors.New("the runtime's folders are unknown")
	}
	return append(slices.Clip(s.Host.owned), s.Host.Mounts.Locate(filepath.Dir(s.Folders.Runtime.Database))), nil
}
