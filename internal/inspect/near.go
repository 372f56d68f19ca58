package inspect

import (
	"slices"

	"github.com/cleave-cri/cleave/fsstats"
	"github.com/cleave-cri/cleave/internal/node"
	"github.com/cleave-cri/cleave/internal/view"
)

// An eviction may be near when less than nearShare of a filesystem's space or inodes is available
// above the kubelet's threshold, or less than lowShare in all: its threshold may be unknown.
const (
	nearShare = 0.2
	lowShare  = 0.3
)

// EvictionNear says whether the kubelet may soon evict pods for a disk.
func (in *Inspector) EvictionNear() bool {
	p := in.observer.State()
	return evictionNear(view.Filesystems(p), p.Kubelet.Thresholds)
}

// evictionNear says whether a filesystem that containers write to is near a threshold, or below it.
func evictionNear(filesystems []view.FilesystemStatus, thresholds view.Thresholds) bool {
	return slices.ContainsFunc(filesystems, func(f view.FilesystemStatus) bool {
		written := slices.Contains(f.Roles, fsstats.ContainerFS) || slices.Contains(f.Roles, fsstats.NodeFS)
		f.Lines = node.Lines{}
		return written && (view.Headroom(f, thresholds) < nearShare || view.Headroom(f, nil) < lowShare)
	})
}
